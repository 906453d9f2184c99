// The rules for node/console and for the tests beside this file.

import js from "@eslint/js";

const browser = ["addEventListener", "atob", "btoa", "innerHeight", "TextEncoder", "URL", "AbortController", "AbortSignal", "Blob", "clearInterval", "clearTimeout", "document", "Element", "fetch", "Headers", "history", "localStorage", "location", "matchMedia", "navigator", "Node", "performance", "queueMicrotask", "requestAnimationFrame", "scrollTo", "sessionStorage", "setInterval", "setTimeout", "TextDecoder", "URLSearchParams"];
const node = ["AbortSignal", "btoa", "console", "fetch", "process", "Response", "setTimeout", "URL", "URLSearchParams", "document", "Event", "getComputedStyle", "performance", "requestAnimationFrame", "window"];
/** @param {string[]} names */
const readonly = (names) => Object.fromEntries(names.map((name) => [name, "readonly"]));

export default [
  js.configs.recommended,
  {
    files: ["node/console/*.js"],
    languageOptions: { globals: readonly(browser) },
    rules: {
      eqeqeq: "error",
      "max-lines": ["error", 400],
      "no-control-regex": "off",
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-shadow": "error",
      "no-var": "error",
      "prefer-const": "error",
      // Text from messages must never become markup.
      "no-restricted-properties": ["error", ...["innerHTML", "outerHTML", "insertAdjacentHTML", "write"].map((property) => ({ property }))],
      "no-restricted-imports": ["error", { patterns: [{ regex: "^(?!\\./[a-z-]+\\.js$)", message: "Only files of the console can be loaded." }] }],
    },
  },
  { files: ["tests/console/**/*.js"], languageOptions: { globals: readonly(node) } },
];
