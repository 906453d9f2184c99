// Topics with transactions in the console, with one peer.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import axe from "axe-core";

import { Hypercube, launchBrowser, openPage } from "./hypercube.js";

/** @typedef {import("playwright-core").Page} Page */

const HOSTILE = "<img src=x onerror=alert(1)>/../?#%";

/** @type {Hypercube} */
let hypercube;
/** @type {import("playwright-core").Browser} */
let browser;

before(async () => {
  browser = await launchBrowser();
  hypercube = await Hypercube.start(1, ["--replication", "1"]);
  await hypercube.send("PUT", "/v1/topics/sales", {});
  // The offsets 2 and 4 are markers.
  await hypercube.hcube("publish", "sales", "--atomic", "tea", "milk");
  await hypercube.hcube("publish", "sales", "--atomic", "toast");
});

after(async () => {
  await browser?.close();
  await hypercube?.stop();
});

/** A test with a page, which must have no errors. @param {string} name @param {(page: Page) => Promise<void>} run */
function inPage(name, run) {
  test(name, async () => {
    const { page, errors } = await openPage(browser, { bypassCSP: true });
    try {
      await run(page);
    } finally {
      await page.context().close();
    }
    assert.deepEqual(errors, []);
  });
}

inPage("committed messages are counted, and the topic is not called compacted", async (page) => {
  await page.goto(`${hypercube.url}#/topics/sales/details`);
  await page.getByRole("group", { name: "Messages" }).getByText("3", { exact: true }).waitFor();
  assert.equal(await page.locator("dt:text-is('Compaction') + dd").textContent(), "off");
  assert.equal(await page.getByText(/compacted/i).count(), 0);
  await page.goto(`${hypercube.url}#/topics/sales/0/2`);
  await page.getByText(/ends a transaction/).waitFor();
  await page.getByRole("link", { name: /toast/ }).waitFor();
  assert.deepEqual(await page.locator("a.row .position").allTextContents(), ["0:3", "0:1", "0:0"]);
});

inPage("the details of a topic name its old transactions as text, until they end", async (page) => {
  /** @param {string} id @param {number} age @param {string} topic */
  const open = (id, age, topic) => ({ id, phase: "open", age_ms: age, timeout_ms: 900_000, topics: [{ topic, partitions: [0] }] });
  let transactions = [open(HOSTILE, 180_000, "sales"), open("elsewhere", 180_000, "stock"), open("young", 100, "sales")];
  await page.route("**/v1/transactions", (route) => route.fulfill({ json: { transactions } }));
  await page.goto(`${hypercube.url}#/topics/sales/details`);
  const section = page.getByRole("region", { name: "Open transactions" });
  await section.getByText(/3 min.*12 min/).waitFor();
  assert.deepEqual(await section.locator("bdi").allTextContents(), [HOSTILE]);
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => /** @type {any} */ (window).axe.run({ resultTypes: ["violations"] }));
  assert.deepEqual(violations.map((/** @type {any} */ { id }) => id), []);
  transactions = [];
  await section.waitFor({ state: "detached" });
});
