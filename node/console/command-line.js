// The command line, which goes to a topic, a group, a peer or a view.

import { withOwner } from "./access.js";
import { accessStatus, cluster, userTopics } from "./data.js";
import { closeDialog, openDialog } from "./dialogs.js";
import { h } from "./dom.js";
import { allGroups } from "./group-data.js";
import { redraw } from "./redraw.js";
import { mayPerhaps } from "./rights.js";
import { address, groupAddress } from "./router.js";

/** Matches that the command line shows. */
const MATCHES_MAX = 9;
const LABEL = "Topic, group, peer or view";

/** Text in the command line, and the chosen line below it. */
let typed = "";
let chosen = 0;

/** All places to go to, as name, address and kind. */
function places() {
  return [
    ...["cube", "peers", "topics", "groups", "problems", ...(mayPerhaps("publish") ? ["publish"] : []), "access"].map((name) => [name, name === "cube" ? "#/" : `#/${name}`, "view"]),
    ...userTopics().map(({ name }) => [name, address(["topics", name]), "topic"]),
    ...allGroups().map((group) => [withOwner(group.name ?? group.group, accessStatus.value), groupAddress(group), `${group.kind === "kafka" ? "Kafka group" : "group"} of ${group.topic}`]),
    ...(cluster.value?.members ?? []).map(({ label, client_address: at }) => [`peer ${label}`, `#/peers/${label}`, at]),
  ];
}

function matches() {
  const text = typed.trim().toLowerCase();
  const rank = (/** @type {string} */ name) => Number(name.toLowerCase().startsWith(text)) + Number(name.toLowerCase() === text);
  return places().filter(([name]) => name.toLowerCase().includes(text)).sort(([a], [b]) => rank(b) - rank(a)).slice(0, MATCHES_MAX);
}

/** @param {string} target */
function go(target) {
  closeDialog();
  location.hash = target;
}

/** @param {KeyboardEvent} event */
function press(event) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step && event.key !== "Enter") return;
  const found = matches();
  if (step) chosen = (chosen + step + found.length) % Math.max(found.length, 1);
  else if (found[chosen]) go(found[chosen][1]);
  event.preventDefault();
  redraw();
}

/** Type a part of a name, and press Enter. */
export function openCommandLine() {
  [typed, chosen] = ["", 0];
  openDialog("Go to", () => {
    const found = matches();
    return h("div", { class: "command-line" },
      h("input", {
        type: "text", role: "combobox", "aria-label": LABEL, "aria-expanded": "true", "aria-controls": "places", "aria-activedescendant": found[chosen] && `place-${chosen}`,
        placeholder: LABEL, autocomplete: "off", spellcheck: "false", value: typed, onkeydown: press,
        oninput: (/** @type {any} */ event) => {
          [typed, chosen] = [event.target.value, 0];
          redraw();
        },
        mounted: (/** @type {HTMLInputElement} */ input) => input.focus(),
      }),
      h("ul", { id: "places", role: "listbox", "aria-label": "Places" }, found.map(([name, target, kind], index) =>
        h("li", { id: `place-${index}`, role: "option", "aria-selected": String(index === chosen), onclick: () => go(target) }, h("bdi", {}, name), " ", h("small", {}, kind)))),
      found.length === 0 && h("p", { class: "hint" }, "Nothing has this name."));
  });
}
