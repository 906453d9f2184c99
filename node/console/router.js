// Addresses of views, in the part of the URL after `#`: `#/topics/quakes/0/17?filter=alaska`.

/** @typedef {{ parts: string[], query: URLSearchParams }} Route */

/**
 * @param {string} hash
 * @returns {Route}
 */
export function parse(hash) {
  const [path, ...query] = hash.replace(/^#\/?/, "").split("?");
  return { parts: path.split("/").filter(Boolean).map(decode), query: new URLSearchParams(query.join("?")) };
}

/** @param {string} text */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/**
 * The address of a view. Empty values are left out of the query.
 * @param {(string | number)[]} parts
 * @param {Record<string, string | number | null | undefined>} [query]
 */
export function address(parts, query = {}) {
  const values = Object.entries(query).filter(([, value]) => value !== "" && value !== null && value !== undefined);
  const text = new URLSearchParams(values.map(([name, value]) => [name, String(value)])).toString();
  return `#/${parts.map((part) => encodeURIComponent(part)).join("/")}${text && `?${text}`}`;
}

/** @param {Pick<import("./types.d.ts").Group, "kind" | "topic" | "group">} group */
export function groupAddress({ kind, topic, group }) {
  return address([kind === "kafka" ? "kafka-groups" : "groups", topic, group]);
}

/**
 * Changes values in the query of the current address. The view stays open.
 * @param {Record<string, string | number | null>} changes
 */
export function setQuery(changes) {
  const { parts, query } = parse(location.hash);
  history.replaceState(null, "", address(parts, { ...Object.fromEntries(query), ...changes }));
}
