// The parts of a message that a filter can name: its key, fields of JSON, headers, and `name=value` in text.

import { decodeBase64, hex } from "./content.js";
import { hasNullValue, ownHeaders } from "./headers.js";

/** @typedef {import("./types.d.ts").Message} Message */
/** @typedef {"key" | "field" | "header" | "value" | "position" | "text"} Origin */
/** @typedef {{ origin: Origin, text: string }} Found */

/** How deep `pathTo` looks. */
const DEPTH_MAX = 6;

const decoder = new TextDecoder();

/** A message whose parts are decoded when a term first needs them. */
export class Fields {
  /** @type {unknown} */
  #json;
  /** @type {string[] | undefined} */
  #texts;

  /** @param {Message} message */
  constructor(message) {
    this.message = message;
  }

  /** The value as JSON, or `null`. Long numbers are strings, so that they keep all digits. */
  get json() {
    if (this.#json !== undefined) return this.#json;
    const { value = "" } = this.message;
    try {
      this.#json = /^\s*[[{]/.test(value) ? JSON.parse(value) : null;
      if (this.#json && /[\d.]{16}/.test(value)) {
        this.#json = JSON.parse(value.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g, (token) => (token.startsWith('"') || token.length < 16 ? token : `"${token}"`)));
      }
    } catch {
      this.#json = null;
    }
    return this.#json;
  }

  /** All text of the message in lower case: value, key and headers. */
  get texts() {
    if (this.#texts) return this.#texts;
    const { key, key_base64: keyBytes, value, value_base64: valueBytes } = this.message;
    const texts = [value ?? readable(valueBytes), ...(keyBytes === undefined ? [key ?? ""] : spellings(keyBytes))];
    // JSON can write any character as an escape.
    if (value?.includes("\\") && this.json) texts.push(value.replace(/\\(?:u[\da-fA-F]{4}|["\\/bfnrt])/g, (escape) => JSON.parse(`"${escape}"`)));
    for (const [name, header] of ownHeaders(this.message)) texts.push(name, ...(typeof header === "string" ? [header] : spellings(header.base64)));
    this.#texts = texts.map((text) => text.toLowerCase());
    return this.#texts;
  }

  /**
   * The values that a name stands for. Lists and repeated headers have several.
   * @param {string} name
   * @returns {Found[]}
   */
  find(name) {
    const { key, key_base64: keyBytes, value, value_base64: valueBytes, partition, offset } = this.message;
    const lower = name.toLowerCase();
    /** @param {Origin} origin @param {string[]} texts */
    const found = (origin, texts) => texts.map((text) => ({ origin, text }));
    if (lower === "key" && keyBytes !== undefined) return found("key", spellings(keyBytes));
    if (lower === "key" && key !== undefined) return found("key", [key]);
    const own = [...found("field", this.#field(name.replace(/^\$?\./, ""))), ...found("header", this.#header(lower))];
    if (own.length > 0) return own;
    if (/^headers?\./.test(lower)) return found("header", this.#header(lower.replace(/^headers?\./, "")));
    if (lower.startsWith("value.")) return found("field", this.#field(name.slice("value.".length)));
    const pairs = this.json ? [] : found("text", pairsIn(value ?? "", lower));
    if (pairs.length > 0) return pairs;
    if (lower === "value") return found("value", valueBytes === undefined ? [hasNullValue(this.message) ? "null" : value ?? ""] : spellings(valueBytes));
    return lower === "partition" || lower === "offset" ? found("position", [String(lower === "offset" ? offset : partition)]) : [];
  }

  /** @param {string} path */
  #field(path) {
    const values = descend(this.json, path.replace(/\[(\d+)\]/g, ".$1").replaceAll("[]", "").replace(/^\./, "").split("."));
    return values.flatMap((one) => (Array.isArray(one) && one.length > 0 ? one : [one])).map((one) => (typeof one === "string" ? one : JSON.stringify(one)));
  }

  /** @param {string} lower */
  #header(lower) {
    const named = ownHeaders(this.message).filter(([name]) => name.toLowerCase() === lower);
    return named.flatMap(([, header]) => (typeof header === "string" ? [header] : spellings(header.base64)));
  }

  /** The path of a nested field with this name, if there is one. @param {string} name */
  pathTo(name) {
    return search(this.json, name.toLowerCase(), DEPTH_MAX)?.join(".");
  }
}

/** The text in bytes that are not all UTF-8. @param {string} [base64] */
function readable(base64 = "") {
  return decoder.decode(decodeBase64(base64));
}

/** The ways to type bytes. @param {string} base64 */
function spellings(base64) {
  return [readable(base64), `0x${hex(decodeBase64(base64), "")}`, base64];
}

/**
 * The values at a path. A list stands for its items, and a name can contain dots.
 * @param {any} value
 * @param {string[]} path
 * @returns {unknown[]}
 */
function descend(value, path) {
  if (path.length === 0) return [value];
  if (value === null || typeof value !== "object") return [];
  if (Array.isArray(value) && !/^\d+$/.test(path[0])) return value.flatMap((item) => (Array.isArray(item) ? [] : descend(item, path)));
  for (let length = 1; length <= path.length; length++) {
    const wanted = path.slice(0, length).join(".");
    const name = Object.hasOwn(value, wanted) ? wanted : Object.keys(value).find((one) => one.toLowerCase() === wanted.toLowerCase());
    const found = name === undefined ? [] : descend(value[name], path.slice(length));
    if (found.length > 0) return found;
  }
  return [];
}

/**
 * @param {any} value
 * @param {string} lower
 * @param {number} depth
 * @returns {string[] | undefined}
 */
function search(value, lower, depth) {
  if (value === null || typeof value !== "object" || depth === 0) return undefined;
  if (Array.isArray(value)) return search(value[0], lower, depth - 1);
  for (const [name, inner] of Object.entries(value)) {
    const rest = name.toLowerCase() === lower ? [] : search(inner, lower, depth - 1);
    if (rest) return [name, ...rest];
  }
  return undefined;
}

/**
 * The values of `name=value` in a line of a log or a query string.
 * @param {string} text
 * @param {string} lower
 */
function pairsIn(text, lower) {
  if (!text.toLowerCase().includes(`${lower}=`)) return [];
  const pairs = [...text.matchAll(/(?<![\p{L}\p{N}_.-])([\p{L}\p{N}_.-]+)=(?:"([^"]*)"|([^\s,;&)\]}]*))/gu)];
  return pairs.filter(([, name]) => name.toLowerCase() === lower).map(([, , quoted, plain]) => quoted ?? plain);
}
