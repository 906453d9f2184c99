// The content of messages as people can read it: text, JSON laid out, or bytes.

import { hasNullValue, isTombstone } from "./headers.js";

/** @typedef {import("./types.d.ts").Message} Message */
/** @typedef {{ kind: "key" | "string" | "number" | "word" | "sign", text: string }} Token */

/** Longer JSON is shown as it is. */
const LAYOUT_LENGTH_MAX = 200_000;
/** Longer JSON is not parsed for its line in a list, which shows the first characters of other text. */
const PREVIEW_JSON_MAX = 4000;
const PREVIEW_LENGTH = 300;
/** Characters of base64 that are shown of a key or header: 192 bytes. */
const BYTES_BASE64_MAX = 256;
/** Characters without a shape of their own, and those that change the direction of the text around them. */
const INVISIBLE = /[\u0000-\u001f\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/g;

/** @param {string} base64 */
export function decodeBase64(base64) {
  return Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
}

/**
 * Makes invisible characters visible: `⟨202e⟩`. With `isBlock`, line breaks and tabs remain.
 * @param {string} text
 * @param {boolean} [isBlock]
 */
export function visible(text, isBlock = false) {
  return text.replace(INVISIBLE, (character) => {
    if (character === "\n") return isBlock ? character : "↵";
    if (character === "\t") return isBlock ? character : "⇥";
    return `⟨${character.charCodeAt(0).toString(16).padStart(2, "0")}⟩`;
  });
}

/**
 * The key of a message on one line, or `null` without one.
 * @param {Message} message
 */
export function keyText({ key, key_base64: base64 }) {
  if (base64 !== undefined) return bytesText(base64);
  return key === undefined ? null : visible(key);
}

/**
 * The first bytes of a key or header that is no text: `0xfffe`.
 * @param {string} base64
 */
export function bytesText(base64) {
  return `0x${hex(decodeBase64(base64.slice(0, BYTES_BASE64_MAX)), "")}${base64.length > BYTES_BASE64_MAX ? " ..." : ""}`;
}

/**
 * Key and value of a message as a short text.
 * @param {Message} message
 */
export function oneLine(message) {
  const value = isTombstone(message) ? "(key deleted)" : hasNullValue(message) ? "null" : preview(message).map(({ text }) => text).join("") || "empty";
  return `${keyText(message) ?? ""}  ${value}`.trim().slice(0, PREVIEW_LENGTH);
}

/**
 * The begin of a value on one line. Objects in JSON lose their quotes and outer braces.
 * @param {Message} message
 * @returns {Token[]}
 */
export function preview({ value = "", value_base64: base64 }) {
  if (base64 !== undefined) return [{ kind: "sign", text: hex(decodeBase64(base64.slice(0, 64))) + (base64.length > 64 ? " ..." : "") }];
  const tokens = value.length <= PREVIEW_JSON_MAX && value.startsWith("{") ? layoutJson(value) : null;
  if (!tokens || tokens.length <= 2) return [{ kind: "string", text: visible(value.slice(0, PREVIEW_LENGTH)) }];
  return tokens.slice(1, -1).map(({ kind, text }) => {
    if (kind === "sign") return { kind, text: text.replace(/\s+/g, " ").replace(/^[:,] $/, (sign) => (sign === ", " ? "  " : " ")) };
    return { kind, text: visible(text.replace(/^"|"$/g, "")) };
  });
}

/** @param {Uint8Array} bytes @param {string} [separator] */
export function hex(bytes, separator = " ") {
  return [...bytes].map((byte) => byte.toString(16).padStart(2, "0")).join(separator);
}

/**
 * Lines of 16 bytes, as offset, hexadecimal digits and ASCII.
 * @param {Uint8Array} bytes
 */
export function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = bytes.slice(at, at + 16);
    const text = [...line].map((byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : "·")).join("");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${hex(line).padEnd(47)}  ${text}`);
  }
  return lines.join("\n");
}

/**
 * Lays JSON out as tokens, or returns `null` for other text. Works on the text itself, so that long numbers and repeated keys
 * stay as they are.
 * @param {string} text
 * @returns {Token[] | null}
 */
export function layoutJson(text) {
  if (text.length > LAYOUT_LENGTH_MAX || !/^\s*[[{]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  const parts = text.match(/"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g) ?? [];
  /** @type {Token[]} */
  const tokens = [];
  let depth = 0;
  const line = () => `\n${"  ".repeat(depth)}`;
  parts.forEach((part, index) => {
    const [before, after] = [parts[index - 1], parts[index + 1]];
    if (part === "{" || part === "[") {
      const isEmpty = after === "}" || after === "]";
      if (!isEmpty) depth += 1;
      tokens.push({ kind: "sign", text: isEmpty ? part : part + line() });
    } else if (part === "}" || part === "]") {
      const isEmpty = before === "{" || before === "[";
      if (!isEmpty) depth -= 1;
      tokens.push({ kind: "sign", text: isEmpty ? part : line() + part });
    } else if (part === ",") tokens.push({ kind: "sign", text: part + line() });
    else if (part === ":") tokens.push({ kind: "sign", text: ": " });
    else if (part.startsWith('"')) tokens.push({ kind: after === ":" ? "key" : "string", text: visible(part, true) });
    else tokens.push({ kind: /^[-\d]/.test(part) ? "number" : "word", text: part });
  });
  return tokens;
}
