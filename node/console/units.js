// Durations and sizes in forms: `7d`, `10GB`. They are written exactly, unlike those of format.js.

/** @typedef {[name: string, size: number][]} Units the largest first */

/** In milliseconds. @type {Units} */
export const DURATIONS = [["d", 86_400_000], ["h", 3_600_000], ["min", 60_000], ["s", 1000], ["ms", 1]];
/** In bytes. @type {Units} */
export const SIZES = [["TiB", 2 ** 40], ["TB", 1e12], ["GiB", 2 ** 30], ["GB", 1e9], ["MiB", 2 ** 20], ["MB", 1e6], ["KiB", 1024], ["kB", 1000], ["B", 1]];

/** Other names of units, by the name that they stand for. @type {Record<string, RegExp>} */
const SPELLINGS = { d: /^days?$/, h: /^hours?$/, min: /^(m|mins|minutes?)$/, s: /^(secs?|seconds?)$/, B: /^bytes?$/ };

/**
 * Writes an amount in the largest unit that divides it. No limit is an empty text.
 * @param {number | null | undefined} amount
 * @param {Units} units
 */
export function writeAmount(amount, units) {
  if (amount === null || amount === undefined) return "";
  const [name, size] = units.find(([, one]) => amount >= one && amount % one === 0) ?? units[units.length - 1];
  return `${amount / size} ${name}`;
}

/**
 * Parses an amount with its unit. An empty text is no limit.
 * @param {string} text
 * @param {Units} units
 */
export function parseAmount(text, units) {
  const lower = text.trim().toLowerCase();
  if (lower === "" || lower === "forever") return null;
  const [, number, typed] = /^(\d+(?:\.\d+)?)\s*([a-z]+)$/.exec(lower) ?? [];
  const unit = units.find(([name]) => name.toLowerCase() === typed || SPELLINGS[name]?.test(typed));
  const amount = Math.round(Number(number) * (unit?.[1] ?? NaN));
  if (!Number.isSafeInteger(amount) || amount < 1) throw new Error(`“${text.trim()}” needs a positive number and one of the units ${units.map(([name]) => name).join(", ")}`);
  return amount;
}
