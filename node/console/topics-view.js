// The list of topics, with their messages and rates.

import { topics, userTopics } from "./data.js";
import { h } from "./dom.js";
import { count, counted, keptText, listed } from "./format.js";
import { allGroups, areKafkaGroupsKnown } from "./group-data.js";
import { command, empty, loading, notices, rateCell, staleNotice, unknown } from "./parts.js";
import { mayPerhaps } from "./rights.js";
import { address } from "./router.js";
import { listFilter, listFilterField, table } from "./table.js";
import { createTopic } from "./topic-dialogs.js";
import { INTERNAL_TOPIC } from "./topic-figures.js";

/** @typedef {import("./topic-figures.js").TopicRow} TopicRow */

/** @returns {import("./table.js").Column<TopicRow>[]} */
function columns() {
  /** @type {Map<string, number>} */
  const ofKafka = new Map();
  for (const { kind, topic } of allGroups()) if (kind === "kafka") ofKafka.set(topic, (ofKafka.get(topic) ?? 0) + 1);
  /** @param {TopicRow} topic */
  const groupsOf = ({ name, groups }) => groups + (ofKafka.get(name) ?? 0);
  /** @param {TopicRow} topic */
  const groupsCell = (topic) => {
    if (groupsOf(topic) === 0) return areKafkaGroupsKnown(topic.name) ? "0" : unknown();
    return h("a", { href: address(["groups", topic.name]) }, count(groupsOf(topic)), !areKafkaGroupsKnown(topic.name) && " or more");
  };
  /** @param {TopicRow} topic */
  const partitionsCell = ({ name, partitions, down }) =>
    h("a", { href: address(["topics", name, "details"]), class: down.length > 0 && "bad" }, down.length > 0 ? `${count(down.length)} of ${count(partitions)} down` : count(partitions));
  return [
    { title: "Topic", value: ({ name }) => name, cell: ({ name }) => h("a", { href: address(["topics", name]) }, name) },
    { title: "Messages", isNumber: true, value: ({ stored }) => stored, cell: ({ stored }) => (stored === null ? unknown() : count(stored)) },
    { title: "Published", isNumber: true, value: ({ rates }) => rates.at(-1) ?? null, cell: ({ rates, stored }) => rateCell(rates, stored !== null) },
    { title: "Partitions", isNumber: true, value: ({ partitions }) => partitions, cell: partitionsCell },
    { title: "Groups", isNumber: true, isMinor: true, value: groupsOf, cell: groupsCell },
    { title: "Kept", isMinor: true, value: ({ retention }) => retention.age_ms ?? Infinity, cell: keptText },
  ];
}

export default {
  title: () => "Topics",
  open() {},
  draw() {
    if (!topics.value) return loading(topics, "Reading the topics ...");
    const all = userTopics();
    const create = mayPerhaps("create") && h("button", { type: "button", class: "primary", onclick: createTopic }, "Create a topic");
    if (all.length === 0 && !create) return [staleNotice(topics), empty("There are no topics that you may use")];
    if (all.length === 0) return [staleNotice(topics), empty("There are no topics yet", h("p", {}, create), h("p", {}, "Or in a terminal:"), command("hcube topic create orders --partitions 4"))];
    const filter = listFilter();
    const found = all.filter(({ name }) => name.toLowerCase().includes(filter));
    const down = all.filter((topic) => topic.down.length > 0).map(({ name }) => name);
    return h("div", { class: "list" },
      h("div", { class: "heading" }, h("h1", {}, "Topics ", h("small", {}, count(all.length))), listFilterField("Filter topics"), create),
      staleNotice(topics),
      notices(down.length > 0 ? [`Partitions of ${counted(down.length, "topic")} have no leader, so their messages cannot be counted: ${listed(down)}.`] : []),
      table({ label: "Topics", columns: columns(), rows: found, key: ({ name }) => name }),
      found.length === 0 && h("p", { class: "hint" }, `No topic contains “${filter}”.`),
      topics.value.has(INTERNAL_TOPIC) && h("p", { class: "hint" },
        "hcube keeps the positions of Kafka's groups in an ", h("a", { href: address(["topics", INTERNAL_TOPIC, "details"]) }, "internal topic"), "."));
  },
};
