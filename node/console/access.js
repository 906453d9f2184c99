// The owners of groups, the rights of tokens, and the tokens that expire soon.

import { duration, shellWord } from "./format.js";

/**
 * @param {import("./types.d.ts").Secret[]} secrets
 * @returns {import("./health.js").Problem[]}
 */
export function tokenProblems(secrets, now = Date.now()) {
  return secrets.filter((secret) => secret.expires_soon).map(({ token, previous, expires_at_ms: end }) => ({
    level: "warning",
    title: `${previous ? "A previous secret of token" : "Token"} ${token} ${end && end > now ? `expires in ${duration((end - now) / 1000)}` : "has expired"}`,
    reason: previous ? "Give the new secret to all of its clients, and then retire this one." : "Its clients will be refused. A new secret has the same rights and consumer groups.",
    runbook: "hypercubetokenexpires",
    commands: [`hcube token ${previous ? "retire" : "renew"} ${shellWord(token)}`],
    link: "#/access",
  }));
}

/**
 * Splits the name of a group or a transaction as the API lists it. The owner is empty for the sender's own.
 * @param {string} listed
 * @param {Pick<import("./types.d.ts").AccessStatus, "observes" | "scope"> | undefined} status
 */
export function splitOwner(listed, status) {
  const own = { name: listed, owner: "" };
  if (!status?.observes) return own;
  if (status.scope && listed.startsWith("..")) return { name: listed.slice(2), owner: "shared" };
  const [, kind, length, rest] = /^(TOKEN|USER)(\d+)\.(.*)$/s.exec(listed) ?? [];
  if (rest?.startsWith("..", Number(length))) {
    return { name: rest.slice(Number(length) + 2), owner: `${kind === "TOKEN" ? "token" : "User"}:${rest.slice(0, Number(length))}` };
  }
  const [, owner, name] = /^([a-z0-9-]{1,63}|ISSUER\.[0-9a-f]{32})\.\.(.+)$/s.exec(listed) ?? [];
  return owner ? { name, owner } : own;
}

/** The name of a group or a transaction in a sentence. @param {Parameters<typeof splitOwner>} named */
export function withOwner(...named) {
  const { name, owner } = splitOwner(...named);
  return owner ? `${name} (${owner})` : name;
}

/** The option of the command for another owner, after a space. @param {{ owner: string }} named */
export function ownerOption({ owner }) {
  return owner && ` --owner ${owner === "shared" ? "-" : shellWord(owner)}`;
}

/**
 * Whether patterns such as `shop.*` include this topic, or any.
 * @param {string[]} patterns
 * @param {string} [topic]
 */
export function covers(patterns, topic) {
  return patterns.some((pattern) => topic === undefined || (pattern.endsWith("*") ? topic.startsWith(pattern.slice(0, -1)) : topic === pattern));
}

/** One line for all rights with the same topics. @param {Record<string, string[]>} rights */
export function rightLines(rights) {
  /** @type {Map<string, string[]>} */
  const byTopics = new Map();
  for (const [right, patterns] of Object.entries(rights).filter(([, all]) => all.length > 0)) {
    const topics = patterns.toSorted().join(", ");
    byTopics.set(topics, [...(byTopics.get(topics) ?? []), right]);
  }
  return [...byTopics].map(([topics, names]) => `${names.join(", ")}: ${topics}`);
}
