// The daily work in the console, with one peer: messages, filters, topics and groups.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, before, test } from "node:test";

import { Hypercube, launchBrowser, openPage } from "./hypercube.js";
import { KafkaClient } from "./kafka.js";

/** @typedef {import("playwright-core").Page} Page */

/** @type {Hypercube} */
let hypercube;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {KafkaClient} */
let kafka;

before(async () => {
  browser = await launchBrowser();
  hypercube = await Hypercube.start(1, ["--replication", "1"]);
  kafka = new KafkaClient(hypercube.port);
});

after(async () => {
  kafka?.close();
  await browser?.close();
  await hypercube?.stop();
});

/** A test with a page, which must have no errors. @param {string} name @param {(page: Page) => Promise<void>} run */
function inPage(name, run) {
  test(name, async () => {
    const { page, errors } = await openPage(browser, { timezoneId: "UTC" });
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
/** @param {Page} page @param {string} text */
const filter = (page, text) => page.getByLabel("Filter messages").fill(text);
/** @param {string} topic @param {object} [body] */
const create = (topic, body = {}) => hypercube.send("PUT", `/v1/topics/${topic}`, body);
/** @param {any} message */
const content = ({ key, key_base64, headers, value, value_base64 }) => ({ key, key_base64, headers, value, value_base64 });

inPage("all kinds of headers and values are searched, shown and published again unchanged", async (page) => {
  await create("odd");
  await hypercube.publish("odd", [
    { value: "plain" },
    { value: "repeated", headers: { d: ["1", "2", { base64: "/w==" }] } },
    { value: "binary", headers: { raw: { base64: "//4=" } } },
    { key: "", value: "a\r\nb", headers: { "a:b": " two\nlines ", empty: "", text: "base64:AA==" } },
    { key_base64: "//79", value_base64: "gIGCAP8=" },
  ]);
  await kafka.publishNull("odd", Date.UTC(2023, 4, 6, 7, 8, 9));
  const stored = (await hypercube.send("GET", "/v1/topics/odd/messages")).messages;
  await open(page, "#/topics/odd");
  for (const [text, position] of [["plain", "0:0"], ["d=2", "0:1"], ["raw=0xfffe", "0:2"], ["value=null", "0:5"]]) {
    await filter(page, text);
    await page.locator("a.row:only-child", { hasText: position }).waitFor();
  }
  for (const [offset, text] of [[1, "d1d2d0xff bytes"], [2, "raw0xfffe bytes"], [5, "Producer's time2023-05-06 07:08:09"], [5, "a tombstone"]]) {
    await open(page, `#/topics/odd/0/${offset}`);
    await page.getByRole("article", { name: `Message 0:${offset}` }).filter({ hasText: String(text) }).waitFor();
  }
  assert.equal(await page.getByText(/hcube-(null|producer)/).count(), 0);
  for (const { offset } of stored) {
    await open(page, `#/topics/odd/0/${offset}`);
    await page.getByRole("article", { name: `Message 0:${offset}` }).getByRole("link", { name: "Publish again" }).click();
    await press(page, "Publish");
    await page.getByText("Stored as").waitFor();
  }
  const again = (await hypercube.send("GET", `/v1/topics/odd/messages?partition=0&from=${stored.length}`)).messages;
  assert.deepEqual(again.map(content), stored.map(content));
});

inPage("the page says how it understood a filter", async (page) => {
  await create("quakes");
  await hypercube.publish("quakes", [{ key: "San Jose 1", value: { mag: 6.5, at: { depth: 3 } }, headers: { source: "web" } }, { key: "San Jose 12", value: { mag: 2 } }]);
  await open(page, "#/topics/quakes");
  const terms = page.getByRole("group", { name: "How the filter was understood" });
  await filter(page, 'mag >= 6 source=web key="San Jose 1"');
  await terms.filter({ hasText: "field mag ≥ 6 and header source is “web” and key is “San Jose 1”" }).waitFor();
  await page.getByText("1 found in 2 of 2 messages").waitFor();
  await filter(page, "depth<5");
  await terms.getByText("No searched message has a field or header “depth”. Try at.depth.").waitFor();
});

inPage("the list begins at a time or an offset, and a download has more than its rows", async (page) => {
  await create("many", { partitions: 2 });
  await hypercube.publish("many", Array.from({ length: 6000 }, (_, n) => ({ partition: n % 2, value: { n } })));
  const { acks: [{ timestamp_ms: first }] } = await hypercube.publish("many", [{ partition: 0, value: "early" }]);
  const second = Math.floor(first / 1000) * 1000 + 1000;
  await new Promise((resolve) => setTimeout(resolve, second + 50 - Date.now()));
  await hypercube.publish("many", [{ partition: 1, value: "late" }]);
  await open(page, "#/topics/many");
  await page.getByText("late", { exact: true }).waitFor();
  await press(page, "Time or offset ...");
  await page.getByLabel(/^Time/).fill(new Date(second).toISOString().slice(0, 19).replace(/:00$/, ""));
  await press(page, "Go");
  await page.locator("a.row:only-child", { hasText: "late" }).waitFor();
  await press(page, "Time or offset ...");
  await page.getByLabel("Show the messages from").selectOption("offset");
  await page.getByLabel("In", { exact: true }).selectOption("1");
  await page.getByLabel("Offset", { exact: true }).fill("1,234");
  await press(page, "Go");
  await page.locator("a.row:first-child", { hasText: "1:1234" }).waitFor();
  await open(page, "#/topics/many?filter=n>=500");
  await press(page, "Download");
  await page.getByRole("dialog").getByText("5,500 found in 6,002 of 6,002 messages").waitFor();
  const [file] = await Promise.all([page.waitForEvent("download"), press(page, "Save")]);
  assert.equal(file.suggestedFilename(), "many.ndjson");
  const lines = (await readFile(await file.path(), "utf8")).trimEnd().split("\n").map((line) => JSON.parse(line));
  assert.deepEqual(lines.filter(({ partition }) => partition === 1).map(({ offset }) => offset), Array.from({ length: 2750 }, (_, index) => 250 + index));
  await create("copy");
  await hypercube.hcube("publish", "copy", "--file", await file.path());
  assert.equal((await hypercube.send("GET", "/v1/topics/copy")).partitions[0].high_watermark, 5500);
});

inPage("a topic is created, changed, purged and deleted after a question", async (page) => {
  const described = () => hypercube.send("GET", "/v1/topics/orders");
  await open(page, "#/topics");
  await press(page, "Create a topic");
  await page.getByLabel("Name").fill("orders");
  await page.getByLabel("Keep for").fill("7");
  await page.getByLabel("Settings of Kafka").fill("message.timestamp.type=LogAppendTime");
  await press(page, "Create");
  await page.getByRole("alert").waitFor();
  await page.getByLabel("Keep for").fill("7d");
  await press(page, "Create");
  await page.locator("dd", { hasText: "LogAppendTime" }).waitFor();
  await hypercube.publish("orders", [{ value: "x".repeat(5000) }, { value: "two" }]);
  await page.getByRole("row", { name: /^Partition 0 0 0 0 to 1 2 5\.\d kB/ }).waitFor();

  await press(page, "Change ...");
  await page.getByRole("dialog").getByLabel("Partitions").fill("3");
  await page.getByLabel("Settings of Kafka").fill("cleanup.policy=delete");
  await page.getByText("Partitions cannot be removed").waitFor();
  await press(page, "Change");
  await page.getByRole("link", { name: "Partition 2" }).waitFor();
  const { retention, settings } = await described();
  assert.deepEqual([retention.age_ms, settings], [7 * 86_400_000, { "cleanup.policy": "delete" }]);

  await press(page, "Purge ...");
  assert.ok(await page.getByRole("button", { name: "Purge", exact: true }).isDisabled());
  await page.getByLabel("Delete").selectOption("offset");
  await page.getByLabel("In", { exact: true }).selectOption("0");
  await page.getByLabel("Offset", { exact: true }).fill("1");
  await page.getByLabel("Type the name").fill("orders");
  await press(page, "Purge");
  await page.getByRole("row", { name: /^Partition 0 0 0 1 to 1 1 / }).waitFor();

  await press(page, "Delete ...");
  await page.getByLabel("Type the name").fill("orders");
  await page.keyboard.press("Enter");
  await page.waitForURL(/#\/topics$/);
  await assert.rejects(described(), /unknown-topic/);
});

inPage("a group shows the message that blocks it, and its next attempt", async (page) => {
  await create("jobs");
  await hypercube.publish("jobs", [{ value: "poison" }, { value: "fine" }]);
  await hypercube.send("PUT", "/v1/topics/jobs/groups/mailer", { lease_ms: 600_000, backoff_ms: [600_000] });
  const { lease } = await hypercube.send("POST", "/v1/topics/jobs/groups/mailer/pull", { wait: 5000 });
  await open(page, "#/");
  await page.getByRole("region", { name: "Largest lags" }).getByText("mailer").waitFor();
  await page.getByRole("region", { name: "Fullest disks" }).getByText(/B free/).waitFor();
  await page.keyboard.press(":");
  await page.getByRole("combobox").fill("mail");
  await page.getByRole("option", { name: "mailer group of jobs" }).click();
  await page.getByText("Attempt 1 of 5 is running").waitFor();
  await hypercube.send("POST", "/v1/topics/jobs/groups/mailer/acks", { retry: [lease] });
  const blocked = page.locator(".blocked", { hasText: /Attempt 2 of 5 follows in (9|10) min.*poison/ });
  await page.getByText("blocked by a failed message").waitFor();
  await blocked.getByRole("link", { name: "0:0" }).click();
  await page.getByRole("article").getByText("poison").waitFor();
});

inPage("a Kafka group shows its members, and the message at which one hangs", async (page) => {
  await create("bills");
  await hypercube.publish("bills", [{ value: "paid" }, { value: "stuck" }]);
  await kafka.commit("bills", "billing", 1);
  await kafka.join("bills", "billing");
  await page.clock.install();
  await open(page, "#/kafka-groups/bills/billing");
  await page.getByRole("table", { name: "Members" }).getByRole("row", { name: /^test-client 127\.0\.0\.1 0 / }).waitFor();
  await page.clock.fastForward(20_000);
  await page.locator(".blocked", { hasText: "0:1 stuck" }).waitFor();
  assert.equal(await page.getByRole("button", { name: "Rewind" }).count(), 0);
  await open(page, "#/topics");
  await page.getByRole("link", { name: "internal topic" }).waitFor();
  assert.equal(await page.getByRole("row", { name: /kafka-groups/ }).count(), 0);
});

inPage("the live tail counts the messages that it leaves out of a burst", async (page) => {
  await create("burst", { partitions: 2 });
  await open(page, "#/topics/burst");
  await page.getByRole("button", { name: "Live", exact: true }).waitFor();
  await hypercube.publish("burst", Array.from({ length: 30_000 }, (_, index) => ({ partition: index % 2, value: "x".repeat(100) })));
  await page.waitForFunction(() => {
    const skipped = Number(document.querySelector(".status .warning")?.textContent?.replace(/\D/g, ""));
    return skipped + (document.querySelector(".sheet")?.clientHeight ?? 0) / 30 === 30_000;
  });
  await hypercube.publish("burst", [{ value: "after the burst" }]);
  await page.locator("a.row", { hasText: "after the burst" }).waitFor();
});

inPage("10,000 topics are sorted, paged and filtered", async (page) => {
  const retention = { age_ms: null, bytes: null };
  const topics = Array.from({ length: 10_000 }, (_, n) => ({ name: `t${n}`, id: String(n), partitions: 1, retention, groups: 0, offsets: [{ start_offset: 0, high_watermark: (n * 7) % 10_000 }] }));
  topics.sort((a, b) => (a.name < b.name ? -1 : 1));
  await page.route(/\/v1\/topics\?/, (route) =>
    route.fulfill({ json: route.request().url().includes("after=") ? { topics: topics.slice(6000) } : { topics: topics.slice(0, 6000), next: topics[5999].name } }));
  /** @param {number} row @param {string} name */
  const isAt = (row, name) => page.locator(`tbody tr:nth-child(${row}) th`).getByText(name, { exact: true }).waitFor();
  await open(page, "#/topics");
  await isAt(3, "t2");
  await press(page, "Last page");
  await isAt(100, "t9999");
  await press(page, "Messages");
  await isAt(1, "t2857");
  await page.reload();
  await isAt(1, "t2857");
  await page.getByLabel("Filter topics").fill("t765");
  await isAt(1, "t765");
  assert.equal(await page.locator("tbody tr").count(), 11);
});

inPage("a peer that stops responding is not called well or live", async (page) => {
  await create("quiet");
  await open(page, "#/topics/quiet");
  await page.getByRole("button", { name: "Live", exact: true }).waitFor();
  await page.route(/\/v1\//, (route) => route.abort());
  await page.getByRole("button", { name: "Not live" }).waitFor();
  await page.getByRole("link", { name: "Cube", exact: true }).click();
  await page.getByRole("heading", { name: "The state is unknown" }).waitFor();
  await page.getByRole("region", { name: "Published" }).getByText("unknown").waitFor();
});

inPage("headers keep their order when a message is published again", async (page) => {
  await hypercube.send("PUT", "/v1/topics/ordered", {});
  await hypercube.hcube("publish", "ordered", "x", "-H", "z=1", "-H", "7=2", "-H", "z=3");
  await page.goto(`${hypercube.url}#/publish/ordered?again=0:0`);
  await press(page, "Publish");
  await page.getByRole("link", { name: "0:1" }).click();
  await page.locator("dl.headers").waitFor();
  assert.equal(await page.locator("dl.headers").textContent(), "z172z3");
});

inPage("a download distinguishes a null header from an empty one", async (page) => {
  await create("nulls");
  await kafka.publishNull("nulls", Date.now(), undefined, [4, 2, 0x61, 1, 2, 0x62, 0]);
  await open(page, "#/topics/nulls");
  await press(page, "Download");
  const [file] = await Promise.all([page.waitForEvent("download"), press(page, "Save")]);
  const path = await file.path();
  assert.deepEqual(JSON.parse(await readFile(path, "utf8")).kafka, { headers_base64: [["YQ==", null], ["Yg==", ""]], has_value: false });
  await hypercube.hcube("publish", "nulls", "--file", path);
  const [first, again] = (await hypercube.send("GET", "/v1/topics/nulls/messages")).messages;
  assert.deepEqual(content(again), content(first));
});
