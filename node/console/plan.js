// What if there were more peers, or fewer? Shows the plan for it before anything moves.

import { get } from "./api.js";
import { h } from "./dom.js";
import { bytes, count, counted } from "./format.js";
import { isLocal } from "./health.js";
import { vertexOf } from "./layout.js";
import { command } from "./parts.js";
import { redraw } from "./redraw.js";

/** @typedef {import("./types.d.ts").Cluster} Cluster */
/** @typedef {import("./types.d.ts").Plan} Plan */

/** A plan costs the peer some work, so it is requested when the slider has rested for so long, and at most once a second. */
const REST_MS = 400;
const INTERVAL_MS = 1000;
const PEERS_MAX = 1024;

class PlanRequest {
  /** The chosen number of peers. @type {number | null} */
  peers = null;
  /** @type {Plan | null} */
  value = null;
  /** @type {Error | null} */
  error = null;
  #timer = 0;
  #last = -INTERVAL_MS;

  /** @param {number | null} peers */
  choose(peers) {
    const valid = peers !== null && Number.isInteger(peers) && peers >= 1 && peers <= PEERS_MAX ? peers : null;
    if (valid === this.peers) return;
    this.peers = valid;
    this.error = null;
    clearTimeout(this.#timer);
    if (valid === null) this.value = null;
    else this.#timer = setTimeout(() => this.#load(valid), Math.max(REST_MS, this.#last + INTERVAL_MS - performance.now()));
    redraw();
  }

  /** @param {number} peers */
  async #load(peers) {
    this.#last = performance.now();
    try {
      const value = await get(`/v1/cluster/plan?peers=${peers}`);
      if (this.peers === peers) this.value = value;
    } catch (error) {
      if (this.peers === peers) [this.error, this.value] = [/** @type {Error} */ (error), null];
    }
    redraw();
  }
}

export const plan = new PlanRequest();

/**
 * The hypercube as planned: new peers and edges, and those that would go.
 * @param {Cluster} state
 * @param {Plan} planned
 * @returns {import("./cube.js").Scene}
 */
export function planScene(state, planned) {
  const dimension = Math.max(planned.dimension, state.dimension);
  const arriving = new Map();
  for (const { add } of planned.moves) for (const label of add) arriving.set(vertexOf(label), (arriving.get(vertexOf(label)) ?? 0) + 1);
  const most = Math.max(1, ...arriving.values());
  const vertices = Array.from({ length: Math.max(planned.peers, state.peers) }, (_, vertex) => vertex);
  const removed = new Set(planned.edges_removed.map(([a, b]) => `${vertexOf(a)} ${vertexOf(b)}`));
  /** @param {[string, string]} edge @param {string} condition */
  const edge = ([a, b], condition) => ({ a: vertexOf(a), b: vertexOf(b), state: condition });
  const kept = state.edges.map((one) => edge(one, "")).filter(({ a, b }) => !removed.has(`${a} ${b}`));
  return {
    dimension,
    title: `Plan for ${counted(planned.peers, "peer")}`,
    peers: vertices.map((vertex) => {
      const receives = arriving.get(vertex) ?? 0;
      const condition = vertex >= planned.peers ? "gone" : vertex >= state.peers ? "ghost" : "up";
      return { vertex, state: condition, caption: condition === "gone" ? "leaves" : receives > 0 ? `+${count(receives)}` : "", load: receives / most };
    }),
    edges: [...kept, ...planned.edges_added.map((one) => edge(one, "new")), ...planned.edges_removed.map((one) => edge(one, "cut"))],
    flows: [],
    selected: null,
  };
}

/** @param {Cluster} state */
export function planControl(state) {
  const peers = plan.peers ?? state.peers;
  const top = Math.min(PEERS_MAX, Math.max(16, 2 ** (state.dimension + 1)));
  /** @param {Event} event */
  const slide = (event) => {
    const chosen = Number(/** @type {HTMLInputElement} */ (event.target).value);
    history.replaceState(null, "", chosen === state.peers ? "#/" : `#/plan/${chosen}`);
    plan.choose(chosen === state.peers ? null : chosen);
  };
  return h("section", { class: "plan" },
    h("h2", {}, h("label", { for: "plan" }, "What if there were ", h("output", { for: "plan" }, counted(peers, "peer")), "?")),
    h("input", { id: "plan", type: "range", min: 1, max: Math.max(top, peers), value: String(peers), oninput: slide }),
    plan.error && h("p", { class: "failure" }, plan.error.message),
    plan.peers === null ? h("p", { class: "hint" }, "Drag to see the plan. Nothing changes.") : planResult(state));
}

/** @param {Cluster} state */
function planResult(state) {
  const { peers, value } = plan;
  if (plan.error || peers === null) return null;
  if (!value || value.peers !== peers) return h("p", { class: "hint" }, "Planning ...");
  const difference = peers - state.peers;
  const local = `hcube local ${difference > 0 ? "add" : "remove"} --count ${Math.abs(difference)}`;
  return [
    h("dl", {},
      h("dt", {}, "Replicas that move"), h("dd", {}, count(value.moves.reduce((sum, { add }) => sum + add.length, 0))),
      h("dt", {}, "Data to copy"), h("dd", {}, value.moves.some((move) => move.bytes === null) && "at least ", bytes(value.bytes_total)),
      h("dt", {}, "New edges"), h("dd", {}, count(value.edges_added.length)),
      h("dt", {}, "Edges that go"), h("dd", {}, count(value.edges_removed.length))),
    command(state.members.every(isLocal) ? local : `hcube cluster plan --peers ${peers}`),
    h("a", { href: "#/" }, "Back to now"),
  ];
}
