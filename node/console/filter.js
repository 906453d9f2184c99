// Filters of messages: which ones match, and how the filter was understood.

import { compareNumbers, fits, isNumber } from "./compare.js";
import { Fields } from "./fields.js";
import { parseFilter } from "./filter-syntax.js";

/** @typedef {import("./types.d.ts").Message} Message */
/** @typedef {import("./filter-syntax.js").Term} Term */
/** @typedef {import("./fields.js").Origin} Origin */

/** Messages in which a missing field is looked for at other depths. */
const SUGGESTIONS_MAX = 100;

const THOUSANDS = /^[+-]?[1-9]\d{0,2}(,\d{3})+(\.\d+)?$/;

/** @type {Record<string, (order: number) => boolean>} */
const ORDERS = { "<": (order) => order < 0, "<=": (order) => order <= 0, ">": (order) => order > 0, ">=": (order) => order >= 0 };
/** The words for each sign, and for its negation. */
const VERBS = { ":": ["contains", "does not contain"], "=": ["is", "is not"], "<": ["<", "is not <"], "<=": ["≤", "is not ≤"], ">": [">", "is not >"], ">=": ["≥", "is not ≥"] };

/** A term, and where the messages so far had its name. */
class Condition {
  /** @type {Set<Origin>} */
  origins = new Set();
  /** Messages that were tested. */
  tested = 0;
  /** A nested field that has the name. @type {string | undefined} */
  suggestion;
  /** Whether a message had a number where the term has text. */
  hasMetNumber = false;

  /** @param {Term} term */
  constructor(term) {
    const { value, isQuoted, sign } = term;
    this.term = term;
    /** The value without the commas of a number. */
    this.number = THOUSANDS.test(value) ? value.replaceAll(",", "") : value.replace(/^([+-]?\d+),(\d+)$/, "$1.$2");
    this.isNumeric = !isQuoted && isNumber(sign in ORDERS ? this.number : value);
    const parts = isQuoted ? [value] : value.split("*");
    this.exactParts = sign === ":" ? ["", ...parts, ""] : parts;
    this.parts = this.exactParts.map((part) => part.toLowerCase());
  }

  /** @param {Fields} fields */
  matches(fields) {
    this.tested += 1;
    return this.#holds(fields) !== this.term.isNegated;
  }

  /** @param {Fields} fields */
  #holds(fields) {
    const { name, source } = this.term;
    if (name === null) return fields.texts.some((text) => fits(text, this.parts));
    const found = fields.find(name);
    for (const { origin } of found) this.origins.add(origin);
    if (found.length > 0) return found.some(({ origin, text }) => this.#compare(text, origin));
    if (this.origins.size === 0 && this.tested <= SUGGESTIONS_MAX) this.suggestion ??= fields.pathTo(name);
    // Without such a field, the term may be a piece of text.
    const typed = source.toLowerCase().replace(/!==?|<>|≠/, "=");
    const isInText = fields.texts.some((text) => (this.term.sign === ":" ? text.includes(typed) : containsWhole(text, typed)));
    if (isInText) this.origins.add("text");
    return isInText;
  }

  /** @param {string} text @param {Origin} origin */
  #compare(text, origin) {
    const { sign, value } = this.term;
    const lower = text.toLowerCase();
    if (sign === ":") return fits(lower, this.parts);
    this.hasMetNumber ||= !this.isNumeric && isNumber(text);
    if (sign === "=") {
      if (origin === "key") return fits(text, this.exactParts);
      // With a leading zero, digits are a code and no number.
      const areNumbers = this.isNumeric && isNumber(text) && ![text, value].some((one) => /^0\d/.test(one));
      return areNumbers ? compareNumbers(text, value) === 0 : fits(lower, this.parts);
    }
    if (this.isNumeric) return isNumber(text) && ORDERS[sign](compareNumbers(text, this.number));
    const wanted = value.toLowerCase();
    return lower !== "null" && ORDERS[sign](lower === wanted ? 0 : lower < wanted ? -1 : 1);
  }

  /** Says if the term may mean something else than its author thinks. */
  #syntaxWarning() {
    const { name, sign, value, isQuoted } = this.term;
    if (isQuoted) return "";
    if ((name === null && value.startsWith("(")) || /^[^(]*\)$/.test(value)) return "Parentheses are searched as text, and do not group terms. For a (b OR c), write a b OR a c.";
    if (this.isNumeric) return THOUSANDS.test(value) ? `${value} is read as ${this.number}. Write decimals with a point.` : "";
    return this.hasMetNumber && (sign in ORDERS || this.number !== value) ? `“${value}” is no number such as 4.5, so ${name} is compared as text.` : "";
  }

  /** The term in words, with a warning if no message had its field. */
  explain() {
    const { name, sign, value, isNegated, isQuoted } = this.term;
    const isKey = name?.toLowerCase() === "key" && !this.origins.has("field");
    const shown = this.isNumeric && sign !== ":" && !(isKey && sign === "=") ? this.number : `“${value}”`;
    const wanted = !isQuoted && value.includes("*") && !(sign in ORDERS) ? `${shown} (* is any text)` : shown;
    const verb = VERBS[sign][Number(isNegated)];
    if (name === null) return { text: `${verb} ${wanted}`, isMissing: false, warning: this.#syntaxWarning() };
    const kinds = /** @type {const} */ (["field", "header", "text"]).filter((origin) => this.origins.has(origin));
    const subject = isKey ? "key" : `${kinds.join(" or ")} ${name}`.trim();
    const isMissing = this.tested > 0 && this.origins.size === 0;
    const lack = isKey ? "No searched message has a key." : `No searched message has a field or header “${name}”.`;
    const warning = isMissing ? `${lack}${this.suggestion ? ` Try ${this.suggestion}.` : ""}` : this.#syntaxWarning();
    return { text: `${subject} ${verb} ${wanted}`, isMissing, warning };
  }
}

/**
 * Whether a text contains a part that no letter or digit continues.
 * @param {string} text
 * @param {string} part
 */
function containsWhole(text, part) {
  for (let at = text.indexOf(part); at >= 0; at = text.indexOf(part, at + 1)) {
    if (!/[\p{L}\p{N}]/u.test((text[at - 1] ?? "") + (text[at + part.length] ?? ""))) return true;
  }
  return false;
}

export class Filter {
  /** @param {string} text an empty one matches everything */
  constructor(text) {
    this.text = text;
    this.alternatives = parseFilter(text).map((terms) => terms.map((term) => new Condition(term)));
  }

  /** @param {Message} message */
  matches = (message) => {
    if (this.alternatives.length === 0) return true;
    const fields = new Fields(message);
    // Every term sees every message, so that each can say whether its field exists.
    return this.alternatives.map((conditions) => conditions.map((one) => one.matches(fields)).every(Boolean)).some(Boolean);
  };

  /** The terms of each alternative in words. */
  explain() {
    return this.alternatives.map((conditions) => conditions.map((one) => one.explain()));
  }
}
