// Publishes a message, and shows its way over the edges of the hypercube.

import { get, request, topicPath } from "./api.js";
import { clusterScene, picture } from "./cube-view.js";
import { cluster, topics, userTopics } from "./data.js";
import { h } from "./dom.js";
import { draftOf, emptyDraft, messageOf } from "./draft.js";
import { choice, field } from "./form.js";
import { drawJourney } from "./journey.js";
import { readMessage } from "./message.js";
import { empty } from "./parts.js";
import { redraw } from "./redraw.js";
import { may, mayPerhaps } from "./rights.js";
import { address } from "./router.js";

/** @typedef {import("./types.d.ts").Ack} Ack */

/** Topics that are suggested while a name is typed. */
const SUGGESTIONS_MAX = 50;

/** The topic to publish to. `null` until there is a first one. @type {{ topic: string | null }} */
const target = { topic: null };
let draft = emptyDraft();
let error = "";
let isBusy = false;
/** @type {(import("./journey.js").Journey & { topic: string, ack: Ack, acknowledged: string, ms: number }) | null} */
let journey = null;

/** Fills the form with a stored message. @param {string} topic @param {string} position `PARTITION:OFFSET` */
async function fill(topic, position) {
  const [partition, offset] = position.split(":").map(Number);
  const filled = emptyDraft();
  draft = filled;
  isBusy = true;
  try {
    Object.assign(filled, draftOf(await readMessage(topic, { partition, offset })));
  } catch (failed) {
    if (draft === filled) error = /** @type {Error} */ (failed).message;
  }
  isBusy = false;
  redraw();
}

/** @param {string} topic */
async function publish(topic) {
  [isBusy, error] = [true, ""];
  redraw();
  try {
    const body = messageOf(draft);
    const began = performance.now();
    const response = await request(topicPath(topic, "/messages"), { method: "POST", headers: { "content-type": "application/x-ndjson" }, body });
    const ms = performance.now() - began;
    const { acks: [ack] } = await response.json();
    const path = (response.headers.get("hcube-path") ?? "").split(">").filter(Boolean);
    // The message is stored, even if its replicas cannot be read.
    /** @type {{ replicas: string[] }} */
    const route = await get(`/v1/cluster/route/${encodeURIComponent(topic)}?partition=${ack.partition}`).catch(() => ({ replicas: [] }));
    const replicas = route.replicas.filter((label) => label !== path.at(-1));
    journey = { id: (journey?.id ?? 0) + 1, topic, path, replicas, ack, acknowledged: response.headers.get("hcube-ack") ?? "", ms };
  } catch (failed) {
    error = /** @type {Error} */ (failed).message;
  }
  isBusy = false;
  redraw();
}

/** @param {string} topic */
function form(topic) {
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    publish(topic);
  };
  const names = userTopics().map(({ name }) => name).filter((name) => name.includes(topic) && mayPerhaps("publish", name)).slice(0, SUGGESTIONS_MAX);
  // A text area turns carriage returns into line feeds. The draft keeps them until the value is edited.
  const shownValue = draft.value.replace(/\r\n?/g, "\n");
  return h("form", { class: "card publish", onsubmit: submit },
    field(target, "topic", "Topic", { list: "topics" }),
    h("datalist", { id: "topics" }, names.map((name) => h("option", { value: name }))),
    h("div", { class: "fields" },
      choice(draft, "keyForm", "Key as", [["text", "text"], ["base64", "bytes in base64"]]),
      choice(draft, "valueForm", "Value as", [["text", "text"], ["base64", "bytes in base64"], ["null", "null"]])),
    field(draft, "key", "Key", { hint: "messages with the same key stay in order", placeholder: draft.keepsEmptyKey ? "empty" : "none" }),
    draft.valueForm !== "null" && field(draft, "value", "Value", { rows: 6, value: shownValue, hint: shownValue !== draft.value && "an edit removes its carriage returns" }),
    field(draft, "headers", "Headers", { rows: 3, hint: "one a line; bytes as name: base64:AAE=", placeholder: "name: value" }),
    error !== "" && h("p", { class: "failure", role: "alert" }, error),
    topics.value?.has(topic) && may("publish", topic) === false ? h("p", { class: "failure" }, `You may not publish to ${topic}.`)
      : h("button", { key: "publish", class: "primary", disabled: isBusy || topic === "" }, "Publish"));
}

function result() {
  if (!journey) return h("p", { class: "hint" }, "Publish a message, and see its way to the leader and to the other replicas.");
  const { topic, path, ack: { partition, offset }, ms, acknowledged } = journey;
  const voters = /replicas=(\d+)/.exec(acknowledged)?.[1];
  return h("div", { class: "result", role: "status" },
    h("p", {}, "Stored as ", h("a", { href: address(["topics", topic, partition, offset]) }, `${partition}:${offset}`), ` in ${Math.max(1, Math.round(ms))} ms`,
      acknowledged.includes("fsync") && (voters === "1" ? ". The only replica has it on disk." : `. A majority of ${voters} replicas has it on disk.`)),
    h("p", { class: "way mono" }, path.join(" › "), h("small", {}, path.length === 1 ? " this peer is the leader" : " the last one is the leader")));
}

export default {
  title: () => `Publish to ${target.topic || "a topic"}`,
  /** @param {import("./router.js").Route} route */
  open({ parts, query }) {
    target.topic = parts[1] ?? null;
    [error, journey] = ["", null];
    const again = query.get("again");
    if (again && parts[1]) fill(parts[1], again);
  },
  close() {
    [draft, journey] = [emptyDraft(), null];
  },
  draw() {
    target.topic ??= userTopics().find(({ name }) => mayPerhaps("publish", name))?.name ?? null;
    if (target.topic === null && topics.value) return empty("There is no topic to publish to", mayPerhaps("create") && h("a", { href: "#/topics" }, "Create one"));
    const topic = target.topic?.trim() ?? "";
    const state = cluster.value;
    const scene = state && clusterScene(state);
    if (scene && journey) {
      scene.route = drawJourney(journey, scene.dimension);
      const [leader, replicas] = [journey.path.at(-1), journey.replicas];
      for (const [index, { label }] of state.members.entries()) {
        scene.peers[index].mark = label === leader ? "leader" : replicas.includes(label) ? "replica" : undefined;
        if (scene.peers[index].state === "up") scene.peers[index].caption = label === leader ? "leader" : replicas.includes(label) ? "replica" : "";
      }
    }
    return h("div", {},
      h("div", { class: "heading" }, h("h1", {}, h("a", { href: topic ? address(["topics", topic]) : "#/topics" }, topic || "Topics"), " / publish")),
      h("div", { class: "columns reversed" }, form(topic), h("div", { class: "picture" }, result(), scene && picture(scene))));
  },
};
