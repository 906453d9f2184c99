// Formats numbers, sizes and times for people.

const NUMBER = new Intl.NumberFormat("en");
const SHORT = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });
/** Names in a sentence. */
const NAMES_MAX = 5;

/** @param {number} number */
export function count(number) {
  return NUMBER.format(number);
}

/**
 * A number with its noun: `1 peer`, `8 peers`.
 * @param {number} number
 * @param {string} noun
 */
export function counted(number, noun) {
  return `${count(number)} ${plural(number, noun, `${noun}s`)}`;
}

/**
 * The form of a word that agrees with a number.
 * @param {number} number
 * @param {string} one
 * @param {string} several
 */
export function plural(number, one, several) {
  return number === 1 ? one : several;
}

/**
 * The first names of a list: `a, b and c`, `a, b, c, d, e and 7 more`.
 * @param {string[]} names
 */
export function listed(names) {
  const parts = names.length > NAMES_MAX + 1 ? [...names.slice(0, NAMES_MAX), `${count(names.length - NAMES_MAX)} more`] : names;
  return parts.length > 1 ? `${parts.slice(0, -1).join(", ")} and ${parts.at(-1)}` : parts.join();
}

/**
 * A text as one word of a shell command.
 * @param {string} text
 */
export function shellWord(text) {
  return /^[\w./-]+$/.test(text) ? text : `'${text.replace(/[\u0000-\u001f\u007f]/g, "?").replaceAll("'", "'\\''")}'`;
}

/** @param {import("./types.d.ts").Retention} retention */
export function retentionText({ age_ms: age, bytes: size }) {
  const limits = [typeof age === "number" && duration(age / 1000), typeof size === "number" && `${bytes(size)} a partition`];
  return limits.filter(Boolean).join(", ") || "forever";
}

/** What a topic keeps. @param {Pick<import("./types.d.ts").Topic, "retention" | "compaction">} topic */
export function keptText({ retention, compaction }) {
  return retentionText(retention) + (compaction?.mode === "on" ? ", compacted" : "");
}

/** @param {number} perSecond */
export function rate(perSecond) {
  if (perSecond <= 0) return "0/s";
  if (perSecond < 0.05) return "<0.1/s";
  return perSecond < 10 ? `${perSecond.toFixed(1)}/s` : `${SHORT.format(Math.round(perSecond))}/s`;
}

/** @param {number} number */
export function bytes(number) {
  const units = ["B", "kB", "MB", "GB", "TB", "PB"];
  let unit = 0;
  while (number >= 1000 && unit < units.length - 1) {
    number /= 1000;
    unit += 1;
  }
  return `${unit === 0 || number >= 100 ? Math.round(number) : number.toFixed(1)} ${units[unit]}`;
}

/**
 * A duration in its largest unit, or in two of them: `45 s`, `3 min`, `2 h 5 min`.
 * @param {number} seconds
 */
export function duration(seconds) {
  const parts = /** @type {[string, number][]} */ ([["d", 86400], ["h", 3600], ["min", 60], ["s", 1]]);
  let rest = Math.max(0, Math.round(seconds));
  const first = parts.findIndex(([, size]) => rest >= size);
  if (first < 0) return "0 s";
  const written = [];
  for (const [unit, size] of parts.slice(first, first + 2)) {
    const amount = Math.floor(rest / size);
    rest -= amount * size;
    // Seconds beside minutes are noise.
    if (amount > 0 && !(unit === "s" && written.length)) written.push(`${amount} ${unit}`);
  }
  return written.join(" ");
}

/**
 * The local time of today, or date and time.
 * @param {number} ms
 * @param {number} [now]
 */
export function time(ms, now = Date.now()) {
  const [at, today] = [new Date(ms), new Date(now)];
  const clock = [at.getHours(), at.getMinutes(), at.getSeconds()].map((part) => String(part).padStart(2, "0")).join(":");
  if (at.toDateString() === today.toDateString()) return clock;
  return `${day(at)} ${clock}`;
}

/** @param {number} ms */
export function fullTime(ms) {
  const at = new Date(ms);
  if (Number.isNaN(at.getTime())) return `${ms} ms after 1970`;
  return `${day(at)} ${at.toTimeString().slice(0, 8)}.${String(at.getMilliseconds()).padStart(3, "0")}`;
}

/** @param {Date} at */
function day(at) {
  return `${at.getFullYear()}-${String(at.getMonth() + 1).padStart(2, "0")}-${String(at.getDate()).padStart(2, "0")}`;
}
