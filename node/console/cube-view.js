// The view of the hypercube: is it well, who leads, what moves, and what another number of peers would change.

import { coloured, cubePicture } from "./cube.js";
import { cluster, disks, health } from "./data.js";
import { h } from "./dom.js";
import { bytes, counted } from "./format.js";
import { capitalized, isLocal, leadership, summary } from "./health.js";
import { form, vertexOf } from "./layout.js";
import { matrixPicture } from "./matrix.js";
import { diskUse, overview } from "./overview.js";
import { command, empty, loading } from "./parts.js";
import { plan, planControl, planScene } from "./plan.js";
import { gaps, problems } from "./problems.js";
import { redraw } from "./redraw.js";

/** @typedef {import("./types.d.ts").Cluster} Cluster */
/** @typedef {import("./types.d.ts").Slot} Slot */
/** @typedef {import("./cube.js").Scene} Scene */

/** Slots that are drawn one by one. */
const SLOTS_SHOWN_MAX = 1024;
/** Pairs of peers between which replicas move. More would hide the cube. */
const FLOWS_SHOWN_MAX = 16;

/** The caption of a running peer with a finding. @type {Record<string, string>} */
const ILLNESSES = {
  "peer-silent": "silent", "peer-cut-off": "cut off", "packet-loss": "lossy", "disk-stalled": "disk hangs", "disk-slow": "slow disk", "disk-almost-full": "low space",
  "disk-full": "disk full", "damage": "damage", "log-lost": "damage", "clock-off": "clock off",
};

/** @type {number | null} */
let selected = null;
/** The slot under the pointer. @type {Slot | null} */
let pointed = null;

/** @param {Scene} scene */
export function picture(scene) {
  return form(scene.dimension) === "matrix" ? matrixPicture(scene) : cubePicture(scene);
}

/**
 * How many slots each peer leads, and whether there are others whose leader is not known.
 * @param {Cluster} state
 */
export function leaders(state) {
  /** @type {Map<string, { leads: number, holds: number, isKnown: boolean }>} */
  const all = new Map(state.members.map(({ label }) => [label, { leads: 0, holds: 0, isKnown: true }]));
  for (const slot of state.slots) {
    const isUnknown = leadership(state, slot) === "unknown";
    for (const label of slot.replicas) {
      const peer = all.get(label);
      if (!peer) continue;
      peer.holds += 1;
      if (slot.leader === label) peer.leads += 1;
      if (isUnknown) peer.isKnown = false;
    }
  }
  return all;
}

/**
 * @param {Cluster} state
 * @param {{ selected?: number | null, slot?: Slot | null }} [options]
 * @returns {Scene}
 */
export function clusterScene(state, { selected: chosen = null, slot = null } = {}) {
  const counts = leaders(state);
  const busiest = Math.max(1, ...[...counts.values()].map(({ leads }) => leads));
  const down = new Set(state.members.filter((member) => member.state === "down").map(({ vertex }) => vertex));
  /** @type {Map<string, { from: number, to: number, slots: number }>} */
  const flows = new Map();
  for (const { leader, arriving, leaving, replicas } of state.slots) {
    for (const target of arriving) {
      const source = [leader, ...leaving, ...replicas].find((label) => label && label !== target);
      if (!source) continue;
      const flow = flows.get(`${source} ${target}`) ?? { from: vertexOf(source), to: vertexOf(target), slots: 0 };
      flow.slots += 1;
      flows.set(`${source} ${target}`, flow);
    }
  }
  const found = health.current?.findings ?? [];
  const broken = found.filter(({ peers }) => peers.length === 2)
    .map(({ peers: [a, b], cause, detail }) => ({ a: vertexOf(a), b: vertexOf(b), isLossy: cause === "packet-loss", title: capitalized(detail) }));
  return {
    dimension: state.dimension,
    title: `${counted(state.members.length, "peer")} in ${counted(state.dimension, "dimension")}`,
    peers: state.members.map(({ vertex, label, state: condition }) => {
      const { leads = 0, isKnown = true } = counts.get(label) ?? {};
      const names = { up: `leads ${leads}${isKnown ? "" : "+"}`, down: "down", unknown: "not known", joining: "joining", leaving: "leaving" };
      const mark = slot?.leader === label ? "leader" : slot?.replicas.includes(label) ? "replica" : undefined;
      const illness = found.map(({ peers, cause }) => peers.join() === label && ILLNESSES[cause]).find(Boolean);
      return { vertex, state: illness ? "ill" : condition, caption: illness || names[condition], load: condition === "down" ? 0 : leads / busiest, mark };
    }),
    edges: state.edges.map(([first, second]) => {
      const [a, b] = [vertexOf(first), vertexOf(second)];
      return { a, b, state: down.has(a) || down.has(b) ? "cut" : "" };
    }),
    broken,
    flows: [...flows.values()].sort((a, b) => b.slots - a.slots).slice(0, FLOWS_SHOWN_MAX),
    selected: chosen,
  };
}

/** @param {Cluster} state */
function slotQuilt(state) {
  if (state.slots.length > SLOTS_SHOWN_MAX) return null;
  const label = state.members.find(({ vertex }) => vertex === selected)?.label;
  const columns = state.slots.length > 256 ? 32 : 16;
  const rows = Math.ceil(state.slots.length / columns);
  const led = state.slots.filter((slot) => slot.leader).length;
  return h("section", { class: "slots" },
    h("h2", {}, "Slots"),
    h("svg", { viewBox: `0 0 ${columns * 10} ${rows * 10}`, role: "img", "aria-label": `${led} of ${state.slots.length} slots with a known leader`, onpointerleave: () => point(null) },
      state.slots.map((slot, index) => {
        const known = leadership(state, slot);
        const role = label && (slot.leader === label ? "own" : slot.replicas.includes(label) ? "copy" : "other");
        return h("rect", {
          x: (index % columns) * 10 + 1, y: Math.floor(index / columns) * 10 + 1, width: 8, height: 8, rx: 2,
          class: `${known} ${slot.state} ${role ?? ""}`,
          onpointerenter: () => point(slot),
        });
      })),
    h("p", { class: "hint" }, slotText(state, label)));
}

/** @param {Slot | null} slot */
function point(slot) {
  if (pointed === slot) return;
  pointed = slot;
  redraw();
}

/**
 * @param {Cluster} state
 * @param {string | undefined} label
 */
function slotText(state, label) {
  if (pointed) {
    const leader = pointed.leader ?? (leadership(state, pointed) === "unknown" ? "not known here" : "none");
    return `Slot ${pointed.slot}: leader ${leader}, replicas on ${pointed.replicas.join(", ")}`;
  }
  if (label) return [h("span", { class: "swatch own" }), `Peer ${label} leads. `, h("span", { class: "swatch copy" }), "It has a replica."];
  return "Topics share these replicated logs. Point at one to see its peers.";
}

/**
 * @param {Cluster} state
 * @param {number} vertex
 */
function peerPanel(state, vertex) {
  const member = state.members.find((one) => one.vertex === vertex);
  if (!member) return empty("This peer does not exist", h("a", { href: "#/" }, "Show all peers"));
  const { leads = 0, holds = 0, isKnown = true } = leaders(state).get(member.label) ?? {};
  const names = { up: "up", down: "down", unknown: `not known: peer ${state.reported_by} has no link to it`, joining: "joining: receives its first replicas", leaving: "leaving: its replicas move away" };
  const neighbours = state.edges.filter((edge) => edge.includes(member.label)).map(([a, b]) => (a === member.label ? b : a));
  const disk = member.state === "down" ? undefined : disks.current?.find(({ label }) => label === member.label);
  // Only the highest peer can leave, and the others must be enough for all replicas.
  const canLeave = member.state === "up" && vertex === state.members.length - 1 && state.members.length > state.replication;
  return h("section", { class: "panel" },
    h("h2", {}, "Peer ", h("span", { class: "digits" }, coloured(member.label, 0, "span"))),
    h("dl", {},
      h("dt", {}, "State"), h("dd", { class: member.state }, names[member.state]),
      (health.current?.findings ?? []).filter(({ peers, cause }) => peers.includes(member.label) && cause !== "peer-down")
        .map(({ detail }) => [h("dt", {}, "Finding"), h("dd", {}, capitalized(detail))]),
      h("dt", {}, "Leads"), h("dd", {}, `${counted(leads, "slot")}${isKnown ? "" : ", or more"}`),
      h("dt", {}, "Holds"), h("dd", {}, `replicas of ${counted(holds, "slot")}`),
      h("dt", {}, "Disk"), h("dd", {}, diskUse(disk)),
      disk && [h("dt", {}, "Messages"), h("dd", {}, bytes(disk.message_bytes))],
      h("dt", {}, "Neighbours"), h("dd", {}, neighbours.map((label, index) => [index > 0 && " ", h("a", { class: "mono", href: `#/peers/${label}` }, label)])),
      h("dt", {}, "Address"), h("dd", { class: "mono" }, member.client_address),
      member.zone !== "" && [h("dt", {}, "Zone"), h("dd", {}, member.zone)]),
    member.state === "down" && isLocal(member) && [h("p", { class: "hint" }, "This starts it again:"), command(`hcube local start ${member.label}`)],
    canLeave && [h("p", { class: "hint" }, "This moves its replicas to the other peers, so that it can be removed:"), command(`hcube cluster drain ${member.label}`)],
    h("a", { href: "#/peers" }, "List all peers"));
}

export default {
  title: () => "Hypercube",

  /** @param {import("./router.js").Route} route */
  open({ parts: [view, argument] }) {
    selected = view === "peers" && /^[01]{1,10}$/.test(argument ?? "") ? vertexOf(argument) : null;
    plan.choose(view === "plan" ? Number(argument) : null);
  },

  close() {
    pointed = null;
    plan.choose(null);
  },

  draw() {
    const state = cluster.value;
    if (!state) return loading(cluster, "Asking the peer ...");
    const silent = { level: "unknown", title: "The state is unknown", detail: `Peer ${state.reported_by}, which serves this page, no longer reports it.` };
    const { level, title, detail } = cluster.isStale ? silent : summary(state, problems(), gaps(), health.current?.moves_remaining_seconds);
    const scene = (plan.value && planScene(state, plan.value)) ?? clusterScene(state, { selected, slot: pointed });
    return h("div", { class: `cube-view ${selected === null ? "" : "with-peer"}` },
      h("header", { class: `state ${level}` },
        h("span", { class: "light", "aria-hidden": "true" }),
        h("div", { role: "status" }, h("h1", {}, title), h("p", {}, detail)),
        (level === "bad" || level === "warning") && h("a", { class: "button", href: "#/problems" }, "What to do")),
      overview(state),
      h("div", { class: "columns" },
        h("div", { class: "picture" }, picture(scene),
          form(scene.dimension) !== "matrix" && scene.peers.length > 1 && h("p", { class: "hint" }, "Neighbours differ in one digit, which has the colour of their edge.")),
        h("aside", {},
          selected !== null && peerPanel(state, selected),
          planControl(state),
          slotQuilt(state))));
  },
};
