// Saves all messages of a selection as a file that `hcube publish` reads: one message a line, the oldest first.

import { get, topicPath } from "./api.js";
import { closeDialog, openDialog } from "./dialogs.js";
import { h } from "./dom.js";
import { encodeBase64 } from "./draft.js";
import { Filter } from "./filter.js";
import { bytes, count, counted } from "./format.js";
import { hasNullValue, messageLine, ownHeaders, storedHeaders } from "./headers.js";
import { History } from "./history.js";
import { hiddenMessages } from "./holes.js";
import { failure } from "./parts.js";
import { redraw } from "./redraw.js";
import { fromStart, storedRanges } from "./selection.js";
import { downNotice } from "./topic-heading.js";
import { waitingNotice } from "./transactions.js";

/** Messages that are read at a time. */
const SCAN = 4000;
/** The browser holds the file in memory. The search ends at this size. */
const FILE_BYTES_MAX = 500e6;

/** Headers with a null value are in the field `kafka`, as in a backup. @param {import("./types.d.ts").Message} message */
function line(message) {
  const headers = storedHeaders(message);
  if (!headers.some(([, , isNull]) => isNull)) return messageLine(message, headers);
  const exact = ownHeaders(message).map(([name, value, isNull]) =>
    [encodeBase64(name), isNull ? null : typeof value === "string" ? encodeBase64(value) : value.base64]);
  return messageLine({ ...message, kafka: { headers_base64: exact, has_value: !hasNullValue(message) } }, headers);
}

class Download {
  /** @type {Blob[]} */
  parts = [];
  found = 0;
  size = 0;
  /** Messages behind open transactions. */
  waiting = 0;
  /** @type {number[]} */
  down = [];
  /** @type {History | null} */
  history = null;
  /** @type {Error | null} */
  error = null;
  isRunning = true;

  /** @param {import("./selection.js").Selection} selection */
  async run(selection) {
    const filter = new Filter(selection.filter);
    try {
      const description = await get(topicPath(selection.topic));
      const { ranges, down } = storedRanges(description, selection);
      this.waiting = hiddenMessages("waiting", description.compaction, selection.partition);
      this.down = down;
      this.history = new History(selection.topic, await fromStart(ranges, selection), true);
      while (this.isRunning && !this.history.isComplete && this.size < FILE_BYTES_MAX) {
        const matching = (await this.history.next(SCAN)).filter(filter.matches);
        const part = new Blob(matching.map(line));
        this.parts.push(part);
        this.found += matching.length;
        this.size += part.size;
        redraw();
      }
    } catch (error) {
      if (this.isRunning) this.error = /** @type {Error} */ (error);
    }
    this.isRunning = false;
    redraw();
  }

  stop() {
    this.isRunning = false;
    this.history?.stop();
  }

  /** @param {string} topic */
  save(topic) {
    const link = document.createElement("a");
    link.href = URL.createObjectURL(new Blob(this.parts, { type: "application/x-ndjson" }));
    link.download = `${topic}.ndjson`;
    link.click();
    // The browser reads the file after the click.
    setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
    closeDialog();
  }
}

/** Searches the whole selection, also beyond the rows of the list, and offers the file. @param {import("./selection.js").Selection} selection */
export function download(selection) {
  const job = new Download();
  job.run(selection);
  openDialog("Download", () => {
    const { found, size, history: read, error, isRunning, down } = job;
    const isPart = !isRunning && (error !== null || !read?.isComplete);
    return [
      h("h2", {}, `Download messages of ${selection.topic}`),
      h("p", { role: "status" }, read ? `${count(found)} found in ${count(read.scanned)} of ${read.isEstimate ? "about " : ""}${counted(read.total + job.waiting, "message")}, ${bytes(size)}` : "Reading ..."),
      h("progress", { max: read?.total || 1, value: read?.scanned ?? 0, "aria-label": "Searched messages" }),
      downNotice(down, "Their messages are missing in the file."),
      waitingNotice(selection, job.waiting, "The file ends before it."),
      error && failure(error),
      isPart && h("p", { class: "notice" }, "The search is not complete, so the file has only the oldest messages.", size >= FILE_BYTES_MAX && " For larger files, use hcube pull."),
      h("p", { class: "hint" }, "The file has one message a line, the oldest first. ", h("code", {}, "hcube publish TOPIC --file FILE"), " publishes them again."),
      h("div", { class: "buttons" },
        h("button", { type: "button", onclick: closeDialog }, "Cancel"),
        isRunning && h("button", { key: "stop", type: "button", onclick: () => job.stop() }, "Stop"),
        h("button", { key: "save", type: "button", class: "primary", disabled: isRunning || found === 0, onclick: () => job.save(selection.topic) }, "Save")),
    ];
  }, () => job.stop());
}
