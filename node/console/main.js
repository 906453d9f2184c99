// Begins the console: finds the view of an address, draws the page around it, and handles the keys that work everywhere.

import accessView from "./access-view.js";
import { access, useToken } from "./api.js";
import { openCommandLine } from "./command-line.js";
import cubeView from "./cube-view.js";
import { accessStatus, archive, cluster, disks, health, topics, transactions } from "./data.js";
import { closeDialog, drawDialog, isDialogOpen, openHelp } from "./dialogs.js";
import { draw, h } from "./dom.js";
import { count, duration } from "./format.js";
import { groupPolls } from "./group-data.js";
import groupView from "./group-view.js";
import groupsView from "./groups-view.js";
import keysView from "./keys-view.js";
import messagesView from "./messages-view.js";
import { command } from "./parts.js";
import peersView from "./peers-view.js";
import problemsView from "./problems-view.js";
import { problems } from "./problems.js";
import publishView from "./publish-view.js";
import { drawWith, redraw } from "./redraw.js";
import { may } from "./rights.js";
import { address, parse } from "./router.js";
import { INTERNAL_TOPIC } from "./topic-figures.js";
import topicView from "./topic-view.js";
import topicsView from "./topics-view.js";

/**
 * @typedef {object} View
 * @property {(route: import("./router.js").Route) => string} title
 * @property {(route: import("./router.js").Route) => void} open called for each new address
 * @property {() => void} [close]
 * @property {import("./poll.js").Poll<any>[]} [polls] data that it needs while it is shown
 * @property {() => import("./dom.js").Child} draw
 * @property {(event: KeyboardEvent) => void} [press] keys outside of input fields
 */

/** Ages and countdowns are drawn again after this time, in milliseconds. */
const CLOCK_MS = 1000;
const THEME = "hcube-theme";

let route = parse(location.hash);
/** @type {View} */
let view;

/** @param {import("./router.js").Route} route @returns {View} */
function viewOf({ parts: [name, first, second] }) {
  switch (name) {
    case "peers": return first ? cubeView : peersView;
    case "topics": return !first ? topicsView : second === "details" || first === INTERNAL_TOPIC ? topicView : second === "keys" ? keysView : messagesView;
    case "publish": return publishView;
    case "groups":
    case "kafka-groups": return second ? groupView : groupsView;
    case "access": return accessView;
    case "problems": return problemsView;
    default: return cubeView;
  }
}

function navigate() {
  route = parse(location.hash);
  const [before, next] = [view, viewOf(route)];
  if (next !== before) {
    before?.close?.();
    view = next;
    scrollTo(0, 0);
  }
  view.open(route);
  if (next !== before) {
    for (const poll of next.polls ?? []) poll.start();
    for (const poll of before?.polls ?? []) poll.stop();
  }
  redraw();
}

/** The next theme: that of the system, light, dark. */
function changeTheme() {
  const next = { system: "light", light: "dark", dark: "system" }[theme()] ?? "system";
  localStorage.setItem(THEME, next);
  redraw();
}

function theme() {
  return localStorage.getItem(THEME) ?? "system";
}

/** Icons of the navigation, as paths in a square of 24. @type {Record<string, string>} */
const ICONS = {
  Cube: "M4 9h11v11H4zM9 4h11v11M4 9l5-5M15 9l5-5M15 20l5-5",
  Topics: "M4 6h16M4 12h16M4 18h10",
  Groups: "M5 5v14M5 8h9M5 12h14M5 16h6",
  Access: "M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3",
  Problems: "M12 4l9 16H3zM12 10v5M12 17.5v.5",
};

function navigation() {
  const found = problems().length;
  const links = [["Cube", "#/", ""], ["Topics", "#/topics", "topics"], ["Groups", "#/groups", "groups"], ["Problems", "#/problems", "problems"]];
  if (accessStatus.value && accessStatus.value.identity !== "anyone") links.push(["Access", "#/access", "access"]);
  const current = { publish: "topics", "kafka-groups": "groups", peers: "", plan: "" }[route.parts[0] ?? ""] ?? route.parts[0] ?? "";
  return h("nav", { "aria-label": "Views" }, links.map(([name, href, part]) =>
    h("a", { href, "aria-current": current === part ? "page" : null },
      h("svg", { viewBox: "0 0 24 24", "aria-hidden": "true" }, h("path", { d: ICONS[name] })),
      h("span", {}, name),
      part === "problems" && found > 0 && h("span", { class: "badge" }, count(found)))));
}

function bar() {
  return h("header", { class: "bar" },
    h("a", { class: "logo", href: "#/", "aria-label": "hcube" }, h("img", { src: "icon.svg", alt: "", width: 26, height: 26 }), h("span", {}, "hcube")),
    navigation(),
    h("div", { class: "tools" },
      h("button", { type: "button", onclick: openCommandLine, "aria-label": "Go to a topic, a group, a peer or a view" }, h("kbd", {}, ":"), h("span", {}, "Go to")),
      h("button", { type: "button", onclick: openHelp, "aria-label": "Help" }, h("kbd", {}, "?")),
      h("button", { type: "button", class: "theme", onclick: changeTheme, "aria-label": `Colours: ${theme()}`, title: `Colours: ${theme()}` },
        h("svg", { viewBox: "0 0 24 24", "aria-hidden": "true" }, h("circle", { cx: 12, cy: 12, r: 8 }), h("path", { class: "full", d: theme() === "system" ? "M12 4a8 8 0 0 1 0 16z" : theme() === "dark" ? "M12 4a8 8 0 0 1 0 16a8 8 0 0 1 0-16z" : "" })))));
}

/** Says that the peer behind this page does not respond, and links to the others, if they have addresses of the same kind. */
function silence() {
  const since = performance.now() - cluster.at;
  if (!cluster.isStale || !cluster.value || access.isTokenMissing) return null;
  const { members } = cluster.value;
  const isDirect = members.some(({ client_address: at }) => at === location.host.replace("localhost", "127.0.0.1"));
  const others = isDirect ? members.filter(({ client_address: at, state }) => state !== "down" && at !== location.host.replace("localhost", "127.0.0.1")) : [];
  return h("div", { class: "silence", role: "alert" },
    h("p", {}, `The page shows the state of ${duration(since / 1000)} ago: ${cluster.error?.message ?? "this peer does not respond"}.`),
    others.length > 0 && h("p", {}, "Continue at ", others.slice(0, 8).map(({ label, client_address: at }, index) =>
      [index > 0 && ", ", h("a", { href: `${location.protocol}//${at}/console/${location.hash}` }, `peer ${label}`)])));
}

function tokenForm() {
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    const { value } = /** @type {HTMLInputElement} */ (document.getElementById("token"));
    if (value) useToken(value);
  };
  return h("form", { class: "token", onsubmit: submit },
    h("h1", {}, "This hypercube needs a token"),
    h("p", {}, "It stays in this tab and is forgotten when you close it. An administrator creates one with:"),
    command("hcube token create console --can publish,subscribe,observe --topics '*'"),
    access.reason !== "" && h("p", { class: "failure", role: "alert" }, access.reason),
    h("label", { for: "token" }, "Token"),
    h("div", { class: "row" },
      h("input", { id: "token", type: "password", autocomplete: "off", mounted: (/** @type {HTMLInputElement} */ element) => element.focus() }),
      h("button", { class: "primary" }, "Continue")));
}

drawWith(() => {
  // Links to a topic lead to its messages. Without the right to read them, its details remain.
  const [, topic] = route.parts;
  if ((view === messagesView || view === keysView) && may("subscribe", topic) === false) location.replace(address(["topics", topic, "details"]));
  const title = view.title(route);
  document.title = `${title} · hcube`;
  document.documentElement.dataset.theme = theme();
  draw(document.body, [
    bar(),
    silence(),
    h("main", { key: view, class: cluster.isStale && !access.isTokenMissing && "stale" }, access.isTokenMissing ? tokenForm() : view.draw()),
    drawDialog(),
  ]);
});

document.addEventListener("keydown", (event) => {
  const target = /** @type {HTMLElement} */ (event.target);
  const isTyping = target.matches("input:not([type=range]), textarea, select");
  if (event.key === "Escape" && isDialogOpen()) {
    event.preventDefault();
    closeDialog();
    return;
  }
  if (event.key === "Escape" && isTyping) target.blur();
  if (isTyping || isDialogOpen() || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key === ":") openCommandLine();
  else if (event.key === "?") openHelp();
  else if (event.key === "/") /** @type {HTMLElement | null} */ (document.querySelector("input[type=search]"))?.focus();
  else {
    view.press?.(event);
    return;
  }
  event.preventDefault();
});

addEventListener("hashchange", () => {
  closeDialog();
  navigate();
});
for (const poll of [accessStatus, cluster, topics, ...groupPolls, disks, health, transactions, archive]) poll.start();
setInterval(redraw, CLOCK_MS);
navigate();
