// The questions before a topic is created, changed, purged or deleted.

import { get, send, topicPath } from "./api.js";
import { topics } from "./data.js";
import { ask } from "./dialogs.js";
import { h } from "./dom.js";
import { choice, chosenTime, field, partitionOptions, timeField } from "./form.js";
import { count, counted } from "./format.js";
import { hiddenMessages } from "./holes.js";
import { may } from "./rights.js";
import { address } from "./router.js";
import { figuresOf } from "./topic-figures.js";
import { PARTITIONERS, consequences, creation, patch, settingsForm } from "./topic-settings.js";

/** @typedef {import("./types.d.ts").Topic} Topic */

const NAME = /^(?!\.\.?$)[\w.-]{1,255}$/;

/** @param {import("./topic-settings.js").SettingsForm} form */
function settingsFields(form) {
  return [
    h("div", { class: "fields" },
      field(form, "partitions", "Partitions", { inputmode: "numeric" }),
      field(form, "messageSize", "Largest message", { placeholder: "1 MiB" }),
      field(form, "age", "Keep for", { placeholder: "forever", hint: "such as 7d" }),
      field(form, "size", "Keep up to", { placeholder: "any size", hint: "a partition: 10GB" })),
    h("div", { class: "fields" },
      choice(form, "compaction", "Compaction", [["off", "off"], ["on", "keep the latest of each key"]]),
      choice(form, "partitioner", "Partitioner", PARTITIONERS)),
    field(form, "others", "Settings of Kafka", { rows: 2, hint: "one a line: delete.retention.ms=3600000" }),
  ];
}

export function createTopic() {
  const form = { name: "", ...settingsForm() };
  const objection = () => {
    const name = form.name.trim();
    if (name === "") return "";
    if (!NAME.test(name)) return "A name has up to 255 letters from A to Z, digits, dots, hyphens and underscores.";
    if (topics.value?.has(name)) return `${name} exists already.`;
    return may("create", name) === false ? `You may not create ${name}.` : "";
  };
  ask({
    title: "Create a topic",
    text: () => [field(form, "name", "Name"), h("p", { class: "hint warning" }, objection()), settingsFields(form)],
    action: "Create",
    isReady: () => form.name.trim() !== "" && objection() === "",
    run: async () => {
      const name = form.name.trim();
      await send("PUT", topicPath(name), creation(form));
      topics.refresh();
      location.hash = address(["topics", name, "details"]);
    },
  });
}

/** @param {Topic} topic @param {() => void} done */
export function changeTopic(topic, done) {
  const before = settingsForm(topic);
  const form = { ...before };
  const warnings = () => {
    try {
      return consequences(topic, patch(before, form));
    } catch {
      // The field is not complete yet. Its error appears when the form is sent.
      return [];
    }
  };
  ask({
    title: `Change ${topic.name}`,
    text: () => [settingsFields(form), warnings().map((text) => h("p", { class: "notice" }, text))],
    action: "Change",
    isReady: () => JSON.stringify(form) !== JSON.stringify(before),
    run: async () => {
      await changeSame(topic, "PATCH", "", patch(before, form));
      done();
    },
  });
}

/** @param {Topic} topic @param {() => void} done */
export function purgeTopic(topic, done) {
  const form = { which: "all", time: "", offset: "", partition: "", name: "" };
  const partition = () => (form.partition === "" ? undefined : Number(form.partition));
  const before = () => {
    if (form.which === "all") return "latest";
    if (form.which === "time") return chosenTime(form.time).toISOString();
    if (!/^\d+$/.test(form.offset.trim())) throw new Error(`“${form.offset}” is no offset`);
    return form.offset.trim();
  };
  ask({
    title: `Purge ${topic.name}?`,
    text: () => [
      h("p", {}, `The topic has ${storedText(topic)}. Purged messages are gone for good, also for groups that have not read them.`),
      h("div", { class: "fields" },
        choice(form, "which", "Delete", [["all", "all messages"], ["time", "those before a time"], ["offset", "those before an offset"]]),
        topic.partitions.length > 1 && choice(form, "partition", "In", [["", "all partitions"], ...partitionOptions(topic.partitions.length)])),
      form.which === "time" && timeField(form, "time"),
      form.which === "offset" && field(form, "offset", "Offset", { inputmode: "numeric" }),
      field(form, "name", "Type the name of the topic"),
    ],
    action: "Purge",
    isDangerous: true,
    isReady: () => form.name.trim() === topic.name,
    run: async () => {
      await changeSame(topic, "POST", "/purge", { before: before(), partition: partition() });
      done();
    },
  });
}

/** @param {Topic} topic */
export function deleteTopic(topic) {
  const form = { name: "" };
  ask({
    title: `Delete ${topic.name}?`,
    text: () => [h("p", {}, `The topic, ${storedText(topic)} and the positions of its groups are gone for good.`), field(form, "name", "Type the name of the topic")],
    action: "Delete",
    isDangerous: true,
    isReady: () => form.name.trim() === topic.name,
    run: async () => {
      await changeSame(topic, "DELETE", "");
      location.hash = "#/topics";
    },
  });
}

/** @param {Topic} topic */
function storedText({ partitions, compaction }) {
  const { stored } = figuresOf(partitions, undefined, 0, compaction);
  if (stored === null) return "an unknown number of messages";
  const open = hiddenMessages("open", compaction);
  return counted(stored, "message") + (open > 0 ? ` (and ${count(open)} in open transactions)` : "");
}

/**
 * Changes a topic, unless another one got its name while the question was open.
 * @param {Topic} topic
 * @param {string} method
 * @param {string} rest
 * @param {unknown} [body]
 */
async function changeSame({ name, id }, method, rest, body) {
  if ((await get(topicPath(name))).id !== id) throw new Error(`${name} was deleted and created again meanwhile; look at the new topic first`);
  await send(method, topicPath(name, rest), body);
  topics.refresh();
}
