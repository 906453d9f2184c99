// Headers of messages. A name can be repeated, and a value can be bytes.

/** @typedef {import("./types.d.ts").Message} Message */
/** @typedef {import("./types.d.ts").HeaderValue} HeaderValue */
/** @typedef {[name: string, value: HeaderValue, isNull?: true]} Header */

/** Marks an empty value as null. */
export const NULL_VALUE = "hcube-null-value";
/** Added by the peer to the messages of Kafka producers. It is not stored. */
const PRODUCER_TIME = "hcube-producer-time-ms";
/** Also added by the peer: the names of all headers, if the object does not have their order. One in an array has a null value. */
export const HEADER_ORDER = "hcube-order-of-headers";
const BASE64 = "base64:";

/** @param {Message} message */
export function hasNullValue({ value, headers }) {
  return value === "" && Object.hasOwn(headers, NULL_VALUE);
}

/** Whether a message deletes its key. @param {Message} message */
export function isTombstone(message) {
  return hasNullValue(message) && (message.key ?? message.key_base64) !== undefined;
}

/**
 * The time that a Kafka producer gave the message, in milliseconds.
 * @param {Message} message
 */
export function producerTime({ headers }) {
  const text = [headers[PRODUCER_TIME]].flat().at(-1);
  return typeof text === "string" && /^-?\d+$/.test(text) ? Number(text) : null;
}

/**
 * The stored headers, with one entry for each value.
 * @param {Message} message
 * @returns {Header[]}
 */
export function storedHeaders({ headers }) {
  const values = new Map(Object.entries(headers).map(([name, all]) => [name, [all].flat()]));
  const names = parseOrder(values.get(HEADER_ORDER)?.at(-1)) ?? [...values].flatMap(([name, all]) => all.map(() => name));
  for (const all of values.values()) all.reverse();
  return names.filter((name) => name !== PRODUCER_TIME).map((name) => {
    const value = values.get(String(name))?.pop() ?? "";
    return Array.isArray(name) ? [String(name), value, true] : [String(name), value];
  });
}

/** @param {HeaderValue} [value] @returns {unknown[] | null} */
function parseOrder(value) {
  try {
    return typeof value === "string" ? [...JSON.parse(value)] : null;
  } catch {
    return null;
  }
}

/**
 * The headers of the publisher, without the mark of a null value.
 * @param {Message} message
 */
export function ownHeaders(message) {
  const isNull = hasNullValue(message);
  return storedHeaders(message).filter(([name, value]) => !(isNull && name === NULL_VALUE && value === "true"));
}

/**
 * A line of NDJSON with the headers in their order. A name that returns after another one appears again, which a publish accepts.
 * @param {object} fields the other fields, at least one
 * @param {Header[]} headers
 */
export function messageLine(fields, headers) {
  /** @type {[string, HeaderValue[]][]} */
  const runs = [];
  for (const [name, value] of headers) {
    if (runs.at(-1)?.[0] !== name) runs.push([name, []]);
    runs[runs.length - 1][1].push(value);
  }
  const members = runs.map(([name, values]) => `${JSON.stringify(name)}:${JSON.stringify(values.length === 1 ? values[0] : values)}`);
  return `${JSON.stringify({ ...fields, headers: undefined }).slice(0, -1)},"headers":{${members.join()}}}\n`;
}

/**
 * Writes one header a line, so that `parseHeaders` returns the same ones.
 * @param {Header[]} headers
 */
export function formatHeaders(headers) {
  /** @param {string} text */
  const isPlain = (text) => text === text.trim() && !/^"|[\u0000-\u001f]/.test(text);
  return headers.map(([name, value]) => {
    const left = name !== "" && isPlain(name) && !name.includes(":") ? name : JSON.stringify(name);
    if (typeof value !== "string") return `${left}: ${BASE64}${value.base64}`;
    return `${left}: ${isPlain(value) && !value.startsWith(BASE64) ? value : JSON.stringify(value)}`;
  }).join("\n");
}

/**
 * Parses lines of `name: value`. Name and value can be strings of JSON, and `base64:` begins bytes.
 * @param {string} text
 * @returns {Header[]}
 */
export function parseHeaders(text) {
  return text.split("\n").filter((line) => line.trim() !== "").map((line) => {
    const parts = /^\s*("[^"\\]*(?:\\.[^"\\]*)*"\s*|[^:]+):(.*)$/s.exec(line);
    if (!parts) throw new Error(`“${line}” is no header: write NAME: VALUE`);
    const value = parts[2].trim();
    return [unquote(parts[1].trim()), value.startsWith(BASE64) ? { base64: value.slice(BASE64.length) } : unquote(value)];
  });
}

/** @param {string} text @returns {string} */
function unquote(text) {
  try {
    return text.startsWith('"') ? JSON.parse(text) : text;
  } catch {
    return text;
  }
}
