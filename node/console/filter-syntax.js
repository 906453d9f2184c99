// Parses the text of a filter into terms: `alaska !test key="San Jose" mag >= 4.5`.

/**
 * @typedef {object} Term
 * @property {boolean} isNegated
 * @property {string | null} name the field, or `null` for text anywhere in the message
 * @property {":" | "=" | "<" | "<=" | ">" | ">="} sign `:` means "contains"
 * @property {string} value
 * @property {boolean} isQuoted whether the value is text only, without wildcards
 * @property {string} source the term as it was typed
 */

/** Text in double, single or typographic quotes. A double quote that is not closed ends with the filter. */
const QUOTED = String.raw`"(?:[^"\\]|\\[^]|\\$)*(?:"|$)|'[^']*'(?=$|[\s=!<>:])|[“„][^“”]*[“”]`;
const SIGN = "===?|!==?|<>|<=|>=|=>|[=<>:≤≥≠]";
const COMPARISON = new RegExp(String.raw`(${QUOTED}|[\p{L}_@$.][\p{L}\p{N}_@$.\[\]/-]*)\s*(${SIGN})\s*(${QUOTED}|[^\s=]\S*)`, "yu");
const TEXT = new RegExp(String.raw`${QUOTED}|\S+`, "yu");
const IS_QUOTED = new RegExp(`^(?:${QUOTED})$`, "u");

/** Other spellings of signs. @type {Record<string, string>} */
const SIGNS = { "==": "=", "===": "=", "!==": "!=", "<>": "!=", "≠": "!=", "=>": ">=", "≥": ">=", "≤": "<=" };
/** @type {Map<string, string>} */
const OPERATORS = new Map([["and", "and"], ["&&", "and"], ["or", "or"], ["||", "or"], ["not", "not"]]);

/**
 * Parses a filter. A message must match all terms of one of the alternatives.
 * @param {string} text
 * @returns {Term[][]}
 */
export function parseFilter(text) {
  const terms = scan(text);
  const hasComparison = terms.some(({ name }) => name !== null);
  /** @type {Term[][]} */
  const alternatives = [[]];
  let negatesNext = false;
  terms.forEach((term, index) => {
    const current = alternatives[alternatives.length - 1];
    // In a sentence, "or" and "not" are words.
    const mayBeOperator = !term.isNegated && index < terms.length - 1 && (hasComparison || term.source === term.source.toUpperCase());
    const operator = mayBeOperator ? OPERATORS.get(term.source.toLowerCase()) : undefined;
    if (operator === "not") negatesNext = !negatesNext;
    else if (operator === "or" && current.length > 0) alternatives.push([]);
    else if (operator !== "and" || current.length === 0) {
      current.push({ ...term, isNegated: term.isNegated !== negatesNext });
      negatesNext = false;
    }
  });
  return alternatives.filter((alternative) => alternative.length > 0);
}

/** @param {string} text */
function scan(text) {
  /** @type {Term[]} */
  const terms = [];
  for (let at = 0; at < text.length; ) {
    if (/\s/.test(text[at])) {
      at += 1;
      continue;
    }
    const isNegated = /^![^\s=]/.test(text.slice(at, at + 2));
    if (isNegated) at += 1;
    COMPARISON.lastIndex = at;
    TEXT.lastIndex = at;
    const comparison = COMPARISON.exec(text);
    // The scheme of a URL is no field.
    if (comparison && !(comparison[2] === ":" && comparison[3].startsWith("//"))) {
      const [source, name, typedSign, value] = comparison;
      const sign = /** @type {Term["sign"] | "!="} */ (SIGNS[typedSign] ?? typedSign);
      terms.push({ isNegated: isNegated !== (sign === "!="), name: unquote(name), sign: sign === "!=" ? "=" : sign, value: unquote(value), isQuoted: IS_QUOTED.test(value), source });
    } else {
      const source = TEXT.exec(text)?.[0] ?? text.slice(at);
      terms.push({ isNegated, name: null, sign: ":", value: unquote(source), isQuoted: IS_QUOTED.test(source), source });
    }
    at += terms[terms.length - 1].source.length;
  }
  return terms;
}

/** @param {string} text */
function unquote(text) {
  if (!IS_QUOTED.test(text)) return text;
  if (!text.startsWith('"')) return text.slice(1, -1);
  return text.slice(1).replace(/\\(["\\])|"$/g, "$1");
}
