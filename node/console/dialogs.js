// Dialogs over the page: questions before a change, and the help.

import { h } from "./dom.js";
import { drawNow, redraw } from "./redraw.js";

/** The content of the open dialog. @type {(() => import("./dom.js").Child) | null} */
let content = null;
let label = "";
/** Ends what only the open dialog needs. */
let whenClosed = () => {};

/**
 * @param {string} title
 * @param {() => import("./dom.js").Child} draw
 * @param {() => void} [closed]
 */
export function openDialog(title, draw, closed = () => {}) {
  [label, content, whenClosed] = [title, draw, closed];
  drawNow();
}

export function closeDialog() {
  if (!content) return;
  content = null;
  whenClosed();
  // Returns the focus to where it was.
  document.querySelector("dialog")?.close();
  drawNow();
}

export function isDialogOpen() {
  return content !== null;
}

/**
 * Asks before a change. The problem of a failed change is shown in the dialog.
 * @param {object} question
 * @param {string} question.title
 * @param {() => import("./dom.js").Child} question.text
 * @param {string} question.action
 * @param {(isOpen: () => boolean) => Promise<unknown>} question.run
 * @param {() => boolean} [question.isReady] whether the fields allow the action
 * @param {boolean} [question.isDangerous]
 */
export function ask({ title, text, action, run, isReady = () => true, isDangerous = false }) {
  let error = "";
  let isRunning = false;
  /** @param {Event} event */
  const confirm = async (event) => {
    event.preventDefault();
    if (isRunning || !isReady()) return;
    [isRunning, error] = [true, ""];
    redraw();
    try {
      await run(() => content === draw);
      if (content === draw) closeDialog();
    } catch (failed) {
      [isRunning, error] = [false, /** @type {Error} */ (failed).message];
      redraw();
    }
  };
  const draw = () => h("form", { onsubmit: confirm },
    h("h2", {}, title),
    h("div", { class: "text" }, text()),
    error !== "" && h("p", { class: "failure", role: "alert" }, error),
    h("div", { key: "buttons", class: "buttons" },
      h("button", { type: "button", onclick: closeDialog }, "Cancel"),
      h("button", { class: isDangerous ? "danger" : "primary", disabled: isRunning || !isReady() }, action)));
  openDialog(title, draw);
}

export function openHelp() {
  const keys = [["/", "filter what is shown"], [":", "go to a topic, a group, a peer or a view"], ["?", "this help"], ["Esc", "close, or leave the filter"],
    ["j k", "next and previous message"], ["Enter", "open a message"], ["p", "pause the live tail, or continue"]];
  const terms = [['alaska "san jose"', "text in the value, the key or a header"], ["!test", "without this text"], ["key=NZ key:nz", "this key, or a part of it"],
    ["mag >= 4.5", "a field of JSON; also = != < >"], ["source=web", "a field, a header, or this text"], ["value=null", "null values"], ["a OR b", "one of both"]];
  openDialog("Help", () => [
    h("h2", {}, "Keys"),
    h("dl", { class: "keys" }, keys.map(([key, text]) => [h("dt", {}, key.split(" ").map((one) => h("kbd", {}, one))), h("dd", {}, text)])),
    h("h2", {}, "Filters"),
    h("dl", { class: "keys" }, terms.map(([term, text]) => [h("dt", {}, h("code", {}, term)), h("dd", {}, text)])),
    h("p", { class: "hint" }, "Every view has an address of its own: copy it from the browser to share what you see."),
    h("div", { class: "buttons" }, h("button", { type: "button", onclick: closeDialog }, "Close")),
  ]);
}

export function drawDialog() {
  if (!content) return null;
  return h("dialog", {
    key: label,
    "aria-label": label,
    mounted: (/** @type {HTMLDialogElement} */ dialog) => dialog.showModal(),
    // The event `close` comes later, perhaps after the next key.
    oncancel: closeDialog,
    // A press outside of the content hits the dialog itself. A click would also end a selection of text that began inside.
    onmousedown: (/** @type {MouseEvent} */ event) => {
      if (event.target === event.currentTarget) closeDialog();
    },
  }, h("div", { class: "content" }, content()));
}
