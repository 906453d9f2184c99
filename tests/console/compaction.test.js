// Compacted topics in the console, with one peer. Their offsets jump.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import axe from "axe-core";

import { Hypercube, TIMEOUT, launchBrowser, openPage } from "./hypercube.js";
import { KafkaClient } from "./kafka.js";

/** @typedef {import("playwright-core").Page} Page */

const HOSTILE = "<img src=x onerror=alert(1)>/../?#%";
const AT_ONCE = { "cleanup.policy": "compact", "max.compaction.lag.ms": "1" };
const TOMBSTONE = { value: "", headers: { "hcube-null-value": "true" } };

/** @param {number} length @param {(index: number) => object} make */
const many = (length, make) => Array.from({ length }, (_, index) => make(index));
/** Of these, the offsets 100 to 599 and 20,599 to 20,603 stay. */
const PRICES = [
  ...many(100, () => ({ key: "gone", value: "replaced" })),
  ...many(500, (index) => ({ key: `item-${index}`, value: `price ${index}` })),
  ...many(20_000, (index) => ({ key: "tea", value: `tea ${index}` })),
  { key: HOSTILE, value: HOSTILE },
  { key_base64: "//79", value: "binary key" },
  { key: "..", value: "dots" },
  { key: "gone", ...TOMBSTONE },
];
const STORED = 505;

/** @type {Hypercube} */
let hypercube;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {KafkaClient} */
let kafka;

/** @param {string} topic */
const described = (topic) => hypercube.send("GET", `/v1/topics/${topic}`);

/** Waits until the only partition of a topic has so many messages. @param {string} topic @param {number} messages */
async function compacted(topic, messages) {
  for (const deadline = Date.now() + 3 * TIMEOUT; (await described(topic)).compaction.partitions[0]?.messages !== messages; await sleep(200)) {
    assert.ok(Date.now() < deadline, `${topic} is not compacted`);
  }
}

before(async () => {
  browser = await launchBrowser();
  hypercube = await Hypercube.start(1, ["--replication", "1"]);
  kafka = new KafkaClient(hypercube.port);
  await hypercube.send("PUT", "/v1/topics/prices", { settings: AT_ONCE });
  await hypercube.publish("prices", PRICES);
  await compacted("prices", STORED);
});

after(async () => {
  kafka?.close();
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

/** @param {Page} page @param {string} hash */
const open = (page, hash) => page.goto(hypercube.url + hash);
/** @param {Page} page @param {string} name */
const press = (page, name) => page.getByRole("button", { name, exact: true }).click();
/** @param {Page} page @param {string} position */
const message = (page, position) => page.getByRole("article", { name: `Message ${position}`, exact: true });
/** @param {Page} page */
const positions = (page) => page.locator("a.row .position").allTextContents();

/** @param {Page} page */
async function assertAccessible(page) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => /** @type {any} */ (window).axe.run({ resultTypes: ["violations"] }));
  assert.deepEqual(violations.map((/** @type {any} */ { id }) => id), []);
}

inPage("messages are counted, not offsets", async (page) => {
  await open(page, "#/topics");
  await page.getByRole("row", { name: /prices.*compacted/ }).getByRole("cell", { name: String(STORED), exact: true }).waitFor();
  await open(page, "#/topics/prices/details");
  await page.getByRole("group", { name: "Messages" }).getByText(String(STORED)).waitFor();
  await page.getByRole("row", { name: /0 to 20,603 20,604 505/ }).waitFor();
  await assertAccessible(page);
  await press(page, "Delete ...");
  await page.getByRole("dialog").getByText(`${STORED} messages`).waitFor();
});

inPage("lists, searches and downloads cross holes in both directions", async (page) => {
  await open(page, "#/topics/prices");
  await page.locator("a.row", { hasText: "item-499" }).waitFor();
  assert.deepEqual((await positions(page)).slice(0, 7), ["0:20603", "0:20602", "0:20601", "0:20600", "0:20599", "0:599", "0:598"]);
  await page.locator("a.row", { hasText: "0:20603" }).locator(".deleted").waitFor();
  await assertAccessible(page);
  while (!await page.locator("a.row", { hasText: "0:100" }).isVisible()) await page.locator(".rows").evaluate((rows) => rows.scrollBy(0, 400));
  assert.equal(await page.locator(".sheet").evaluate((sheet) => sheet.clientHeight), STORED * 30);

  await page.getByLabel("Filter messages").fill("key=item-7");
  await page.getByText(`1 found in ${STORED} of ${STORED} messages`).waitFor();

  await open(page, "#/topics/prices?partition=0&offset=5000");
  await page.locator("a.row:first-child", { hasText: "0:20599" }).waitFor();
  assert.equal((await positions(page)).length, 5);

  await open(page, "#/topics/prices");
  await press(page, "Download");
  await page.getByText(`${STORED} found in ${STORED} of ${STORED} messages`).waitFor();
  const [file] = await Promise.all([page.waitForEvent("download"), press(page, "Save")]);
  const offsets = (await readFile(await file.path(), "utf8")).trim().split("\n").map((line) => JSON.parse(line).offset);
  assert.deepEqual(offsets, [...Array(PRICES.length).keys()].filter((offset) => (offset >= 100 && offset < 600) || offset >= 20_599));
});

inPage("a removed message leads to its neighbours", async (page) => {
  await open(page, "#/topics/prices/0/5000");
  await message(page, "0:5000").getByRole("alert").waitFor();
  await page.locator('[aria-label="Message after"][href$="/20599"]').waitFor();
  await page.locator('[aria-label="Message before"][href$="/599"]').click();
  await message(page, "0:599").getByText("price 499").waitFor();
  await open(page, "#/topics/prices/0/100");
  await message(page, "0:100").waitFor();
  await page.getByLabel("Message before").waitFor({ state: "detached" });
});

inPage("any key is looked up, and stays text", async (page) => {
  for (const [key, form, position, value] of [["tea", "text", "0:20599", "tea 19999"], [HOSTILE, "text", "0:20600", HOSTILE], ["//79", "base64", "0:20601", "binary key"], ["..", "text", "0:20602", "dots"]]) {
    await open(page, "#/topics/prices/details");
    await press(page, "Look up a key ...");
    await page.getByLabel("Key", { exact: true }).fill(key);
    await page.getByLabel("Written as").selectOption(form);
    await press(page, "Look up");
    assert.equal(await message(page, position).locator("pre").textContent(), value);
  }
  for (const key of ["gone", "", `${HOSTILE}2`]) {
    await press(page, "Look up a key ...");
    await page.getByLabel("Key", { exact: true }).fill(key);
    await press(page, "Look up");
    await page.getByRole("dialog").getByRole("alert").filter({ hasText: `"${key}"` }).waitFor();
    await press(page, "Cancel");
  }
  assert.equal(await page.locator("main img").count(), 0);
});

inPage("the table of keys has the newest value of any partition, and deletes a key in all of them", async (page) => {
  await hypercube.hcube("topic", "create", "moved", "--compact", "--partitions", "3");
  for (const partition of ["0", "1", "2"]) await hypercube.hcube("set", "moved", HOSTILE, `in ${partition}`, "--partition", partition);
  await hypercube.hcube("set", "moved", "other", "stays");
  await open(page, "#/topics/moved/details");
  await page.getByRole("link", { name: "Keys", exact: true }).click();
  await page.getByText("2 keys with a value").waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  await page.getByRole("row").filter({ hasText: "in 2" }).getByRole("button").click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete key" }).click();
  await page.getByText("1 key with a value").waitFor();
  assert.equal(await hypercube.hcube("get", "moved"), "other\tstays\n");
  await page.getByLabel("Keys that begin with").fill("x");
  await press(page, "Read again");
  await page.getByText("0 keys with a value").waitFor();
});

inPage("the forms set compaction and partitioner", async (page) => {
  const settings = async () => {
    const { compaction, partitioner, retention, settings: given } = await described("stock");
    return [compaction.mode, given?.["cleanup.policy"], retention.age_ms, partitioner];
  };
  await open(page, "#/topics");
  await press(page, "Create a topic");
  await page.getByLabel("Name").fill("stock");
  await page.getByLabel("Compaction").selectOption("on");
  await page.getByLabel("Partitioner").selectOption("murmur2");
  await press(page, "Create");
  await page.getByRole("definition").filter({ hasText: "murmur2" }).waitFor();
  assert.deepEqual(await settings(), ["on", "compact", null, "murmur2"]);

  await press(page, "Change ...");
  await page.getByLabel("Keep for").fill("7d");
  await page.getByLabel("Partitioner").selectOption("xxh3");
  await press(page, "Change");
  await page.getByRole("definition").filter({ hasText: "xxh3" }).waitFor();
  assert.deepEqual(await settings(), ["on", "compact,delete", 7 * 86_400_000, undefined]);

  await press(page, "Change ...");
  await page.getByLabel("Compaction").selectOption("off");
  await press(page, "Change");
  await page.getByRole("definition").filter({ hasText: /^off/ }).waitFor();
  assert.deepEqual(await settings(), ["off", undefined, 7 * 86_400_000, undefined]);
});

inPage("a live tail that returns after a compaction has skipped nothing", async (page) => {
  /** @param {boolean} isHidden */
  const hide = (isHidden) => page.evaluate((value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, isHidden);
  await hypercube.send("PUT", "/v1/topics/live", { settings: AT_ONCE });
  await open(page, "#/topics/live");
  await page.getByRole("button", { name: "Live", exact: true }).waitFor();
  await hide(true);
  await hypercube.publish("live", many(300, (index) => ({ key: `key-${index % 2}`, value: "new" })));
  await compacted("live", 2);
  // For a second, a peer repeats the response to the poll of the closed subscription.
  await sleep(2000);
  await hide(false);
  await page.locator("a.row", { hasText: "0:299" }).waitFor();
  assert.deepEqual(await positions(page), ["0:299", "0:298"]);
  assert.equal(await page.locator(".status .warning").count(), 0);
});

inPage("the message that holds up a group is found behind a hole", async (page) => {
  await kafka.commit("prices", "stuck", 3);
  await kafka.join("prices", "stuck");
  await open(page, "#/kafka-groups/prices/stuck");
  await page.locator(".blocked li", { hasText: "item-0" }).getByRole("link", { name: "0:100" }).waitFor();
  await page.getByRole("link", { name: "from 0:3" }).click();
  await page.locator("a.row:first-child", { hasText: "0:100" }).waitFor();

  await hypercube.send("PUT", "/v1/topics/prices/groups/own", { backoff_ms: [600_000] });
  const { lease } = await hypercube.send("POST", "/v1/topics/prices/groups/own/pull", { max: 1, wait: 10_000 });
  await hypercube.send("POST", "/v1/topics/prices/groups/own/acks", { retry: [lease] });
  await open(page, "#/groups/prices/own");
  await page.locator(".blocked li", { hasText: "item-0" }).getByRole("link", { name: "0:100" }).waitFor();
});

inPage("a group explains a failed message that a compaction has removed, and forgets a dead one", async (page) => {
  const group = "/v1/topics/jobs/groups/mailer";
  const pull = async () => (await hypercube.send("POST", `${group}/pull`, { max: 1, wait: 10_000 })).lease;
  const jobs = [{ key: "a", value: "job" }, { key: "b", value: "job" }];
  await hypercube.send("PUT", "/v1/topics/jobs", { settings: AT_ONCE });
  await hypercube.publish("jobs", jobs);
  await hypercube.send("PUT", group, { backoff_ms: [600_000] });
  await hypercube.send("POST", `${group}/acks`, { dead: [{ lease: await pull(), reason: "bad" }] });
  await hypercube.send("POST", `${group}/acks`, { retry: [await pull()] });
  await hypercube.publish("jobs", jobs);
  await compacted("jobs", 2);
  await open(page, "#/groups/jobs/mailer");
  await page.locator(".blocked li", { hasText: "no longer stored" }).getByRole("link", { name: "0:1" }).waitFor();
  await page.getByRole("group", { name: "Dead" }).getByText("0 messages").waitFor();
});
