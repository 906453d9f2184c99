// The list of peers, with their slots, load and disks.

import { leaders } from "./cube-view.js";
import { cluster, disks, load } from "./data.js";
import { h } from "./dom.js";
import { bytes, count, counted, fullTime, time } from "./format.js";
import { diskUse } from "./overview.js";
import { loading, unknown } from "./parts.js";
import { address } from "./router.js";
import { table } from "./table.js";

/** @param {import("./types.d.ts").Load["balancing"]} balancing */
function movesByLoad({ enabled, moves }) {
  const state = enabled ? "Leaders move away from a peer that is busy for minutes, and replicas from a disk that fills first." : "This is turned off.";
  return h("section", { "aria-label": "Balancing by load" },
    h("h2", {}, "Balancing by load"),
    h("p", { class: "hint" }, `${state} ${counted(moves.at(-1)?.number ?? 0, "move")} so far.`),
    h("ul", {}, [...moves].reverse().map(({ number, time_ms: ms, what, why }) =>
      h("li", { key: String(number) }, h("span", { title: fullTime(ms) }, time(ms)), `: ${what}. `, h("small", {}, why)))));
}

export default {
  title: () => "Peers",
  open() {},
  polls: [load],
  draw() {
    const state = cluster.value;
    if (!state) return loading(cluster, "Asking the peer ...");
    const counts = leaders(state);
    const reported = new Map(disks.current?.map((disk) => [disk.label, disk]));
    const rates = new Map(load.current?.peers.map(({ label, rate }) => [label, rate.bytes_per_second]));
    const rows = state.members.map((member) => ({ ...member, rate: rates.get(member.label) ?? null, leads: 0, isKnown: true, ...counts.get(member.label), disk: member.state === "down" ? undefined : reported.get(member.label) }));
    return h("div", { class: "list" },
      h("div", { class: "heading" }, h("h1", {}, h("a", { href: "#/" }, "Cube"), " / peers")),
      table({ label: "Peers", rows, key: ({ label }) => label, columns: [
        { title: "Peer", value: ({ vertex }) => vertex, cell: ({ label }) => h("a", { class: "mono", href: address(["peers", label]) }, label) },
        { title: "State", value: (row) => row.state, cell: (row) => h("span", { class: row.state === "down" && "bad" }, row.state) },
        { title: "Address", isMinor: true, value: (row) => row.client_address, cell: ({ client_address: at, zone }) => [h("span", { class: "mono" }, at), h("small", {}, ` ${zone}`)] },
        { title: "Leads", isNumber: true, isMinor: true, value: ({ leads }) => leads, cell: ({ leads, isKnown }) => `${count(leads)}${isKnown ? "" : " or more"}` },
        { title: "Published", isNumber: true, isMinor: true, value: ({ rate }) => rate, cell: ({ rate }) => (rate === null ? unknown() : `${bytes(rate)}/s`) },
        { title: "Stored", isNumber: true, value: ({ disk }) => disk?.message_bytes ?? null, cell: ({ disk }) => (disk ? bytes(disk.message_bytes) : unknown()) },
        { title: "Disk", isNumber: true, value: ({ disk }) => disk?.free_bytes ?? null, cell: ({ disk }) => diskUse(disk) },
      ] }),
      h("p", { class: "hint" }, "Published counts what a peer has led in the last minute, and Stored the messages in its replicas. Peers on one file system share its free space."),
      load.current && movesByLoad(load.current.balancing));
  },
};
