// Static tokens, Kafka's users and their ACLs.

import { rightLines } from "./access.js";
import { get } from "./api.js";
import { accessStatus } from "./data.js";
import { h } from "./dom.js";
import { fullTime } from "./format.js";
import { command, loading, staleNotice } from "./parts.js";
import { Poll } from "./poll.js";
import { listFilter, listFilterField, table } from "./table.js";

/** @type {Poll<Record<string, import("./types.d.ts").User>>} */
const users = new Poll(async () => ((await get("/v1/access/status")).inspects ? (await get("/v1/access/users")).users : {}), 5);

/** A table of texts, with the rows that contain the filter. @param {string} label @param {string[]} titles @param {string[][]} all */
function section(label, titles, all) {
  const filter = listFilter();
  const rows = all.map((cells, index) => ({ cells, index })).filter(({ cells }) => cells.some((cell) => cell.toLowerCase().includes(filter)));
  /** @type {import("./table.js").Column<(typeof rows)[number]>[]} */
  const columns = titles.map((title, at) => ({ title, value: ({ cells }) => cells[at], cell: ({ cells }) => h("bdi", {}, cells[at]) }));
  return h("section", { key: label },
    h("h2", {}, label),
    rows.length > 0 ? table({ label, rows, columns, key: ({ index }) => String(index), prefix: label.toLowerCase() }) : h("p", { class: "hint" }, "None."));
}

/** With its date, so that the texts sort by time. @param {number} ms */
function time(ms) {
  return fullTime(ms).replace(/\.\d+$/, "");
}

function usersAndAcls() {
  if (!users.value) return loading(users, "Reading the users ...");
  const all = Object.entries(users.value);
  return [
    staleNotice(users),
    section("Users", ["User", "Login"], all.map(([user, { blocked, mechanisms }]) => [user, blocked ? "blocked" : mechanisms.join(", ") || "no password"])),
    section("ACLs", ["User", "Operation", "Resource"], all.flatMap(([user, { acls }]) =>
      acls.map(({ permission, operation, resource, name, prefixed }) => [user, `${permission} ${operation}`, `${resource} ${name}${prefixed ? " (prefix)" : ""}`]))),
    h("p", { class: "hint" }, "This command names the rule that decides:"),
    command("hcube auth can-i read TOPIC --as User:NAME"),
  ];
}

export default {
  title: () => "Access",
  open() {},
  polls: [users],
  draw() {
    const status = accessStatus.value;
    if (!status) return loading(accessStatus, "Asking the peer ...");
    return h("div", { class: "list access" },
      h("div", { class: "heading" }, h("h1", {}, "Access"), listFilterField("Filter tokens, users and ACLs")),
      h("p", { class: "hint" }, `You are ${status.identity}.`, !status.inspects && " Only administrators see all tokens, users and ACLs."),
      section("Tokens", ["Token", "Rights", "Expires", "Last used"], status.secrets.map(({ token, previous, expires_at_ms: end, last_used_ms: used }) =>
        [previous ? `${token} (previous)` : token, rightLines(status.token_rights?.[token] ?? {}).join("\n") || "none",
          end ? time(end) + (end < Date.now() ? " (expired)" : "") : "never", used ? `${time(used)}, or up to an hour later` : "–"])),
      status.inspects && usersAndAcls());
  },
};
