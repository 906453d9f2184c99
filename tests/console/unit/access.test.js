// The rights of tokens, and the owners of groups in problems.

import assert from "node:assert/strict";
import { test } from "node:test";

import { covers, rightLines } from "../../../node/console/access.js";
import { groupProblems, transactionProblems } from "../../../node/console/health.js";

test("rights with the same topics share a line", () => {
  assert.deepEqual(rightLines({ publish: ["b", "a.*"], subscribe: ["a.*", "b"], create: [], observe: ["*"] }), ["publish, subscribe: a.*, b", "observe: *"]);
});

test("a pattern is a name or a prefix", () => {
  assert.deepEqual(["shop.a", "shop", "jobs", "jobs2", undefined].map((topic) => covers(["shop.*", "jobs"], topic)), [true, false, true, false, true]);
  assert.equal(covers([]), false);
});

test("problems name owners as the command does", () => {
  const status = { observes: true, scope: "TOKEN1.x" };
  for (const [group, shown, words] of [["TOKEN2.k1..g", "g (token:k1)", "g --owner 'token:k1'"], ["shop..g", "g (shop)", "g --owner shop"], ["..g", "g (shared)", "g --owner -"], ["g", "g", "g"]]) {
    const [{ title, commands }] = groupProblems([/** @type {any} */ ({ topic: "t", group, lag: 0, dead: 1 })], undefined, status);
    assert.ok(title.includes(` ${shown} of t`), title);
    assert.equal(commands[0], `hcube group dead t ${words}`);
  }
  const [{ title }] = transactionProblems([/** @type {any} */ ({ id: "TOKEN2.k1..pay", age_ms: 3_600_000, topics: [] })], () => 0, status);
  assert.ok(title.includes("pay (token:k1)"), title);
});
