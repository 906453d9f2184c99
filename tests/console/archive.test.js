// The restore points in the console, with one peer.

import assert from "node:assert/strict";
import { rename } from "node:fs/promises";
import { test } from "node:test";

import { Hypercube, launchBrowser, openPage } from "./hypercube.js";

test("the first page has the newest restore point, and a failing store is a problem", async (t) => {
  const browser = await launchBrowser();
  t.after(() => browser.close());
  const hypercube = await Hypercube.start(1, ["--replication", "1"]);
  t.after(() => hypercube.stop());
  const { page, errors } = await openPage(browser);
  await page.goto(hypercube.url);
  await page.getByRole("region", { name: "Fullest disks" }).waitFor();
  const card = page.getByRole("region", { name: "Restore point" });
  assert.equal(await card.count(), 0);

  await hypercube.hcube("archive", "enable", `${hypercube.dir}/archive`, "--interval", "1s");
  await card.getByText("Newest").waitFor();
  await rename(`${hypercube.dir}/archive`, `${hypercube.dir}/away`);
  await card.getByRole("link").click();
  await page.getByText("hcube archive status").first().waitFor();
  assert.deepEqual(errors, []);
});
