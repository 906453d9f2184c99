// The console of a hypercube with TLS: a token in the page, or `hcube console`, which has one.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { after, before, test } from "node:test";

import { HCUBE, Hypercube, launchBrowser, openPage } from "./hypercube.js";

/** @type {Hypercube} */
let hypercube;
/** @type {import("playwright-core").Browser} */
let browser;

before(async () => {
  browser = await launchBrowser();
  hypercube = await Hypercube.start(1, ["--tls", "--replication", "1"]);
  await hypercube.hcube("topic", "create", "orders");
  await hypercube.hcube("publish", "orders", "one book");
});

after(async () => {
  await browser?.close();
  await hypercube?.stop();
});

/** Opens a view with a token. @param {string} token @param {string} view */
async function openWith(token, view) {
  const { page, errors } = await openPage(browser, { ignoreHTTPSErrors: true });
  const show = (/** @type {string} */ other) => page.goto(`https://127.0.0.1:${hypercube.port}/console/#/${other}`);
  await show(view);
  await page.getByLabel("Token").fill(token.trim());
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "Access" }).waitFor();
  return { page, errors, show };
}

test("the page asks for a token and keeps it for the tab", async () => {
  const token = (await hypercube.hcube("token", "create", "console", "--can", "publish,subscribe", "--topics", "*", "--can", "create", "--topics", "mine.*")).trim();
  const { page, errors } = await openPage(browser, { ignoreHTTPSErrors: true });
  await page.goto(`https://127.0.0.1:${hypercube.port}/console/#/topics/orders`);
  await page.getByLabel("Token").fill("wrong");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").waitFor();
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
  await page.getByText("one book").waitFor();
  await page.reload();
  await page.getByText("one book").waitFor();
  await page.getByRole("link", { name: "Details" }).click();
  await page.getByRole("link", { name: "Partition 0" }).waitFor();
  await page.getByRole("link", { name: "Topics" }).first().click();
  await page.getByRole("button", { name: "Create a topic" }).click();
  await page.getByLabel("Name").fill("other");
  await page.getByText("You may not create other").waitFor();
  await page.goBack();
  await page.getByRole("link", { name: "Partition 0" }).waitFor();
  assert.equal(await page.getByRole("button", { name: /^(Change|Purge|Delete)/ }).count(), 0);
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("an administrator sees users, owners of groups, and a token that expires", async () => {
  const token = (await hypercube.hcube("token", "create", "shop", "--can", "subscribe", "--topics", "*", "--expires", "3d")).trim();
  const file = `${hypercube.environment.HCUBE_LOCAL_DIR}/token`;
  await hypercube.hcube("user", "create", "<b>alice", "--password-file", file);
  await hypercube.hcube("group", "create", "orders", "billing", "--owner", "token:shop");
  for (const secret of [token, (await readFile(file, "utf8")).trim()]) {
    const { page, errors } = await openPage(browser, { ignoreHTTPSErrors: true });
    await page.goto(`https://127.0.0.1:${hypercube.port}/console/#/problems`);
    await page.getByLabel("Token").fill(secret);
    await page.keyboard.press("Enter");
    await page.getByText("hcube token renew shop").waitFor();
    await page.getByRole("link", { name: "Access" }).click();
    await page.getByText(secret === token ? "Only administrators" : "User:<b>alice").waitFor();
    await page.getByRole("link", { name: "Groups" }).click();
    await page.getByRole("link", { name: "billing", exact: true }).waitFor();
    assert.equal(await page.getByRole("cell", { name: "token:shop" }).count(), secret === token ? 0 : 1);
    assert.deepEqual(errors, []);
    await page.context().close();
  }
  await hypercube.hcube("token", "revoke", "shop");
});

test("a token is offered what its rights allow, also after they change", async () => {
  const token = await hypercube.hcube("token", "create", "watcher", "--can", "observe", "--topics", "*");
  await hypercube.hcube("group", "create", "orders", "packing", "--owner", "token:console");
  const { page, errors, show } = await openWith(token, "topics");
  const offers = () => page.getByRole("main").locator("button:not(thead *), a.button").allTextContents();
  await page.getByRole("link", { name: "orders" }).waitFor();
  assert.deepEqual(await offers(), []);
  await page.getByRole("link", { name: "orders" }).click();
  await page.getByText("You may not read the messages of orders").waitFor();
  await page.getByRole("link", { name: "packing" }).waitFor();
  assert.deepEqual(await offers(), []);
  assert.equal(await page.getByRole("link", { name: /^(Messages|Keys|Partition 0)$/ }).count(), 0);
  assert.equal(await page.getByText("You may not read the groups").count(), 0);
  await page.getByRole("link", { name: "packing" }).click();
  await page.getByRole("table", { name: "Partitions" }).waitFor();
  assert.deepEqual(await offers(), []);
  await page.keyboard.press(":");
  await page.getByRole("option", { name: "topics view" }).waitFor();
  assert.equal(await page.getByRole("option", { name: "publish view" }).count(), 0);
  await page.keyboard.press("Escape");

  await hypercube.hcube("token", "alter", "watcher", "--add", "--can", "subscribe,create", "--topics", "orders");
  await page.getByRole("link", { name: "Messages of orders" }).waitFor();
  assert.deepEqual(await offers(), ["Messages of orders"], "the group has another owner");
  await hypercube.hcube("group", "create", "orders", "own", "--owner", "token:watcher");
  await show("groups/orders/own");
  await page.getByRole("button", { name: "Rewind" }).waitFor();
  await show("topics");
  await page.getByRole("button", { name: "Create a topic" }).waitFor();
  await show("access");
  await page.getByRole("row", { name: /^watcher/ }).getByText(/(create, subscribe|subscribe, create): orders/).waitFor();
  assert.equal(await page.getByRole("row", { name: /^console/ }).count(), 0);
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("an administrator sees the rights of tokens, and problems with the owners of their groups", async () => {
  await hypercube.hcube("topic", "create", "jobs");
  await hypercube.hcube("token", "create", "k1", "--can", "subscribe", "--topics", "jobs", "--can", "publish", "--topics", "done.*");
  await hypercube.hcube("group", "create", "jobs", "g", "--owner", "token:k1");
  await hypercube.hcube("publish", "jobs", "missed");
  await hypercube.hcube("topic", "purge", "jobs");
  const { page, errors, show } = await openWith(await readFile(`${hypercube.environment.HCUBE_LOCAL_DIR}/token`, "utf8"), "access");
  const rights = await page.getByRole("row", { name: /^k1/ }).getByRole("cell").first().innerText();
  assert.deepEqual(rights.split("\n").sort(), ["publish: done.*", "subscribe: jobs"]);
  await show("problems");
  await page.getByRole("heading", { name: "Group g (token:k1) of jobs" }).waitFor();
  await page.getByRole("link", { name: "Show details" }).click();
  await page.getByRole("button", { name: "Rewind" }).waitFor();
  for (const view of ["groups/jobs/TOKEN2.k1..g", "problems", ""]) {
    await show(view);
    await page.getByText("g (token:k1)").first().waitFor();
    assert.doesNotMatch(await page.getByRole("main").innerText(), /TOKEN2/, view);
  }
  assert.deepEqual(errors, []);
  await page.context().close();
  await hypercube.hcube("topic", "delete", "jobs");
});

test("the time of a key has one line and the usual form", async () => {
  await hypercube.hcube("set", "orders", "k".repeat(200), "long ".repeat(30));
  const { page, errors } = await openWith(await hypercube.hcube("token", "create", "keys", "--can", "subscribe", "--topics", "*"), "topics/orders/keys");
  const time = page.locator("tbody time");
  assert.match(await time.innerText(), /^(\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d$/);
  assert.equal(await time.evaluate((element) => element.getClientRects().length), 1);
  assert.equal(await page.getByRole("button", { name: "Delete key" }).count(), 0);
  assert.deepEqual(errors, []);
  await page.context().close();
});

test("hcube console needs no token in the page", async () => {
  const command = spawn(HCUBE, ["console", "orders/0/0"], { env: hypercube.environment, stdio: ["ignore", "pipe", "inherit"] });
  const [printed] = await once(command.stdout, "data");
  const url = String(printed).trim();
  const { page, errors } = await openPage(browser);
  await page.goto(url);
  await page.getByRole("article", { name: "Message 0:0" }).getByText("one book").waitFor();
  await hypercube.hcube("publish", "orders", "two pens");
  await page.getByText("two pens").waitFor();
  await page.getByRole("link", { name: "Details" }).click();
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByLabel("Type the name").fill("orders");
  await page.keyboard.press("Enter");
  await page.getByText("There are no topics yet").waitFor();
  const { origin } = new URL(url);
  assert.equal((await fetch(`${origin}/v1/topics`)).status, 404, "without the secret in the path");
  assert.deepEqual(errors, []);
  await page.context().close();
  command.kill("SIGINT");
  const [code] = await once(command, "exit");
  assert.equal(code, 0);
});
