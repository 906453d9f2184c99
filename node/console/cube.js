// Draws up to 64 peers: as a cube, or as a cube whose corners are cubes.

import { placeCaptions } from "./captions.js";
import { h } from "./dom.js";
import { counted } from "./format.js";
import { INNER_DIGITS, digitBetween, form, frame, labelOf, middle, place } from "./layout.js";

/** @typedef {import("./dom.js").Description} Description */
/** @typedef {import("./layout.js").Point} Point */
/**
 * @typedef {object} ScenePeer
 * @property {number} vertex
 * @property {string} state its class: `up`, `down`, `ghost`, ...
 * @property {string} caption
 * @property {number} load its share of the leaders, compared to the busiest peer
 * @property {string} [mark] `leader` or `replica` of the slot or partition that is shown
 */
/**
 * @typedef {object} Scene
 * @property {number} dimension
 * @property {ScenePeer[]} peers
 * @property {{ a: number, b: number, state: string }[]} edges
 * @property {{ from: number, to: number, slots: number }[]} flows replicas that are copied
 * @property {{ a: number, b: number, isLossy: boolean, title: string }[]} [broken] bad links between running peers
 * @property {number | null} selected
 * @property {string} title
 * @property {Description[]} [route] the way of a message, which is drawn over the edges
 */

/** Space around the peers. */
const MARGIN = 62;
/** Few peers do not become larger than this. */
const SCALE_MAX = 1.4;

/**
 * The length of an edge and the radius of a peer in units of the picture.
 * @param {number} dimension
 */
function sizes(dimension) {
  if (form(dimension) === "cubes") return { edge: 118, radius: 19 };
  return dimension === 4 ? { edge: 196, radius: 27 } : { edge: 270, radius: 31 };
}

/**
 * Returns a function from vertices to points of the picture.
 * @param {number} dimension
 */
export function projection(dimension) {
  const { edge, radius } = sizes(dimension);
  const { left, top, width, height } = frame(dimension);
  /** @param {Point} point */
  const scale = ({ x, y }) => ({ x: (x - left) * edge + MARGIN, y: (y - top) * edge + MARGIN });
  return {
    radius,
    width: width * edge + 2 * MARGIN,
    height: height * edge + 2 * MARGIN,
    /** @param {number} vertex */
    at: (vertex) => scale(place(vertex, dimension)),
    /** @param {number} vertex */
    middleOf: (vertex) => scale(middle(vertex, dimension)),
  };
}

/**
 * @param {Scene} scene
 * @returns {Description}
 */
export function cubePicture(scene) {
  const { dimension, peers } = scene;
  const view = projection(dimension);
  const isNested = form(dimension) === "cubes";
  const captions = isNested ? [] : captionsOf(scene);
  return h("svg", { class: `cube ${isNested ? "nested" : ""}`, viewBox: `0 0 ${view.width} ${view.height}`, role: "group", "aria-label": scene.title,
    style: { "max-width": `${Math.round(view.width * SCALE_MAX)}px` } },
    isNested && ribbons(scene, view),
    edges(scene, view),
    scene.flows.map((flow) => flowPath(flow, view)),
    (scene.broken ?? []).map((link) => brokenLink(link, view)),
    scene.route ?? [],
    peers.map((peer, index) => peerNode(peer, scene, view, captions[index])));
}

/** The last result of `captionsOf`, and the shape that it belongs to. @type {{ shape: string, captions: Point[] }} */
let placed = { shape: "", captions: [] };

/**
 * The places of the captions, relative to their peers.
 * @param {Pick<Scene, "dimension"> & { peers: { vertex: number }[], edges: { a: number, b: number }[] }} scene
 */
export function captionsOf({ dimension, peers, edges: all }) {
  const shape = `${dimension} ${peers.map(({ vertex }) => vertex)} ${all.length}`;
  if (shape !== placed.shape) {
    const view = projection(dimension);
    const points = peers.map(({ vertex }) => ({ ...view.at(vertex), isUpper: (vertex & 2) !== 0 }));
    placed = { shape, captions: placeCaptions(points, all.map(({ a, b }) => [view.at(a), view.at(b)]), view) };
  }
  return placed.captions;
}

/**
 * Edges between small cubes, as one ribbon for each pair.
 * @param {Scene} scene
 * @param {ReturnType<typeof projection>} view
 */
function ribbons({ dimension, peers }, view) {
  const corners = [...new Set(peers.map(({ vertex }) => vertex >> INNER_DIGITS))];
  const pairs = corners.flatMap((a) => corners.filter((b) => a < b && digitBetween(a, b) >= 0).map((b) => [a, b]));
  const lines = pairs.map(([a, b]) => {
    const [from, to] = [view.middleOf(a << INNER_DIGITS), view.middleOf(b << INNER_DIGITS)];
    return h("line", { key: `ribbon ${a} ${b}`, class: `ribbon d${digitBetween(a, b) + INNER_DIGITS}`, x1: from.x, y1: from.y, x2: to.x, y2: to.y });
  });
  const names = corners.map((corner) => {
    const first = view.at(corner << INNER_DIGITS);
    const digits = labelOf(corner, dimension - INNER_DIGITS);
    return h("text", { key: `corner ${corner}`, class: "corner", x: first.x - 24, y: first.y + 46 }, coloured(digits, INNER_DIGITS), h("tspan", { class: "rest" }, "···"));
  });
  return [lines, names];
}

/**
 * A label whose digits have the colours of their edges.
 * @param {string} label
 * @param {number} [lowest] the number of its last digit
 * @param {"tspan" | "span"} [tag] for use in SVG or HTML
 */
export function coloured(label, lowest = 0, tag = "tspan") {
  return [...label].map((digit, index) => h(tag, { class: `d${label.length - 1 - index + lowest}` }, digit));
}

/**
 * @param {Scene} scene
 * @param {ReturnType<typeof projection>} view
 */
function edges({ dimension, edges: all, selected }, view) {
  const isNested = form(dimension) === "cubes";
  const shown = all.filter(({ a, b }) => !isNested || digitBetween(a, b) < INNER_DIGITS);
  // The last digit leads to the back. Edges in front get a halo, which shows that they are in front.
  /** @param {{ a: number, b: number }} edge */
  const isInFront = ({ a, b }) => ((a | b) & 1) === 0;
  const ordered = [...shown.filter((edge) => !isInFront(edge)), ...shown.filter(isInFront)];
  return ordered.map(({ a, b, state }) => {
    const [from, to] = [view.at(a), view.at(b)];
    const isNear = selected === null || selected === a || selected === b;
    const line = { x1: from.x, y1: from.y, x2: to.x, y2: to.y };
    return h("g", { key: `edge ${a} ${b}` },
      isInFront({ a, b }) && h("line", { class: "halo", ...line }),
      h("line", { class: `edge d${digitBetween(a, b)} ${state} ${isNear ? "" : "faded"}`, ...line }));
  });
}

/**
 * An arc beside the straight line between two peers. Steps that are no edges of the cube are drawn so.
 * @param {Point} from
 * @param {Point} to
 * @param {number} [bend] how far the arc leaves the line, as a share of its length
 */
export function arc(from, to, bend = 0.16) {
  const [dx, dy] = [to.x - from.x, to.y - from.y];
  const [x, y] = [(from.x + to.x) / 2 + dy * bend, (from.y + to.y) / 2 - dx * bend];
  return `M${from.x.toFixed(1)} ${from.y.toFixed(1)}Q${x.toFixed(1)} ${y.toFixed(1)} ${to.x.toFixed(1)} ${to.y.toFixed(1)}`;
}

/**
 * @param {Scene["flows"][number]} flow
 * @param {ReturnType<typeof projection>} view
 */
function flowPath({ from, to, slots }, view) {
  return h("path", { key: `flow ${from} ${to}`, class: "flow", d: arc(view.at(from), view.at(to)), "stroke-width": Math.min(2 + slots / 2, 7) },
    h("title", {}, `Copying ${counted(slots, "replica")}`));
}

/**
 * Covers its edge. Peers with a common slot also have links that are no edges.
 * @param {NonNullable<Scene["broken"]>[number]} link
 * @param {ReturnType<typeof projection>} view
 */
function brokenLink({ a, b, isLossy, title }, view) {
  const [from, to] = [view.at(a), view.at(b)];
  const bend = digitBetween(a, b) >= 0 ? 0 : 0.1;
  const d = arc(from, to, bend);
  const [x, y] = [(from.x + to.x + (to.y - from.y) * bend) / 2, (from.y + to.y - (to.x - from.x) * bend) / 2];
  return h("g", { key: `broken ${a} ${b}`, class: `broken ${isLossy ? "lossy" : ""}`, role: "img", "aria-label": title },
    h("path", { class: "halo", d }),
    h("path", { class: "wire", d }),
    h("circle", { cx: x, cy: y, r: 12 }),
    h("path", { d: `M${x} ${y}${isLossy ? "m0 -6v6m0 5v1" : "m-4 -4l8 8m0 -8l-8 8"}` }),
    h("title", {}, title));
}

/**
 * @param {ScenePeer} peer
 * @param {Scene} scene
 * @param {ReturnType<typeof projection>} view
 * @param {Point | undefined} captionAt
 */
function peerNode({ vertex, state, caption, load, mark }, { dimension, selected }, view, captionAt) {
  const { x, y } = view.at(vertex);
  const label = labelOf(vertex, dimension);
  const isNested = form(dimension) === "cubes";
  const shown = isNested ? label.slice(-INNER_DIGITS) : label;
  const { radius } = view;
  return h("a", {
    key: `peer ${vertex}`,
    href: selected === vertex ? "#/" : `#/peers/${label}`,
    class: `peer ${state} ${mark ?? ""} ${selected === vertex ? "selected" : ""}`,
    style: { transform: `translate(${x}px, ${y}px)` },
  },
    h("circle", { class: "ground", r: radius }),
    h("circle", { class: "disc", r: radius, style: { "--load": String(load) } }),
    h("text", { class: "label", y: radius * 0.2 }, coloured(shown)),
    captionAt && h("text", { class: "caption", x: captionAt.x, y: captionAt.y + 5 }, caption),
    h("title", {}, `${label} ${caption || state}`));
}
