// Counting and reading partitions whose offsets jump.

import assert from "node:assert/strict";
import { test } from "node:test";

import { History } from "../../../node/console/history.js";
import { mayHaveHoles, messagesIn, storedRange, wasCompacted } from "../../../node/console/holes.js";
import { addSample, nextOffset } from "../../../node/console/lag.js";
import { figuresOf } from "../../../node/console/topic-figures.js";

/** @param {number} first @param {number} length @param {number} [step] */
const run = (first, length, step = 1) => Array.from({ length }, (_, index) => first + index * step);

/** Serves one partition with messages at these offsets, and counts what is requested. @param {number[]} offsets @param {number} [start] */
function serve(offsets, start = 0) {
  const served = { requests: 0, messages: 0 };
  Object.assign(globalThis, {
    sessionStorage: { getItem: () => null },
    fetch: async (/** @type {string} */ path) => {
      const query = new URLSearchParams(path.split("?")[1]);
      const from = Number(query.get("from"));
      if (from < start) return Response.json({ code: "offset-out-of-range", start_offset: start }, { status: 416 });
      const found = offsets.filter((offset) => offset >= from).slice(0, Number(query.get("limit")));
      served.requests += 1;
      served.messages += found.length;
      return Response.json({ messages: found.map((offset) => ({ partition: 0, offset, timestamp_ms: offset })) });
    },
  });
  return served;
}

test("a history returns each message once, wherever the holes are", async () => {
  const layouts = [run(0, 1000), [1e12], run(7, 900, 1013), [...run(0, 3000), 1e9], [3, ...run(5e6, 2000), ...run(6e6, 50, 999), ...run(1e10, 700)]];
  for (const offsets of layouts) {
    for (const start of [0, offsets[offsets.length >> 1]]) {
      for (const isForward of [false, true]) {
        const served = serve(offsets, start);
        const history = new History("t", [{ partition: 0, start: 0, end: offsets[offsets.length - 1] + 1 }], isForward);
        const read = [];
        while (!history.isComplete) read.push(...(await history.next(200)).map(({ offset }) => offset));
        assert.deepEqual(isForward ? read : read.reverse(), offsets.filter((offset) => offset >= start));
        assert.equal(history.total, read.length);
        assert.ok(served.requests < 150, `${served.requests} requests`);
      }
    }
  }
});

test("a page before a large hole does not read all older messages", async () => {
  const served = serve([...run(0, 200_000), 1e9]);
  const page = await new History("t", [{ partition: 0, start: 0, end: 1e9 + 1 }]).next(200);
  assert.equal(page[1].offset, 199_999);
  assert.ok(served.messages < 10_000, `${served.messages} messages`);
});

test("messages are counted exactly for a partition, and estimated for a part", () => {
  const offsets = { start_offset: 100, high_watermark: 1200 };
  /** @param {any[]} partitions @returns {import("../../../node/console/types.d.ts").Compaction} */
  const on = (...partitions) => ({ mode: "on", partitions });
  for (const compacted of [0, 500, 1100, 1200]) assert.equal(figuresOf([offsets], undefined, 0, on({ messages: 107, compacted })).stored, 107);
  const range = /** @type {any} */ (storedRange(0, offsets, on({ messages: 110, compacted: 1100 })));
  assert.deepEqual([600, 1150].map((start) => messagesIn({ ...range, start })), [105, 50]);
  assert.equal(figuresOf([offsets], undefined, 0, on(null)).stored, null);
  assert.equal(figuresOf([offsets], undefined, 0, { mode: "requested" }).stored, 1100);
});

test("transactions leave holes everywhere, without a compaction", () => {
  for (const mode of /** @type {const} */ (["never", "requested"])) {
    const compaction = { mode, partitions: [{ messages: 50, compacted: 0, horizon: 0 }] };
    assert.deepEqual([mayHaveHoles({ compaction }), wasCompacted({ compaction })], [true, false]);
    const range = /** @type {any} */ (storedRange(0, { start_offset: 0, high_watermark: 100 }, compaction));
    assert.deepEqual([0, 60].map((start) => messagesIn({ ...range, start })), [50, 20]);
  }
  assert.equal(mayHaveHoles({ compaction: { mode: "requested" } }), false);
});

test("the lag of a group says nothing about its offsets, and a compaction is no progress", () => {
  const partition = { partition: 0, position: 3, lag: 5, high_watermark: 1000 };
  assert.deepEqual([nextOffset(partition, true), nextOffset(partition, false)], [3, 995]);
  const group = (/** @type {number} */ lag, position = 3) => ({ lag, in_flight: 0, retrying: 0, partitions: [{ ...partition, position }] });
  const first = addSample([], group(997), 0);
  assert.deepEqual([addSample(first, group(5), 2000).length, addSample(first, group(5, 995), 2000).length], [1, 2]);
});
