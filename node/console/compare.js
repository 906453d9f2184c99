// Compares names, numbers of any length, and patterns with wildcards.

const NUMBER = /^([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:e([+-]?\d{1,3}))?$/i;

/** Orders names as people do: `t2` before `t10`. */
export const compareNames = new Intl.Collator("en", { numeric: true }).compare;

/** @param {string} text */
export function isNumber(text) {
  return NUMBER.test(text);
}

/**
 * Compares two decimal numbers without rounding. The result is negative if the first is smaller.
 * @param {string} first
 * @param {string} second
 */
export function compareNumbers(first, second) {
  if (Number(first) !== Number(second)) return Number(first) - Number(second);
  const [a, b] = [first, second].map((text) => {
    const [, sign, whole, fraction = "", exponent = "0"] = NUMBER.exec(text) ?? [];
    return { digits: BigInt(`${sign}${whole}${fraction}`), exponent: Number(exponent) - fraction.length };
  });
  const lowest = Math.min(a.exponent, b.exponent);
  return Number(a.digits * 10n ** BigInt(a.exponent - lowest) - b.digits * 10n ** BigInt(b.exponent - lowest));
}

/**
 * Whether a text consists of these parts in order, with anything between them.
 * @param {string} text
 * @param {string[]} parts a pattern, split at its wildcards
 */
export function fits(text, parts) {
  if (parts.length === 1) return text === parts[0];
  const last = parts[parts.length - 1];
  if (!text.startsWith(parts[0])) return false;
  let at = parts[0].length;
  for (const part of parts.slice(1, -1)) {
    at = text.indexOf(part, at);
    if (at < 0) return false;
    at += part.length;
  }
  return text.length - at >= last.length && text.endsWith(last);
}
