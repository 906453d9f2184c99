// Dialogs over the page: questions before a change, the help, and the command line that goes anywhere.

import { cluster, topics } from "./data.js";
import { h } from "./dom.js";
import { address } from "./router.js";
import { drawNow, redraw } from "./redraw.js";

/** The content of the open dialog. @type {(() => import("./dom.js").Child) | null} */
let content = null;
let label = "";
/** Ends what only the open dialog needs. */
let whenClosed = () => {};
/** Text in the command line, and the chosen line below it. */
let typed = "";
let chosen = 0;

/** Matches that the command line shows. */
const MATCHES_MAX = 9;

/**
 * @param {string} title
 * @param {() => import("./dom.js").Child} draw
 */
export function openDialog(title, draw) {
  [label, content] = [title, draw];
  drawNow();
}

export function closeDialog() {
  if (!content) return;
  content = null;
  whenClosed();
  whenClosed = () => {};
  // Returns the focus to where it was.
  document.querySelector("dialog")?.close();
  drawNow();
}

export function isDialogOpen() {
  return content !== null;
}

/**
 * Asks before a change. The problem of a failed change is shown in the dialog.
 * @param {{ title: string, text: () => import("./dom.js").Child, action: string, run: () => Promise<unknown> }} question
 */
export function ask({ title, text, action, run }) {
  let error = "";
  let isRunning = false;
  const confirm = async () => {
    [isRunning, error] = [true, ""];
    redraw();
    try {
      await run();
      closeDialog();
    } catch (failed) {
      [isRunning, error] = [false, /** @type {Error} */ (failed).message];
      redraw();
    }
  };
  openDialog(title, () => [
    h("h2", {}, title),
    h("div", { class: "text" }, text()),
    error !== "" && h("p", { class: "failure", role: "alert" }, error),
    h("div", { class: "buttons" },
      h("button", { type: "button", onclick: closeDialog }, "Cancel"),
      h("button", { type: "button", class: "primary", disabled: isRunning, onclick: confirm }, action)),
  ]);
}

export function openHelp() {
  const keys = [["/", "filter what is shown"], [":", "go to a topic, a peer or a view"], ["?", "this help"], ["Esc", "close, or leave the filter"],
    ["j k", "next and previous message"], ["Enter", "open a message"], ["p", "pause the live tail, or continue"]];
  openDialog("Help", () => [
    h("h2", {}, "Keys"),
    h("dl", { class: "keys" }, keys.map(([key, text]) => [h("dt", {}, key.split(" ").map((one) => h("kbd", {}, one))), h("dd", {}, text)])),
    h("h2", {}, "Filters"),
    h("dl", { class: "keys" },
      h("dt", {}, h("code", {}, "alaska")), h("dd", {}, "messages that contain the text"),
      h("dt", {}, h("code", {}, "!test")), h("dd", {}, "messages that do not"),
      h("dt", {}, h("code", {}, "key:Alaska")), h("dd", {}, "the key contains it"),
      h("dt", {}, h("code", {}, "mag>=4.5")), h("dd", {}, "a field of JSON; also = != < >")),
    h("p", { class: "hint" }, "Every view has an address of its own: copy it from the browser to share what you see."),
    h("div", { class: "buttons" }, h("button", { type: "button", onclick: closeDialog }, "Close")),
  ]);
}

/** All places to go to, as name and address. */
function places() {
  const views = [["cube", "#/"], ["topics", "#/topics"], ["groups", "#/groups"], ["problems", "#/problems"], ["publish", "#/publish"]];
  const names = (topics.value ?? []).map(({ name }) => [name, address(["topics", name])]);
  const peers = (cluster.value?.members ?? []).map(({ label: peer }) => [`peer ${peer}`, `#/peers/${peer}`]);
  return [...views, ...names, ...peers];
}

function matches() {
  const text = typed.trim().toLowerCase();
  const found = places().filter(([name]) => name.toLowerCase().includes(text));
  const begins = (/** @type {string} */ name) => Number(name.toLowerCase().startsWith(text));
  return found.sort(([a], [b]) => begins(b) - begins(a)).slice(0, MATCHES_MAX);
}

/** The command line: type a part of a name, and press Enter. */
export function openCommandLine() {
  [typed, chosen] = ["", 0];
  topics.start();
  /** @param {KeyboardEvent} event */
  const press = (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    const found = matches();
    if (step) chosen = (chosen + step + found.length) % Math.max(found.length, 1);
    else if (event.key === "Enter" && found[chosen]) go(found[chosen][1]);
    else return;
    event.preventDefault();
    redraw();
  };
  openDialog("Go to", () => {
    const found = matches();
    return h("div", { class: "command-line" },
      h("input", {
        type: "text", role: "combobox", "aria-label": "Topic, peer or view", "aria-expanded": "true", "aria-controls": "places", "aria-activedescendant": found[chosen] && `place-${chosen}`,
        placeholder: "Topic, peer or view", autocomplete: "off", spellcheck: "false", value: typed, onkeydown: press,
        oninput: (/** @type {any} */ event) => {
          [typed, chosen] = [event.target.value, 0];
          redraw();
        },
        mounted: (/** @type {HTMLInputElement} */ input) => input.focus(),
      }),
      h("ul", { id: "places", role: "listbox", "aria-label": "Places" }, found.map(([name, target], index) =>
        h("li", { id: `place-${index}`, role: "option", "aria-selected": String(index === chosen), onclick: () => go(target) }, name))),
      found.length === 0 && h("p", { class: "hint" }, "Nothing has this name."));
  });
  whenClosed = () => topics.stop();
}

/** @param {string} target */
function go(target) {
  closeDialog();
  location.hash = target;
}

export function drawDialog() {
  if (!content) return null;
  return h("dialog", {
    key: label,
    "aria-label": label,
    mounted: (/** @type {HTMLDialogElement} */ dialog) => dialog.showModal(),
    // The event `close` comes later, perhaps after the next key.
    oncancel: closeDialog,
    onclick: (/** @type {MouseEvent} */ event) => {
      // A click outside of the content hits the dialog itself.
      if (event.target === event.currentTarget) closeDialog();
    },
  }, h("div", { class: "content" }, content()));
}
