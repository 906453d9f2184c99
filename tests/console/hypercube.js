// A local hypercube and a browser for the tests of the console.
//
// HCUBE_BIN names the command. With HCUBE_CONSOLE_FILES=1, the files in node/console are served without a build. HCUBE_CONSOLE_PORT
// is the first port to try.

import { execFile } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { chromium } from "playwright-core";

import { serve } from "./serve.js";

const run = promisify(execFile);

/** The command that is tested. */
export const HCUBE = process.env.HCUBE_BIN ?? "hcube";
/** Timeout of every condition, in milliseconds. It is long because the machine may be busy. */
export const TIMEOUT = 30_000;

export class Hypercube {
  /** @param {string} dir @param {number} port */
  constructor(dir, port) {
    this.dir = dir;
    this.port = port;
    /** The address of the console. */
    this.url = `http://127.0.0.1:${port}/console/`;
    /** @type {import("node:http").Server | null} */
    this.files = null;
  }

  /** @param {number} peers @param {string[]} [options] */
  static async start(peers, options = []) {
    const hypercube = new Hypercube(await mkdtemp(join(tmpdir(), "hcube-console-")), await freePorts(peers + 1));
    await hypercube.hcube("local", "up", "--peers", String(peers), "--base-port", String(hypercube.port), ...options);
    if (process.env.HCUBE_CONSOLE_FILES) {
      const port = await freePorts(0);
      hypercube.files = await serve(`127.0.0.1:${hypercube.port}`, port);
      hypercube.url = `http://127.0.0.1:${port}/console/`;
    }
    return hypercube;
  }

  /** Runs the command for this hypercube, and returns what it prints. @param {...string} args */
  async hcube(...args) {
    const { stdout } = await run(HCUBE, args, { env: this.environment });
    return stdout;
  }

  get environment() {
    return { ...process.env, HCUBE_LOCAL_DIR: this.dir, DISPLAY: "", WAYLAND_DISPLAY: "" };
  }

  /** Publishes messages as lines of JSON. @param {string} topic @param {object[]} messages */
  async publish(topic, messages) {
    const body = messages.map((message) => JSON.stringify(message)).join("\n");
    const headers = { "content-type": "application/x-ndjson" };
    const response = await fetch(`http://127.0.0.1:${this.port}/v1/topics/${topic}/messages`, { method: "POST", headers, body });
    if (!response.ok) throw new Error(await response.text());
    return /** @type {any} */ (await response.json());
  }

  /** @param {string} method @param {string} path @param {object} [body] */
  async send(method, path, body) {
    const headers = { "content-type": "application/json" };
    const response = await fetch(`http://127.0.0.1:${this.port}${path}`, { method, headers, body: JSON.stringify(body) });
    if (!response.ok) throw new Error(await response.text());
    return /** @type {any} */ (await response.json());
  }

  async stop() {
    this.files?.closeAllConnections();
    this.files?.close();
    await this.hcube("local", "down");
    await rm(this.dir, { recursive: true, force: true });
  }
}

/** Finds the first of so many free ports in a row. Peers also use those 100 and 200 above. @param {number} count */
async function freePorts(count) {
  const isFree = (/** @type {number} */ port) => new Promise((resolve) => {
    const server = createServer().once("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
  for (let first = Number(process.env.HCUBE_CONSOLE_PORT ?? 20_000 + (process.pid % 40) * 300); ; first += 300) {
    const ports = Array.from({ length: count + 1 }, (_, index) => [0, 100, 200].map((above) => first + index + above)).flat();
    if ((await Promise.all(ports.map(isFree))).every(Boolean)) return first;
  }
}

/** Debian's Chromium, or the one that CHROMIUM names. */
export function launchBrowser() {
  return chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox"] });
}

/**
 * Opens a page that collects its errors.
 * @param {import("playwright-core").Browser} browser
 * @param {import("playwright-core").BrowserContextOptions} [options]
 */
export async function openPage(browser, options = {}) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ...options });
  context.setDefaultTimeout(TIMEOUT);
  if (process.env.HCUBE_CONSOLE_FILES) {
    // `serve` has no TLS.
    await context.route(/^https:.*\/console\/[\w-]+\.(js|css)$/, (route) =>
      route.fulfill({ path: fileURLToPath(new URL(`../../node/console/${route.request().url().split("/").at(-1)}`, import.meta.url)) }));
  }
  const page = await context.newPage();
  /** @type {string[]} */
  const errors = [];
  page.on("pageerror", (error) => errors.push(String(error.stack)));
  page.on("console", (message) => {
    // The browser reports failed requests, which the tests cause.
    if (message.type() === "error" && !message.text().startsWith("Failed to load resource")) errors.push(message.text());
  });
  page.on("dialog", (dialog) => errors.push(`dialog: ${dialog.message()}`));
  return { page, errors };
}
