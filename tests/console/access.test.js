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

test("the page asks for a token and keeps it for the tab", async () => {
  const token = (await hypercube.hcube("token", "create", "console", "--can", "publish,subscribe", "--topics", "*")).trim();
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
