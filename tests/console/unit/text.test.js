// Formats, and the content of messages.

import assert from "node:assert/strict";
import { test } from "node:test";

import { decodeBase64, hexDump, keyText, layoutJson, preview, visible } from "../../../node/console/content.js";
import { bytes, counted, duration, listed, rate, shellWord, time } from "../../../node/console/format.js";
import { anchor, section } from "../../../node/console/markdown.js";
import { address, parse } from "../../../node/console/router.js";

/** @param {object} fields */
const message = (fields) => ({ partition: 0, offset: 0, timestamp_ms: 0, headers: {}, ...fields });

test("numbers and times are short", () => {
  assert.deepEqual([0, 59, 60, 3599, 7500, 90000].map(duration), ["0 s", "59 s", "1 min", "59 min", "2 h 5 min", "1 d 1 h"]);
  assert.deepEqual([0, 999, 26151, 5e9].map(bytes), ["0 B", "999 B", "26.2 kB", "5.0 GB"]);
  assert.deepEqual([0, 0.25, 1234].map(rate), ["0/s", "0.3/s", "1.2K/s"]);
  assert.deepEqual([counted(1, "peer"), counted(1200, "peer")], ["1 peer", "1,200 peers"]);
  const noon = new Date(2026, 11, 21, 12, 0, 5).getTime();
  assert.equal(time(noon, noon + 1000), "12:00:05");
  assert.equal(time(noon, noon + 86_400_000), "2026-12-21 12:00:05");
});

test("names are listed shortly, and are one word in a command", () => {
  assert.deepEqual([["a"], ["a", "b"], [..."abcdefgh"]].map(listed), ["a", "a and b", "a, b, c, d, e and 3 more"]);
  assert.deepEqual(["a.b-c", "x; rm 'y'\n"].map(shellWord), ["a.b-c", "'x; rm '\\''y'\\''?'"]);
});

test("invisible characters are shown", () => {
  assert.equal(visible("a\u0000b\u202ec\nd"), "a⟨00⟩b⟨202e⟩c↵d");
  assert.equal(visible("a\n\tb\r", true), "a\n\tb⟨0d⟩");
});

test("JSON keeps long numbers and repeated keys", () => {
  const text = '{"id":12345678901234567890,"a":[],"a":[1,{"b":null}],"c":"x: {y}, \\"z\\""}';
  const tokens = layoutJson(text);
  assert.ok(tokens);
  const laidOut = tokens.map((token) => token.text).join("");
  assert.equal(laidOut, `{
  "id": 12345678901234567890,
  "a": [],
  "a": [
    1,
    {
      "b": null
    }
  ],
  "c": "x: {y}, \\"z\\""
}`);
  assert.deepEqual(layoutJson("{broken"), null);
  assert.deepEqual(layoutJson("17"), null);
});

test("previews fit one line", () => {
  const line = (/** @type {any} */ fields) => preview(message(fields)).map(({ text }) => text).join("");
  assert.equal(line({ value: '{"mag":2,"place":"a\\nb","in":{"x":[1,2]}}' }), 'mag 2  place a\\nb  in { x [ 1  2 ] }');
  assert.equal(line({ value: "two\nlines" }), "two↵lines");
  assert.equal(line({ value_base64: "//4A" }), "ff fe 00");
  assert.equal(line({ value: "{}" }), "{}");
});

test("bytes are shown in hexadecimal digits", () => {
  assert.equal(hexDump(decodeBase64("SGkh/w==")), `000000  48 69 21 ff${" ".repeat(36)}  Hi!·`);
  assert.equal(keyText(message({ key_base64: "//4=" })), "0xfffe");
  assert.equal(keyText(message({})), null);
});

test("addresses round-trip", () => {
  const { parts, query } = parse(address(["topics", "a b/c", 0, 17], { filter: "x=1 & y", partition: null }));
  assert.deepEqual(parts, ["topics", "a b/c", "0", "17"]);
  assert.deepEqual([...query], [["filter", "x=1 & y"]]);
  assert.deepEqual(parse("#/%ff").parts, ["%ff"]);
});

test("runbooks are found by their anchors", () => {
  const text = "# Top\n## Lost disks\nfirst\n### Below\nsecond\n## Next\nthird";
  assert.deepEqual(section(text, "lost-disks"), { title: "Lost disks", lines: ["first", "### Below", "second"] });
  assert.equal(section(text, "none"), null);
  assert.equal(anchor("HypercubePeerDown"), "hypercubepeerdown");
});
