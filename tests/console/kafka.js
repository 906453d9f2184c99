// A Kafka client for the tests: it publishes, commits, and joins a group.

import { Buffer } from "node:buffer";
import { once } from "node:events";
import { connect } from "node:net";

const CLIENT_ID = "test-client";
/** Errors that end when a coordinator is ready: no leader, loading, not available, not the coordinator. */
const TRANSIENT = [5, 6, 14, 15, 16];

/** @param {number} size @param {number} value */
const int = (size, value) => Buffer.from(BigInt.asUintN(8 * size, BigInt(value)).toString(16).padStart(2 * size, "0"), "hex");
/** @param {string} value */
const text = (value) => Buffer.concat([int(2, Buffer.byteLength(value)), Buffer.from(value)]);
/** @param {Buffer[]} parts */
const sized = (...parts) => Buffer.concat([int(4, Buffer.concat(parts).length), ...parts]);

/** @param {Buffer} data */
function crc32c(data) {
  let crc = ~0;
  for (const byte of data) {
    crc ^= byte;
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0);
  }
  return ~crc >>> 0;
}

export class KafkaClient {
  /** @param {number} port */
  constructor(port) {
    this.port = port;
    this.socket = connect(port, "127.0.0.1");
  }

  /**
   * Sends a request, and returns the body of its response.
   * @param {number} key
   * @param {number} version
   * @param {Buffer[]} body
   * @param {number} codeAt the position of the error code in the response; negative from its end
   * @returns {Promise<Buffer>}
   */
  async #request(key, version, body, codeAt) {
    for (let attempt = 0; ; attempt++) {
      // The peer closes idle connections.
      if (!this.socket.writable) this.socket = connect(this.port, "127.0.0.1");
      this.socket.write(sized(int(2, key), int(2, version), int(4, attempt), text(CLIENT_ID), ...body));
      const response = (await once(this.socket, "data", { signal: AbortSignal.timeout(60_000) }))[0].subarray(8);
      const code = response.readInt16BE(codeAt < 0 ? response.length + codeAt : codeAt);
      if (code === 0) return response;
      if (!TRANSIENT.includes(code) || attempt === 100) throw new Error(`request ${key} has failed with error ${code}`);
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }

  /** Leaves a transaction open, with one message in partition 0. @param {string} topic @param {string} id */
  async openTransaction(topic, id) {
    const producer = (await this.#request(22, 0, [text(id), int(4, 600_000)], 4)).subarray(6, 16);
    await this.#request(24, 0, [text(id), producer, int(4, 1), text(topic), int(4, 1), int(4, 0)], -2);
    await this.publishNull(topic, Date.now(), { id, producer });
  }

  /**
   * Publishes a null value with the key `k` to partition 0.
   * @param {string} topic
   * @param {number} time
   * @param {{ id: string, producer: Buffer }} [transaction] with the producer's ID and epoch
   * @param {number[]} [headers] encoded, with their number
   */
  async publishNull(topic, time, transaction, headers = [0]) {
    const sender = transaction ? [transaction.producer, int(4, 0)] : [int(14, -1)];
    const record = Buffer.from([2 * (6 + headers.length), 0, 0, 0, 2, 0x6b, 1, ...headers]);
    const checked = Buffer.concat([int(2, transaction ? 0x10 : 0), int(4, 0), int(8, time), int(8, time), ...sender, int(4, 1), record]);
    const batch = sized(int(8, 0), sized(int(4, -1), int(1, 2), int(4, crc32c(checked)), checked));
    await this.#request(0, 3, [transaction ? text(transaction.id) : int(2, -1), int(2, -1), int(4, 10_000), int(4, 1), text(topic), int(4, 1), int(4, 0), batch], -22);
  }

  /** Commits an offset in partition 0, without being a member. @param {string} topic @param {string} group @param {number} offset */
  async commit(topic, group, offset) {
    await this.#request(8, 2, [text(group), int(4, -1), text(""), int(8, -1), int(4, 1), text(topic), int(4, 1), int(4, 0), int(8, offset), text("")], -2);
  }

  /** Becomes the only member of a group, with partition 0. @param {string} topic @param {string} group */
  async join(topic, group) {
    const subscription = sized(int(2, 0), int(4, 1), text(topic), int(4, -1));
    const joined = await this.#request(11, 2, [text(group), int(4, 300_000), int(4, 300_000), text(""), text("consumer"), int(4, 1), text("range"), subscription], 4);
    // The leader follows the generation and the protocol.
    const leaderAt = 10 + text("range").length;
    const member = joined.subarray(leaderAt, leaderAt + 2 + joined.readInt16BE(leaderAt));
    const assignment = sized(int(2, 0), int(4, 1), text(topic), int(4, 1), int(4, 0), int(4, -1));
    await this.#request(14, 0, [text(group), joined.subarray(6, 10), member, int(4, 1), member, assignment], 0);
  }

  close() {
    this.socket.destroy();
  }
}
