// What the console concludes from the data of the API.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { clusterProblems, groupProblems, leadership, summary, topicProblems } from "../../../node/console/health.js";
import { takeNext } from "../../../node/console/history.js";
import { StuckPartitions, addSample, catchUp } from "../../../node/console/lag.js";
import { section } from "../../../node/console/markdown.js";
import { EventParser } from "../../../node/console/sse.js";
import { sortRows } from "../../../node/console/table.js";
import { figuresOf, totals } from "../../../node/console/topic-figures.js";

/** A hypercube of two peers, with changes. @param {object} [changes] */
function cluster(changes) {
  const member = { node_id: 1, state: "up", client_address: "127.0.0.1:8000", zone: "" };
  const slot = { state: "settled", arriving: [], leaving: [], readers: [] };
  return /** @type {any} */ ({
    reported_by: "0", peers: 2, dimension: 1, replication: 1,
    members: [{ ...member, label: "0", vertex: 0 }, { ...member, label: "1", vertex: 1 }],
    slots: [{ ...slot, slot: 0, leader: "0", replicas: ["0"] }, { ...slot, slot: 1, leader: null, replicas: ["1"] }],
    rebalance: { paused: false, moving: 0, waiting: 0, under_replicated: 0 },
    ...changes,
  });
}

/** @param {string} cause @param {any} level */
const finding = (cause, level) => ({ cause, level, peers: ["1"], detail: "found", effect: "", next_step: "look", runbook: "health" });

/** @param {any} state @param {...any} findings */
const level = (state, ...findings) => summary(state, clusterProblems(state, findings)).level;

test("a leader is only missing if the peer would know it", () => {
  const state = cluster();
  assert.deepEqual(state.slots.map((/** @type {any} */ slot) => leadership(state, slot)), ["led", "unknown"]);
  assert.equal(level(state), "unknown");
  state.slots[1].leader = "1";
  assert.equal(level(state), "good");
  state.slots[0].leader = null;
  assert.equal(leadership(state, state.slots[0]), "leaderless");
});

test("what is not known is never called well", () => {
  const state = cluster();
  state.members[1].state = "unknown";
  assert.equal(level(state), "unknown");
});

test("the findings of the peers decide", () => {
  const state = cluster();
  state.slots[1].leader = "1";
  assert.deepEqual(["advice", "warning", "critical"].map((one) => level(state, finding("new", one))), ["good", "warning", "bad"]);
  const [peer, slots] = clusterProblems(state, [finding("peer-down", "warning"), finding("no-leader", "warning")], ["t"]);
  assert.deepEqual([peer.commands, peer.topics, slots.topics], [["hcube local start 1"], undefined, ["t"]]);
});

test("moves are no problem", () => {
  assert.equal(level(cluster({ rebalance: { paused: false, moving: 1, waiting: 2, under_replicated: 1 } })), "busy");
});

test("every problem has a runbook", () => {
  const runbooks = readFileSync(new URL("../../../docs/runbooks.md", import.meta.url), "utf8");
  const group = /** @type {any} */ ({ topic: "t", group: "g", lag: 5, lag_seconds: 7200, in_flight: 0, retrying: 1, dead: 2, expired: 3 });
  const problems = [...groupProblems([group]), ...topicProblems(["t"], [])];
  assert.equal(problems.length, 4);
  for (const { runbook, commands } of problems) {
    assert.ok(section(runbooks, runbook), runbook);
    assert.ok(commands.length > 0);
  }
});

test("problems of groups and missing data are not called well", () => {
  const state = cluster();
  state.slots[1].leader = "1";
  assert.equal(summary(state, groupProblems([/** @type {any} */ ({ topic: "t", group: "g", lag: 0, dead: 1 })])).level, "warning");
  assert.equal(summary(state, [], ["The groups cannot be read."]).level, "unknown");
});

test("a partition without a leader makes counts and rates unknown", () => {
  const range = (/** @type {number | null} */ end) => ({ start_offset: end && 1, high_watermark: end });
  const first = figuresOf([range(5), range(5)], undefined, 0);
  const down = figuresOf([range(5), range(null)], first, 1000);
  assert.deepEqual([first.stored, down.stored, down.down, down.rates], [8, null, [1], []]);
  assert.deepEqual(figuresOf([range(5), range(5)], down, 2000).rates, [], "the return of a partition is no publish");
  assert.deepEqual(figuresOf([range(9), range(5)], first, 2000).rates, [2]);
  assert.equal(totals(/** @type {any} */ ([first, down])).isKnown, false);
});

test("rows are sorted naturally, and unknown ones last", () => {
  assert.deepEqual(sortRows(["t10", null, "t2"], (row) => row, false), ["t2", "t10", null]);
  assert.deepEqual(sortRows([2, null, 10], (row) => row, true), [10, 2, null]);
});

test("the time to catch up follows from the lag", () => {
  /** @param {number[][]} points lag and end of the topic @param {object} [changes] */
  const text = (points, changes) => {
    const samples = points.reduce((all, [lag, end], index) => addSample(all, /** @type {any} */ ({ lag, partitions: [{ high_watermark: end }] }), index * 2000), /** @type {any} */ ([]));
    return catchUp(samples, /** @type {any} */ ({ lag: points.at(-1)?.[0], in_flight: 0, retrying: 0, order: "partition", ...changes })).text;
  };
  assert.equal(text([[300, 500], [200, 500], [100, 500]]), "catches up in 2 s");
  assert.equal(text([[80, 500], [100, 550]]), "falls behind by 10/s");
  assert.equal(text([[80, 500], [100, 550]], { lag_seconds: 1 }), "keeps up");
  assert.equal(text([[100, 500], [100, 550]]), "keeps its distance");
  assert.equal(text([[100, 500], [100, 500]]), "no active consumer");
  assert.equal(text([[0, 500], [450, 500], [450, 500]]), "no active consumer", "a rewind is no trend");
  assert.equal(text([[100, 500], [100, 500]], { retrying: 1 }), "blocked by a failed message");
  assert.equal(text([[5, 500], [0, 500]]), "up to date");
  assert.equal(text([[0, 500]], { without_commit: 3 }), "partitions without a commit");
  assert.equal(text([[100, 500]]), "measuring");
});

test("a Kafka consumer hangs if its position stays, also before its first commit", () => {
  const stuck = new StuckPartitions();
  const group = (/** @type {number} */ position) => /** @type {any} */ ({ partitions: [
    { partition: 0, consumer: "a", high_watermark: 9, without_commit: 7 },
    { partition: 1, consumer: "a", high_watermark: 9, position, lag: 9 - position },
    { partition: 2, high_watermark: 9, position: 1, lag: 8 },
  ] });
  assert.deepEqual(stuck.update(group(1), 0), []);
  assert.deepEqual(stuck.update(group(2), 20_000), [{ partition: 0, offset: 2 }]);
});

test("history waits for the newest message of each partition", () => {
  const read = (/** @type {number[]} */ ...times) => times.map((time, offset) => /** @type {any} */ ({ partition: 0, offset, timestamp_ms: time }));
  const sources = [{ partition: 0, start: 0, end: 0, read: read(1, 5, 9) }, { partition: 1, start: 0, end: 7, read: read(4, 8) }];
  assert.deepEqual(takeNext(sources, 10).map((one) => one.timestamp_ms), [9, 8, 5, 4]);
  assert.deepEqual(takeNext(sources, 10), [], "partition 1 has older messages, which may be newer than 1");
  sources[1].end = 0;
  assert.deepEqual(takeNext(sources, 10).map((one) => one.timestamp_ms), [1]);
});

test("events arrive in pieces", () => {
  const parser = new EventParser();
  assert.deepEqual(parser.push('id: c1\n\n:\nid: c2\nevent: mess'), []);
  assert.deepEqual(parser.push('age\ndata: {"a":1}\n\nevent: problem\ndata: x\n\nda'), [{ event: "message", data: '{"a":1}' }, { event: "problem", data: "x" }]);
  assert.equal(parser.lastId, "c2");
  assert.deepEqual(parser.push("ta: y\n\n"), [{ event: "message", data: "y" }]);
});
