// Draws more than 64 peers as a matrix: the last digits of a label are the column, the first ones the row.

import { h } from "./dom.js";
import { digitBetween, labelOf, matrixColumns } from "./layout.js";

/** @typedef {import("./cube.js").Scene} Scene */

/** Cells are too small for words. @type {Record<string, string>} */
const SIGNS = { ill: "!", unknown: "?", joining: "new", leaving: "out", gone: "−" };
const CELL = { width: 52, height: 34 };
const HEADER = { width: 62, height: 30 };

/** @param {Scene} scene */
export function matrixPicture({ dimension, peers, selected, title, broken = [] }) {
  const columns = matrixColumns(dimension);
  const columnDigits = Math.log2(columns);
  const rows = (1 << dimension) / columns;
  const scale = columns === 32 ? 0.72 : 1;
  const [width, height] = [CELL.width * scale, CELL.height];
  /** @param {number} column */
  const x = (column) => HEADER.width + column * width;
  /** @param {number} row */
  const y = (row) => HEADER.height + row * height;
  const size = `0 0 ${x(columns) + 4} ${y(rows) + 4}`;
  return h("svg", { class: "cube matrix", viewBox: size, role: "group", "aria-label": title },
    Array.from({ length: columns }, (_, column) =>
      h("text", { class: "head", x: x(column) + width / 2, y: HEADER.height - 10 }, labelOf(column, columnDigits))),
    Array.from({ length: rows }, (_, row) =>
      h("text", { class: "head row", x: HEADER.width - 10, y: y(row) + height / 2 + 4 }, labelOf(row, dimension - columnDigits))),
    peers.map(({ vertex, state, caption, load, mark }) => {
      const label = labelOf(vertex, dimension);
      const isNear = selected !== null && digitBetween(vertex, selected) >= 0;
      const hasBadLink = broken.some(({ a, b }) => a === vertex || b === vertex);
      const classes = `peer ${hasBadLink ? "ill" : state} ${mark ?? ""} ${selected === vertex ? "selected" : ""} ${isNear ? "near" : ""}`;
      const box = { x: x(vertex % columns) + 2, y: y(Math.floor(vertex / columns)) + 2, width: width - 4, height: height - 4, rx: 5 };
      return h("a", { key: vertex, href: selected === vertex ? "#/" : `#/peers/${label}`, class: classes },
        h("rect", { class: "disc", ...box, style: { "--load": String(load) } }),
        h("text", { class: "caption", x: box.x + box.width / 2, y: box.y + box.height / 2 + 4 }, SIGNS[state] ?? caption.replace("leads ", "")),
        h("title", {}, `${label} ${caption || state}`));
    }));
}
