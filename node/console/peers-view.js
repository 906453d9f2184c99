// The list of peers, with their slots and disks.

import { leaders } from "./cube-view.js";
import { cluster, disks } from "./data.js";
import { h } from "./dom.js";
import { bytes, count } from "./format.js";
import { diskUse } from "./overview.js";
import { loading, unknown } from "./parts.js";
import { address } from "./router.js";
import { table } from "./table.js";

export default {
  title: () => "Peers",
  open() {},
  draw() {
    const state = cluster.value;
    if (!state) return loading(cluster, "Asking the peer ...");
    const counts = leaders(state);
    const reported = new Map(disks.current?.map((disk) => [disk.label, disk]));
    const rows = state.members.map((member) => ({ ...member, leads: 0, isKnown: true, ...counts.get(member.label), disk: member.state === "down" ? undefined : reported.get(member.label) }));
    return h("div", { class: "list" },
      h("div", { class: "heading" }, h("h1", {}, h("a", { href: "#/" }, "Cube"), " / peers")),
      table({ label: "Peers", rows, key: ({ label }) => label, columns: [
        { title: "Peer", value: ({ vertex }) => vertex, cell: ({ label }) => h("a", { class: "mono", href: address(["peers", label]) }, label) },
        { title: "State", value: (row) => row.state, cell: (row) => h("span", { class: row.state === "down" && "bad" }, row.state) },
        { title: "Address", isMinor: true, value: (row) => row.client_address, cell: ({ client_address: at, zone }) => [h("span", { class: "mono" }, at), h("small", {}, ` ${zone}`)] },
        { title: "Leads", isNumber: true, isMinor: true, value: ({ leads }) => leads, cell: ({ leads, isKnown }) => `${count(leads)}${isKnown ? "" : " or more"}` },
        { title: "Stored", isNumber: true, value: ({ disk }) => disk?.message_bytes ?? null, cell: ({ disk }) => (disk ? bytes(disk.message_bytes) : unknown()) },
        { title: "Disk", isNumber: true, value: ({ disk }) => disk?.free_bytes ?? null, cell: ({ disk }) => diskUse(disk) },
      ] }),
      h("p", { class: "hint" }, "Stored counts the messages in the replicas of a peer. Peers on one file system share its free space."));
  },
};
