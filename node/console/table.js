// Tables that can be sorted and have pages. Order and page are part of the address.

import { compareNames } from "./compare.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { redraw } from "./redraw.js";
import { parse, setQuery } from "./router.js";

/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: T) => string | number | null} value what is sorted. `null` is unknown, and comes last
 * @property {(row: T) => import("./dom.js").Child} cell
 * @property {boolean} [isNumber] aligned to the right
 * @property {boolean} [isMinor] left out on a phone
 */

const PAGE_ROWS = 100;

/** The name of a column in an address. @param {{ title: string }} column */
function nameOf({ title }) {
  return title.toLowerCase().replaceAll(" ", "_");
}

/**
 * @template T
 * @param {T[]} rows
 * @param {Column<T>["value"]} value
 * @param {boolean} isDescending
 */
export function sortRows(rows, value, isDescending) {
  const sign = isDescending ? -1 : 1;
  return rows.map((row) => ({ row, by: value(row) })).sort(({ by: a }, { by: b }) => {
    if (a === null || b === null) return Number(a === null) - Number(b === null);
    if (a === b) return 0;
    return sign * (typeof a === "number" && typeof b === "number" ? a - b : compareNames(String(a), String(b)));
  }).map(({ row }) => row);
}

/**
 * The first column names the rows.
 * @template T
 * @param {object} options
 * @param {string} options.label
 * @param {Column<T>[]} options.columns
 * @param {T[]} options.rows
 * @param {(row: T) => string | number} options.key
 * @param {string} [options.prefix] of the names in the address, for views with several tables
 * @param {string} [options.order] the name of a column, with `-` before it for the largest first
 */
export function table({ label, columns, rows, key, prefix = "", order = nameOf(columns[0]) }) {
  const { query } = parse(location.hash);
  const chosen = query.get(`${prefix}sort`) ?? order;
  const isDescending = chosen.startsWith("-");
  const sortedBy = columns.find((column) => nameOf(column) === chosen.replace(/^-/, "")) ?? columns[0];
  const pages = Math.max(1, Math.ceil(rows.length / PAGE_ROWS));
  const page = Math.min(pages, Math.max(1, Math.floor(Number(query.get(`${prefix}page`))) || 1));
  const first = (page - 1) * PAGE_ROWS;
  const shown = sortRows(rows, sortedBy.value, isDescending).slice(first, first + PAGE_ROWS);
  /** @param {string} sort @param {number} number */
  const show = (sort, number) => {
    setQuery({ [`${prefix}sort`]: sort === order ? null : sort, [`${prefix}page`]: number > 1 ? number : null });
    redraw();
  };
  /** Numbers begin with the largest. @param {Column<T>} column */
  const firstOrder = (column) => `${column.isNumber ? "-" : ""}${nameOf(column)}`;
  /** @param {Column<T>} column */
  const classOf = (column) => `${column.isNumber ? "number" : ""} ${column.isMinor ? "minor" : ""}`;
  /** @param {Column<T>} column */
  const title = (column) => {
    const isSorted = column === sortedBy;
    const next = isSorted ? `${isDescending ? "" : "-"}${nameOf(column)}` : firstOrder(column);
    return h("th", { scope: "col", class: classOf(column), "aria-sort": isSorted && (isDescending ? "descending" : "ascending") },
      h("button", { type: "button", onclick: () => show(next, 1) }, column.title));
  };
  /** @param {string} text @param {string} name @param {number} number */
  const turn = (text, name, number) =>
    h("button", { type: "button", "aria-label": name, disabled: number === page || number < 1 || number > pages, onclick: () => show(chosen, number) }, text);
  return h("div", { class: "table" },
    h("table", { "aria-label": label },
      h("thead", {}, h("tr", {}, columns.map(title))),
      h("tbody", {}, shown.map((row) => h("tr", { key: key(row) }, columns.map((column, index) =>
        (index === 0 ? h("th", { scope: "row" }, column.cell(row)) : h("td", { class: classOf(column), "data-label": column.title }, column.cell(row)))))))),
    pages > 1 && h("div", { class: "pages" },
      h("span", {}, `${count(first + 1)} to ${count(first + shown.length)} of ${count(rows.length)}`),
      turn("«", "First page", 1), turn("‹", "Page before", page - 1), turn("›", "Next page", page + 1), turn("»", "Last page", pages)));
}

/** The text that filters the rows of a list, in lower case. */
export function listFilter() {
  return (parse(location.hash).query.get("filter") ?? "").trim().toLowerCase();
}

/** The field for `listFilter`. @param {string} label */
export function listFilterField(label) {
  const type = (/** @type {any} */ event) => {
    setQuery({ filter: event.target.value, page: null });
    redraw();
  };
  return h("input", { type: "search", "aria-label": label, placeholder: "Filter   /", value: parse(location.hash).query.get("filter") ?? "", spellcheck: "false", oninput: type });
}
