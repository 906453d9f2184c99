#!/usr/bin/env node
// Makes the pictures of the console for README and book, with a hypercube of its own:
//
//   HCUBE_BIN=target/release/hcube tests/console/pictures.js

import { readFile } from "node:fs/promises";
import { fileURLToPath } from "node:url";

import { Hypercube, launchBrowser, openPage } from "./hypercube.js";
import { KafkaClient } from "./kafka.js";

const ROOT = fileURLToPath(new URL("../../", import.meta.url));
/** The views by the names of their pictures, with a text that appears last and the height of the window. @type {Record<string, [string, string, number]>} */
const VIEWS = {
  console: ["#/", "All is well", 800],
  "console-messages": ["#/topics/quakes?filter=mag >= 4 !alaska", "found in", 760],
  "console-topic": ["#/topics/quakes/details", "alerts", 780],
};
/** How long a view collects rates, in milliseconds. */
const MEASURE_MS = 12_000;

const browser = await launchBrowser();
const hypercube = await Hypercube.start(8);
let isPublishing = true;

/** Publishes the lines again at a changing rate, and lets one group follow. @param {object[]} quakes */
async function keepPublishing(quakes) {
  for (let round = 0, at = 0; isPublishing; round++) {
    const size = 12 + Math.round(8 * Math.sin(round / 5));
    await hypercube.publish("quakes", Array.from({ length: size }, () => quakes[at++ % quakes.length]));
    await hypercube.publish("orders", [{ value: "one book" }]);
    const { lease } = await hypercube.send("POST", "/v1/topics/quakes/groups/alerts/pull", { max: 200 });
    if (lease) await hypercube.send("POST", "/v1/topics/quakes/groups/alerts/acks", { done: [lease] });
    await new Promise((resolve) => setTimeout(resolve, 200));
  }
}

try {
  await hypercube.hcube("topic", "create", "quakes", "--partitions", "4", "--retention-age", "7d");
  await hypercube.hcube("topic", "create", "orders");
  await hypercube.hcube("publish", "quakes", "--file", `${ROOT}demo/earthquakes.ndjson`);
  await hypercube.send("PUT", "/v1/topics/quakes/groups/alerts", { from: "latest" });
  const kafka = new KafkaClient(hypercube.port);
  await kafka.commit("orders", "billing", 0);
  kafka.close();
  const lines = (await readFile(`${ROOT}demo/earthquakes.ndjson`, "utf8")).trim().split("\n");
  const publishing = keepPublishing(lines.map((line) => JSON.parse(line)));
  for (const [name, [hash, text, height]] of Object.entries(VIEWS)) {
    const { page } = await openPage(browser, { viewport: { width: 1120, height }, reducedMotion: "reduce" });
    await page.goto(hypercube.url + hash);
    await page.getByText(text).first().waitFor();
    await page.waitForTimeout(MEASURE_MS);
    if (name === "console-messages") {
      await page.keyboard.press("j");
      await page.getByText('"place"').waitFor();
    }
    for (const colorScheme of /** @type {const} */ (["light", "dark"])) {
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: `${ROOT}docs/pictures/${name}-${colorScheme}.png` });
    }
    await page.context().close();
  }
  isPublishing = false;
  await publishing;
} finally {
  await browser.close();
  await hypercube.stop();
}
