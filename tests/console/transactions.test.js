// Topics with transactions in the console, with one peer.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import axe from "axe-core";

import { Hypercube, launchBrowser, openPage } from "./hypercube.js";
import { KafkaClient } from "./kafka.js";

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

inPage("messages behind a transaction are counted and named, until it is aborted", async (page) => {
  await hypercube.send("PUT", "/v1/topics/pay", {});
  await hypercube.publish("pay", Array(5).fill({ value: "before" }));
  await hypercube.hcube("subscribe", "pay", "--group", "billing");
  const kafka = new KafkaClient(hypercube.port);
  await kafka.openTransaction("pay", HOSTILE).finally(() => kafka.close());
  await hypercube.publish("pay", Array(100).fill({ value: "behind" }));
  await page.route("**/v1/transactions", async (route) => {
    const { transactions } = await hypercube.send("GET", "/v1/transactions");
    await route.fulfill({ json: { transactions: transactions.map((/** @type {object} */ one) => ({ ...one, age_ms: 60_000 })) } });
  });
  const dialog = page.getByRole("dialog");
  const waiting = `100 messages wait behind transaction ${HOSTILE}`;

  await page.goto(`${hypercube.url}#/topics/pay`);
  await page.getByText(waiting).waitFor();
  await page.locator(".live.partly").waitFor();
  await page.getByRole("button", { name: "Download" }).click();
  await dialog.getByText("5 of 105").waitFor();
  await dialog.getByText(waiting).waitFor();
  await page.keyboard.press("Escape");
  await page.goto(`${hypercube.url}#/groups`);
  await page.getByRole("row", { name: /billing.*101.*transaction/ }).waitFor();
  await page.goto(`${hypercube.url}#/problems`);
  await page.getByRole("link", { name: "Show details" }).click();
  await page.getByRole("group", { name: "Messages" }).getByText("105", { exact: true }).waitFor();
  await page.getByRole("button", { name: "Delete ..." }).click();
  await dialog.getByText("105 messages (and 1 ").waitFor();
  await page.keyboard.press("Escape");

  await page.getByRole("button", { name: "Abort ..." }).click();
  await dialog.getByRole("button", { name: "Abort" }).click();
  await dialog.waitFor({ state: "detached" });
  await page.goto(`${hypercube.url}#/topics/pay`);
  await page.locator(".live.on").waitFor();
  await page.getByRole("link", { name: /0:105/ }).waitFor();
});
