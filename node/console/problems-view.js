// Problems, each with its reason, a command to copy and its runbook.

import { request } from "./api.js";
import { cluster, health } from "./data.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { capitalized, touchedName } from "./health.js";
import { markdown, section } from "./markdown.js";
import { command, empty, loading, notices } from "./parts.js";
import { gaps, problems } from "./problems.js";
import { redraw } from "./redraw.js";
import { address } from "./router.js";

const BASE = "#/problems/";
/** Problems that are shown, and topics of each. */
const SHOWN_MAX = 100;

/** The text of docs/runbooks.md, which each peer serves. */
let runbooks = "";
let opened = "";

async function load() {
  if (runbooks) return;
  try {
    runbooks = await (await request("runbooks.md")).text();
  } catch {
    runbooks = "";
  }
  redraw();
}

/** @param {import("./health.js").Problem} problem */
function drawProblem({ level, title, reason, runbook, commands, link, topics }) {
  return h("li", { key: `${title} ${link}`, class: `card problem ${level}` },
    h("h2", {}, h("span", { class: "light", "aria-hidden": "true" }), title),
    h("p", {}, reason),
    topics && h("p", { class: "touched" }, "This touches ",
      topics.slice(0, SHOWN_MAX).map((topic, index) => [index > 0 && ", ", h("a", { href: address(["topics", topic, "details"]) }, touchedName(topic))]),
      topics.length > SHOWN_MAX && [" and ", h("a", { href: "#/topics" }, `${count(topics.length - SHOWN_MAX)} more`)], "."),
    commands.map(command),
    h("p", { class: "links" },
      h("a", { href: BASE + runbook }, "What to do, step by step"),
      link && h("a", { href: link }, "Show details")));
}

function drawRunbook() {
  const found = section(runbooks, opened);
  if (!found) return empty(runbooks ? "There is no such runbook" : "Reading ...", h("a", { href: "#/problems" }, "Show all problems"));
  return h("article", { class: "runbook card" },
    h("p", {}, h("a", { href: "#/problems" }, "Problems")),
    h("h1", {}, found.title.replace(/^H(yper)?cube(?=[A-Z])/, "").replace(/([a-z])([A-Z])/g, "$1 $2")),
    markdown(found.lines, BASE),
    h("p", { class: "hint" }, "In the commands, demo is the Hypercube, orders a topic and billing a consumer group."));
}

export default {
  title: () => "Problems",
  /** @param {import("./router.js").Route} route */
  open({ parts }) {
    opened = parts[1] ?? "";
    if (opened) load();
  },
  draw() {
    if (opened) return drawRunbook();
    if (!cluster.value) return loading(cluster, "Asking the peer ...");
    const found = problems();
    const missing = gaps();
    const advice = (health.current?.findings ?? []).filter(({ level }) => level === "advice").slice(0, SHOWN_MAX);
    const none = cluster.isStale ? "The state is unknown" : missing.length > 0 ? "No problem known" : "No problems found";
    return h("div", { class: "problems" },
      h("h1", {}, found.length === 0 ? none : found.length === 1 ? "One problem" : `${count(found.length)} problems`),
      h("ul", {}, found.slice(0, SHOWN_MAX).map(drawProblem)),
      found.length > SHOWN_MAX && h("p", { class: "hint" }, `The first ${count(SHOWN_MAX)} are shown. `, h("a", { href: "#/groups?sort=-lag" }, "List all groups")),
      notices([...missing, ...advice.map(({ detail, effect }) => `${capitalized(detail)}. ${effect}`)]),
      h("div", { class: "more" },
        h("p", {}, "This page checks peers, links, disks, clocks, slots, transactions and consumer groups. This command also compares versions, and finds peers that run but are cut off:"),
        command("hcube doctor")));
  },
};
