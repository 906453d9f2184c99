// A message in the form for publishing. A stored message becomes a draft and a message again without a change.

import { NULL_VALUE, formatHeaders, hasNullValue, messageLine, ownHeaders, parseHeaders } from "./headers.js";

/**
 * @typedef {object} Draft
 * @property {string} key
 * @property {"text" | "base64"} keyForm
 * @property {boolean} keepsEmptyKey whether an empty key is published. Otherwise the message has no key
 * @property {string} value
 * @property {"text" | "base64" | "null"} valueForm
 * @property {string} headers
 */

/** @returns {Draft} */
export function emptyDraft() {
  return { key: "", keyForm: "text", keepsEmptyKey: false, value: "", valueForm: "text", headers: "" };
}

/**
 * @param {import("./types.d.ts").Message} message
 * @returns {Draft}
 */
export function draftOf(message) {
  const { key, value, value_base64: valueBytes } = message;
  // Input fields drop line ends.
  const keyBytes = key !== undefined && /[\r\n]/.test(key) ? encodeBase64(key) : message.key_base64;
  return {
    key: keyBytes ?? key ?? "",
    keyForm: keyBytes === undefined ? "text" : "base64",
    keepsEmptyKey: key === "",
    value: valueBytes ?? value ?? "",
    valueForm: hasNullValue(message) ? "null" : valueBytes === undefined ? "text" : "base64",
    headers: formatHeaders(ownHeaders(message)),
  };
}

/** @param {string} text */
export function encodeBase64(text) {
  return btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));
}

/**
 * The message as a line of NDJSON.
 * @param {Draft} draft
 */
export function messageOf({ key, keyForm, keepsEmptyKey, value, valueForm, headers }) {
  const parsed = parseHeaders(headers);
  if (valueForm === "null" && !parsed.some(([name]) => name === NULL_VALUE)) parsed.push([NULL_VALUE, "true"]);
  return messageLine({
    ...((key !== "" || keepsEmptyKey) && (keyForm === "text" ? { key } : { key_base64: key.trim() })),
    ...(valueForm === "base64" ? { value_base64: value.replace(/\s/g, "") } : { value: valueForm === "null" ? "" : value }),
  }, parsed);
}
