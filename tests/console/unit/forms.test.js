// The forms for messages and topics change only what was edited.

import assert from "node:assert/strict";
import { test } from "node:test";

import { draftOf, messageOf } from "../../../node/console/draft.js";
import { formatHeaders, parseHeaders } from "../../../node/console/headers.js";
import { consequences, creation, patch, settingsForm } from "../../../node/console/topic-settings.js";
import { DURATIONS, SIZES, parseAmount, writeAmount } from "../../../node/console/units.js";

test("any header survives its line of text", () => {
  const texts = ["", "a", " a", "a ", "a:b", '"', '"a"', "a\nb", "\r", "\\", "base64:AA==", "__proto__", "\u2028", "a\u2028b", "\u00a0"];
  for (const name of texts) {
    const headers = /** @type {any} */ ([...texts, { base64: "//4=" }].map((value) => [name, value]));
    assert.deepEqual(parseHeaders(formatHeaders(headers)), headers);
  }
  assert.throws(() => parseHeaders("no colon"));
});

test("a stored message is published unchanged, without the time of its producer", () => {
  const stored = [
    { key: "", value: "a\r\nb", headers: JSON.parse('{"__proto__":"x","d":["1",{"base64":"/w=="}]}') },
    { key_base64: "//4=", value_base64: "gIE=", headers: {} },
    { value: "", headers: { a: "1", "hcube-null-value": "true" } },
    { value: "", headers: {} },
  ];
  for (const message of stored) {
    assert.deepEqual(JSON.parse(messageOf(draftOf(/** @type {any} */ ({ ...message, headers: { ...message.headers, "hcube-producer-time-ms": "7" } })))), message);
  }
  assert.equal(JSON.parse(messageOf(draftOf(/** @type {any} */ ({ key: "a\nb", value: "", headers: {} })))).key_base64, btoa("a\nb"));
});

test("amounts need a unit, and are written exactly", () => {
  assert.deepEqual(["7d", "1.5 h", "90m", "2 Days", "", "forever"].map((text) => parseAmount(text, DURATIONS)), [604_800_000, 5_400_000, 5_400_000, 172_800_000, null, null]);
  assert.deepEqual(["10GB", "1 mib"].map((text) => parseAmount(text, SIZES)), [1e10, 2 ** 20]);
  for (const text of ["7", "-1d", "0s", "d", "1 month"]) assert.throws(() => parseAmount(text, DURATIONS), text);
  for (const amount of [1, 1000, 1024, 1_048_588, 5e9]) assert.equal(parseAmount(writeAmount(amount, SIZES), SIZES), amount);
});

test("a change of a topic has only the edited settings", () => {
  const topic = /** @type {any} */ ({ partitions: [{}], retention: { age_ms: 86_400_000, bytes: 5000 }, settings: { a: "1", b: "2" } });
  const before = settingsForm(topic);
  const change = patch(before, { ...before, size: "", others: "b=2\nc=3" });
  assert.deepEqual(JSON.parse(JSON.stringify(change)), { retention: { bytes: null }, settings: { a: null, c: "3" } });
  assert.equal(consequences(topic, change).length, 0);
  assert.equal(consequences(topic, patch(before, { ...before, partitions: "2", age: "1h" })).length, 2);
  assert.deepEqual(JSON.parse(JSON.stringify(creation(settingsForm()))), { partitions: 1, retention: { age_ms: null, bytes: null } });
});

test("compaction keeps the retention of the form in effect, and is changed only on request", () => {
  const blank = settingsForm();
  assert.deepEqual(creation({ ...blank, compaction: "on" }).settings, { "cleanup.policy": "compact" });
  assert.deepEqual(creation({ ...blank, compaction: "on", size: "1GB" }).settings, { "cleanup.policy": "compact,delete" });
  /** @param {string} mode @param {object} edits */
  const change = (mode, edits) => {
    const topic = /** @type {any} */ ({ partitions: [{}, {}], retention: { age_ms: null, bytes: null }, compaction: { mode }, settings: { "cleanup.policy": "compact" } });
    const found = patch(settingsForm(topic), { ...settingsForm(topic), ...edits });
    return [found.settings?.["cleanup.policy"], consequences(topic, found).length];
  };
  assert.deepEqual(change("requested", { messageSize: "2MiB" }), [undefined, 0]);
  assert.deepEqual(change("requested", { compaction: "on" }), ["compact", 1]);
  assert.deepEqual(change("on", { others: "segment.ms=5" }), [undefined, 0]);
  assert.deepEqual(change("on", { age: "1h" }), [undefined, 1]);
  assert.deepEqual(change("on", { compaction: "off" }), [null, 1]);
  assert.deepEqual(change("on", { partitioner: "crc32" }), [undefined, 2]);
});
