// Publishing with the option dedup: the broker stores each id once.

import { routeById } from "./jobs.js";
import { checkPending } from "./producer.js";
import { after } from "./timers.js";
import {
  ANY_PARTITION, BrokerError, ConnectionError, MAX_ONCE_BYTES, Op, QUOTA_EXCEEDED, UNKNOWN_INCARNATION, frame,
  mayBeStored, pack,
} from "./wire.js";
/** @import { PublishResult } from "../mortarmq.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Outgoing } from "./outgoing.js" */
/** @import { Reader } from "./wire.js" */

const MAX_COUNT = 1000; // of messages in a request
const Status = { DUPLICATE: 1, TABLE_FULL: 2 };
const TABLE_FULL_TEXT = "the broker holds too many ids, including those of delayed messages until they are due: " +
  "its log names the topic with the most, and its setting dedup_max_ids raises the limit";

/**
 * @typedef {object} Link A session, or a single connection.
 * @property {Connection} connection
 * @property {(connection: Connection, err: unknown) => boolean} recovers
 * @property {(connection: Connection) => Promise<void>} pause waits before a request that failed there is repeated
 * @property {number} [timeout]
 */

/**
 * @typedef {object} Pending
 * @property {Outgoing} message
 * @property {(result: PublishResult) => void} resolve
 * @property {(err: unknown) => void} reject
 * @property {() => void} [stopTimer]
 * @property {number} [uncertainSince] the start of the first attempt that may have stored it
 * @property {number} [routedIn] the id of the topic in which the client has chosen its partition
 * @property {boolean} [alone] it shares no request, because one that it shared was refused
 */

/** Sends a topic's messages in flights, with one request for each partition. That keeps their order through resends. */
export class OncePublisher {
  /**
   * @param {Link} link
   * @param {string} name
   */
  constructor(link, name) {
    this.link = link;
    this.name = name;
    /** @type {Set<Pending>} in the order of the calls */
    this.pending = new Set();
    this.pendingBytes = 0;
    this.running = false;
    /** @type {unknown} */
    this.lastError = undefined;
  }

  /**
   * @param {Outgoing} message
   * @returns {Promise<PublishResult>}
   */
  publish(message) {
    checkPending(this, message);
    return new Promise((resolve, reject) => {
      const { timeout } = this.link;
      /** @type {Pending} */
      const p = { message, resolve, reject };
      if (timeout) p.stopTimer = after(timeout, () => this.expire(p, `${timeout} ms`));
      this.pending.add(p);
      this.pendingBytes += message.payload.length;
      if (!this.running) this.run();
    });
  }

  async run() {
    this.running = true;
    await undefined; // publishes of the same turn share a flight
    while (this.pending.size > 0) {
      const { connection } = this.link;
      const flight = this.nextFlight();
      try {
        const { id, parts } = await this.route(connection, flight);
        await Promise.all(parts.map((part) => this.send(connection, id, part)));
      } catch (err) {
        await this.refused(connection, flight, err);
      }
    }
    this.running = false;
    this.lastError = undefined;
  }

  nextFlight() {
    const flight = [];
    let size = 0;
    for (const p of this.pending) {
      size += p.message.payload.length;
      if (flight.length === MAX_COUNT || size > MAX_ONCE_BYTES || (p.alone && flight.length > 0)) break;
      flight.push(p);
      if (p.alone) break;
    }
    return flight;
  }

  /**
   * Divides a flight by partition, and leaves out what may no longer be sent.
   * @param {Connection} connection
   * @param {Pending[]} flight
   */
  async route(connection, flight) {
    if (connection.over) throw connection.cause;
    const id = await connection.withTopic(this.name, async (topic) => {
      for (const p of flight) {
        // A recreated topic may have another hash or partition count.
        if (p.routedIn !== undefined && p.routedIn !== topic.id) p.message.partition = ANY_PARTITION;
        if (p.message.partition === ANY_PARTITION) p.routedIn = topic.id;
        await routeById(connection, topic, p.message);
      }
      return topic.id;
    });
    /** @type {Map<number, Pending[]>} */
    const parts = new Map();
    for (const p of flight) {
      const { partition, dedup } = p.message;
      // A resend that arrived after the window would be stored again.
      if (performance.now() - (p.uncertainSince ?? Infinity) > dedup / 2) this.expire(p, "half of its dedup window");
      if (!this.pending.has(p)) continue;
      if (!parts.has(partition)) parts.set(partition, []);
      parts.get(partition)?.push(p);
    }
    return { id, parts: [...parts.values()] };
  }

  /**
   * @param {Connection} connection
   * @param {number} id of the topic for which the messages were routed
   * @param {Pending[]} part messages of one partition
   */
  async send(connection, id, part) {
    const sentAt = performance.now();
    const messages = part.map(({ message: m }) =>
      pack([[4, m.dedup], [4, m.delay], [8, 0], [4, m.payload.length], m.payload]));
    const { partition } = part[0].message;
    try {
      const result = await connection.withTopic(this.name, () => connection.request(Op.PUB_ONCE,
        frame(Op.PUB_ONCE, [4, id], [8, UNKNOWN_INCARNATION], [2, partition], [2, part.length], ...messages)));
      this.settle(part, result);
    } catch (err) {
      if (err === connection.cause || mayBeStored(err)) part.forEach((p) => (p.uncertainSince ??= sentAt));
      await this.refused(connection, part, err);
    }
  }

  /**
   * @param {Pending[]} part
   * @param {Reader} result
   */
  settle(part, result) {
    result.u16(); // count
    for (const p of part) {
      const [sequence, status] = [result.u64(), result.u8()];
      if (!this.remove(p)) continue;
      if (status === Status.TABLE_FULL) {
        p.reject(new BrokerError(QUOTA_EXCEEDED, TABLE_FULL_TEXT));
      } else {
        p.resolve({ partition: p.message.partition, sequence, duplicate: status === Status.DUPLICATE });
      }
    }
  }

  /**
   * @param {Connection} connection
   * @param {Pending[]} part
   * @param {unknown} err
   */
  async refused(connection, part, err) {
    this.lastError = err;
    if (this.link.recovers(connection, err)) {
      await this.link.pause(connection);
    } else if (part.length > 1 && !connection.over && !mayBeStored(err)) {
      part.forEach((p) => (p.alone = true)); // one invalid message must not fail the others
    } else {
      part.forEach((p) => this.fail(p, err));
    }
  }

  /**
   * @param {Pending} p
   * @param {string} limit
   */
  expire(p, limit) {
    const cause = this.lastError ?? "no response";
    this.fail(p, new ConnectionError(`the publish was not confirmed within ${limit}: ${cause}`));
  }

  /**
   * @param {Pending} p
   * @param {unknown} err
   */
  fail(p, err) {
    if (!this.remove(p)) return;
    if (p.uncertainSince !== undefined && err instanceof BrokerError && !mayBeStored(err)) {
      p.reject(new ConnectionError(`the message may be stored, and its resend was refused: ${err.message}`));
    } else {
      p.reject(err);
    }
  }

  /** @param {Pending} p */
  remove(p) {
    if (!this.pending.delete(p)) return false;
    p.stopTimer?.();
    this.pendingBytes -= p.message.payload.length;
    return true;
  }

  /** @param {Error} cause */
  close(cause) {
    for (const p of this.pending) this.fail(p, new ConnectionError(`the publish was not confirmed: ${cause.message}`));
  }
}
