// The console in a browser, with a hypercube of eight peers.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import axe from "axe-core";

import { Hypercube, TIMEOUT, launchBrowser, openPage } from "./hypercube.js";
import { KafkaClient } from "./kafka.js";

const HOSTILE = "<img src=x onerror=alert(1)>";

/** @type {Hypercube} */
let hypercube;
/** @type {import("playwright-core").Browser} */
let browser;

before(async () => {
  browser = await launchBrowser();
  hypercube = await Hypercube.start(8);
  await hypercube.hcube("topic", "create", "quakes", "--partitions", "4");
  await hypercube.hcube("topic", "create", "jobs", "--partitions", "2");
  await hypercube.publish("quakes", Array.from({ length: 400 }, (_, index) => ({ key: `k${index % 9}`, value: { number: index, mag: index / 100, place: "10km S of Homer" } })));
  await hypercube.publish("jobs", [{ value: "one" }, { value: "two" }, { value: "three" }]);
  const { messages } = await hypercube.send("POST", "/v1/topics/jobs/groups/mailer/pull", { max: 1, wait: 5000 });
  await hypercube.send("POST", "/v1/topics/jobs/groups/mailer/acks", { dead: [{ lease: messages[0].lease, reason: `${HOSTILE} has no domain` }] });
});

after(async () => {
  await browser?.close();
  await hypercube?.stop();
});

/** @param {import("playwright-core").Page} page @param {string} hash */
async function open(page, hash) {
  await page.goto(hypercube.url + hash);
}

test("every view works in both themes, and axe finds nothing", async () => {
  const views = { "#/": "Slots", "#/peers/101": "Peer 101", "#/peers": "B free", "#/plan/9": "Replicas that move", "#/topics": "quakes", "#/topics/quakes": "mag",
    "#/topics/quakes/0/0?filter=none>1": "No searched message", "#/topics/jobs/details": "mailer",
    "#/publish/quakes": "Headers", "#/groups": "mailer", "#/groups/jobs/mailer": "has no domain", "#/problems": "gave up 1 message", "#/problems/hypercubepeerdown": "The other peers have taken over" };
  for (const colorScheme of /** @type {const} */ (["light", "dark"])) {
    const { page, errors } = await openPage(browser, { colorScheme, reducedMotion: "reduce", bypassCSP: true });
    await open(page, "");
    await page.evaluate(axe.source);
    for (const [hash, text] of Object.entries(views)) {
      await open(page, hash);
      await page.getByText(text).first().waitFor();
      // Only colours differ in the second theme.
      const rules = colorScheme === "light" ? {} : { runOnly: ["color-contrast"] };
      const found = await page.evaluate((options) => /** @type {any} */ (window).axe.run({ resultTypes: ["violations"], ...options }), rules);
      const violations = found.violations.map((/** @type {any} */ { id, nodes }) => `${id}: ${nodes.map((/** @type {any} */ { html }) => html).join("\n")}`);
      assert.deepEqual(violations, [], `${hash} in ${colorScheme}`);
    }
    assert.deepEqual(errors, []);
    await page.context().close();
  }
});

test("no view is wider than a phone", async () => {
  const { page, errors } = await openPage(browser, { viewport: { width: 360, height: 740 }, hasTouch: true });
  for (const hash of ["#/", "#/peers", "#/topics", "#/topics/jobs/details", "#/groups", "#/topics/quakes", "#/topics/quakes/0/0", "#/publish/quakes", "#/groups/jobs/mailer", "#/problems"]) {
    await open(page, hash);
    await page.locator("main :is(h1, h2):visible").first().waitFor();
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, hash);
  }
  await open(page, "#/topics");
  assert.ok(Number((await page.getByRole("row", { name: /^quakes/ }).boundingBox())?.height) < 740 / 9, "a topic takes a small part of the screen");
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("keys lead everywhere", async () => {
  const { page, errors } = await openPage(browser);
  await open(page, "#/");
  await page.getByRole("heading", { name: "mailer of jobs gave up 1 message" }).waitFor();
  await page.keyboard.press("?");
  await page.getByRole("dialog", { name: "Help" }).waitFor();
  await page.keyboard.press("Escape");
  await page.keyboard.press(":");
  await page.getByRole("combobox").waitFor();
  await page.keyboard.type("quak");
  await page.getByRole("option", { name: "quakes" }).waitFor();
  await page.keyboard.press("Enter");
  await page.getByText("Homer").first().waitFor();
  assert.match(page.url(), /#\/topics\/quakes$/);
  await page.keyboard.press("/");
  await page.keyboard.type("mag>=3.9 !k1");
  await page.getByText("9 found in 400 of 400 messages").waitFor();
  await page.keyboard.press("Escape");
  await page.keyboard.press("j");
  await page.getByText('"number"').waitFor();
  assert.match(page.url(), /#\/topics\/quakes\/\d\/\d+\?filter=mag/);
  const link = page.url();
  await page.reload();
  await page.getByText("9 found").waitFor();
  assert.equal(page.url(), link);
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("no key is lost between two frames", async () => {
  const { page, errors } = await openPage(browser);
  await open(page, "#/");
  await page.getByText("Slots", { exact: true }).waitFor();
  await page.evaluate(() => {
    window.requestAnimationFrame = () => 0;
  });
  for (const key of ["?", "Escape", ":", "Escape", ":", ..."prob", "Enter"]) await page.keyboard.press(key);
  await page.waitForURL(/#\/problems$/);
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("hostile messages stay text", async () => {
  await hypercube.hcube("topic", "create", "hostile");
  await hypercube.publish("hostile", [
    { key: HOSTILE, value: `${HOSTILE}<script>alert(2)</script>`, headers: { note: HOSTILE } },
    { key: "a\u0000\u001b[31m\u202eb", value: "\u0007\u2028\r\n" },
    { key_base64: "//79", value_base64: "gIGCAP8=" },
    { value: JSON.stringify({ [HOSTILE]: HOSTILE, __proto__: 1 }) },
  ]);
  const { page, errors } = await openPage(browser);
  await open(page, "#/topics/hostile");
  await page.getByText(HOSTILE).first().waitFor();
  await page.getByText("a⟨00⟩⟨1b⟩[31m⟨202e⟩b").waitFor();
  await page.getByText("80 81 82 00 ff").waitFor();
  for (const offset of [0, 1, 2, 3]) {
    await open(page, `#/topics/hostile/0/${offset}`);
    await page.getByRole("article", { name: `Message 0:${offset}` }).locator("pre").waitFor();
    assert.equal(await page.locator("main img, main script").count(), 0);
  }
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("a message is published and travels to its leader", async () => {
  const { page, errors } = await openPage(browser);
  await open(page, "#/publish/quakes?again=0:0");
  await page.waitForFunction(() => /** @type {HTMLTextAreaElement} */ (document.querySelector("#value"))?.value.includes("Homer"));
  await page.getByRole("button", { name: "Publish" }).click();
  await page.getByText("A majority of 3 replicas has it on disk").waitFor();
  assert.ok(await page.locator(".journey.replicate").count() === 2);
  await page.locator(".result a").click();
  await page.getByText("Homer").first().waitFor();
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("dead messages are retried and groups rewound after a question", async () => {
  const { page, errors } = await openPage(browser);
  await open(page, "#/groups/jobs/mailer");
  await page.getByText(`${HOSTILE} has no domain`).waitFor();
  await page.getByRole("button", { name: "Deliver all again" }).click();
  await page.getByRole("button", { name: "Deliver again" }).click();
  await page.getByText("1 dead message").waitFor({ state: "detached" });
  await page.getByRole("button", { name: "Rewind" }).click();
  await page.getByLabel("New position").selectOption("latest");
  await page.getByRole("button", { name: "Move" }).click();
  await page.getByText("up to date").waitFor();
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("a Kafka group has any name, and shows its partitions without a commit", async () => {
  await hypercube.hcube("topic", "create", "orders", "--partitions", "2");
  await hypercube.publish("orders", [0, 0, 1, 1, 1].map((partition) => ({ partition, value: "x" })));
  const kafka = new KafkaClient(hypercube.port);
  await kafka.commit("orders", `${HOSTILE}/..`, 1);
  kafka.close();
  const { page, errors } = await openPage(browser);
  await open(page, "#/topics");
  await page.getByRole("row", { name: /^orders/ }).getByRole("link", { name: "1", exact: true }).click();
  await page.getByText("3 without a commit").waitFor();
  await page.getByRole("link", { name: `${HOSTILE}/..` }).click();
  await page.getByText("no commit, 3 stored").waitFor();
  await page.getByRole("button", { name: "Rewind" }).click();
  await page.getByLabel("New position").selectOption("latest");
  await page.getByRole("button", { name: "Move" }).click();
  await page.getByText("up to date").waitFor();
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("1,000 messages a second leave the tab responsive", async () => {
  await hypercube.hcube("topic", "create", "fast", "--partitions", "4");
  const { page, errors } = await openPage(browser);
  await open(page, "#/topics/fast");
  await page.getByText("This topic has no messages yet").waitFor();
  const began = Date.now();
  for (let batch = 0; batch < 60; batch++) {
    await hypercube.publish("fast", Array.from({ length: 100 }, (_, index) => ({ value: { batch, index, text: "x".repeat(100) } })));
    await new Promise((resolve) => setTimeout(resolve, Math.max(0, began + 100 * (batch + 1) - Date.now())));
    if (batch === 30) {
      await page.keyboard.press("?");
      await page.getByRole("dialog").waitFor();
      await page.keyboard.press("Escape");
    }
  }
  await page.getByText("batch 59").first().waitFor();
  const rows = await page.locator("a.row").count();
  assert.ok(rows > 10 && rows < 100, `${rows} rows are drawn`);
  // Scrolling pauses the tail, which then counts new messages.
  await page.locator(".rows").evaluate((element) => (element.scrollTop = 3000));
  await hypercube.publish("fast", [{ value: "late" }]);
  await page.getByRole("button", { name: /new message/ }).click();
  await page.getByText("late", { exact: true }).waitFor();
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("only the highest peer can be drained", async () => {
  const { page } = await openPage(browser);
  await open(page, "#/peers/111");
  await page.getByText("hcube cluster drain 111").waitFor();
  await open(page, "#/peers/101");
  await page.getByRole("heading", { name: /^Peer 1 ?0 ?1$/ }).waitFor();
  assert.equal(await page.getByText("drain").count(), 0);
  await page.context().close();
});

test("an outage names its topics, and no view draws their figures", { timeout: 6 * TIMEOUT }, async () => {
  await hypercube.hcube("topic", "create", "wide", "--partitions", "16");
  await hypercube.publish("wide", Array.from({ length: 16 }, (_, partition) => ({ partition, value: `stored in ${partition}` })));
  await hypercube.send("PUT", "/v1/topics/wide/groups/audit", {});
  /** The peers of each partition. @type {string[][]} */
  const replicas = (await hypercube.send("GET", "/v1/topics/wide")).partitions.map((/** @type {any} */ one) => one.replicas.map((/** @type {any} */ { label }) => label));
  const killed = replicas[0].filter((label) => label !== "000").slice(0, 2);
  const working = replicas.findIndex((labels) => !killed.every((label) => labels.includes(label)));
  // Groups of Kafka clients at many coordinators, in a topic that stays available.
  let narrow = "";
  for (let number = 0; narrow === ""; number++) {
    const { partitions: [only] } = await hypercube.send("PUT", `/v1/topics/narrow${number}`, {});
    if (only.replicas.filter((/** @type {any} */ { label }) => killed.includes(label)).length < 2) narrow = `narrow${number}`;
  }
  const kafka = new KafkaClient(hypercube.port);
  for (let number = 0; number < 16; number++) await kafka.commit(narrow, `reader${number}`, 0);
  await kafka.commit("wide", "reader0", 0).finally(() => kafka.close());
  const { page, errors } = await openPage(browser);
  await open(page, "#/groups");
  await page.getByRole("row", { name: /^reader0 Kafka wide 1 / }).waitFor();
  await page.getByRole("row", { name: /^audit wide 16 / }).waitFor();
  for (const label of killed) await hypercube.hcube("local", "stop", label, "--kill");
  await page.getByRole("row", { name: /^audit wide unknown unknown/ }).waitFor();
  await page.getByRole("row", { name: /^reader0 Kafka wide unknown/ }).waitFor();
  const listed = await hypercube.hcube("group", "list").catch((error) => error);
  assert.deepEqual([listed.code, listed.stdout.includes(narrow), listed.stderr.includes("wide")], [1, true, true]);
  await page.getByRole("row", { name: /^reader\d+ Kafka narrow\d+ 0 / }).first().waitFor();
  await page.getByRole("link", { name: "audit" }).click();
  await page.getByRole("group", { name: "Lag" }).getByText("unknown").waitFor();
  await open(page, "#/topics");
  await page.getByRole("row", { name: /^wide unknown unknown \d+ of 16 down/ }).waitFor();
  await open(page, "#/problems");
  await page.locator(".touched").getByRole("link", { name: "wide" }).click();
  await page.getByRole("row", { name: /^Partition 0 none .* unknown unknown unknown/ }).waitFor();
  await open(page, "#/topics/wide");
  await page.getByText(`stored in ${working}`, { exact: true }).waitFor();
  await page.getByRole("button", { name: "Partly live" }).waitFor();
  await hypercube.publish("wide", [{ partition: working, value: "in the outage" }]);
  await page.getByText("in the outage").waitFor();
  for (const label of killed) await hypercube.hcube("local", "start", label);
  await page.getByText("stored in 0", { exact: true }).waitFor();
  await page.getByRole("button", { name: "Live", exact: true }).waitFor();
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("broken links and ill peers are drawn on the cube, and unknown health is not called well", { timeout: 4 * TIMEOUT }, async () => {
  const { page, errors } = await openPage(browser);
  const findings = [["link-down", "000", "001"], ["packet-loss", "010", "111"], ["disk-stalled", "100"]]
    .map(([cause, ...peers]) => ({ cause, peers, level: "warning", detail: `${peers} ${cause}`, effect: "", next_step: "look", runbook: "health" }));
  await page.route("**/v1/cluster/health", (route) => route.fulfill({ json: { findings } }));
  await open(page, "#/");
  await page.getByRole("heading", { name: "000,001 link-down" }).waitFor();
  for (const name of ["000,001 link-down", "010,111 packet-loss"]) await page.getByRole("img", { name }).waitFor();
  await page.getByRole("link", { name: "100 disk hangs" }).waitFor();
  await page.route("**/v1/cluster/health", (route) => route.abort());
  await open(page, "#/problems");
  await page.getByText("The health of the peers is not known.").waitFor();
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("a killed and a new peer appear while the page is open", { timeout: 4 * TIMEOUT }, async () => {
  const { page, errors } = await openPage(browser);
  await open(page, "#/");
  await page.getByText("Slots", { exact: true }).waitFor();
  await hypercube.hcube("local", "stop", "101", "--kill");
  await page.getByText("Peer 101 is down").first().waitFor();
  await page.getByRole("link", { name: "101 down" }).waitFor();
  await hypercube.hcube("local", "start", "101");
  await page.getByText("Peer 101 is down").first().waitFor({ state: "detached" });
  await hypercube.hcube("local", "add");
  await page.getByRole("link", { name: /^1000 / }).waitFor();
  assert.equal(await page.locator("a.peer").count(), 9);
  assert.deepEqual(errors, []);
  await page.context().close();
});
