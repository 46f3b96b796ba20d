// A member of a group: runs handlers, acknowledges and renews leases.

import { soon } from "./timers.js";
import { BrokerError, CREDIT_BYTES, MAX_KEY, Op, PROGRESS, bytes, frame, within } from "./wire.js";
/** @import { Message, SubscribeOptions } from "../mortarmq.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Delivery } from "./incoming.js" */
/** @import { Field, Reader } from "./wire.js" */

export class Subscription {
  /**
   * @param {Connection} connection
   * @param {string} topic
   * @param {string} group
   * @param {(message: Message) => unknown} handler
   * @param {SubscribeOptions} options
   */
  constructor(connection, topic, group, handler, options) {
    const { credit = 64, latest = false, lease = 30000 } = options;
    if (typeof handler !== "function") throw new TypeError("the handler must be a function");
    this.connection = connection;
    this.handler = handler;
    this.credit = within("credit", credit, 1, 0xffff);
    this.shared = false;
    this.sharedCredit = options.credit ?? 1;
    this.lease = within("lease in ms", lease, 1000, 0xffffffff);
    this.topic = topic;
    this.group = bytes("group name", group, MAX_KEY);
    this.latest = latest;
    this.reconnects = false;
    this.leaving = false;
    this.id = 0;
    this.member = 0n;
    this.membership = 0;
    this.assignment = 0;
    /** @type {(_?: unknown) => void} */
    this.begin = () => {};
    /** @type {Map<number | object, Promise<void>>} */
    this.partitions = new Map(); // the end of what is being handled, of each partition; in a shared group, of each delivery
    /** @type {Map<number, bigint>} */
    this.lost = new Map(); // the ownership epochs up to which partitions went to others
    /** @type {Set<{ ids: Field[], renewed: number }>} */
    this.open = new Set(); // messages whose end the broker doesn't know yet
    this.begun = new Promise((resolve) => (this.begin = resolve)); // handlers may use what subscribe returns
  }

  /**
   * Takes the result of SUB. Handlers of an earlier connection finish before their partitions continue.
   * @param {Connection} connection
   * @param {Reader} r
   */
  joined(connection, r) {
    [this.connection, this.lost, this.open] = [connection, new Map(), new Set()];
    [this.id, this.member, this.membership, this.assignment] = [r.u16(), r.u64(), r.u32(), r.u32()];
  }

  /** Grants the credit, before which a shared group sends nothing. */
  openWindow() {
    this.connection.tell(Op.CREDIT, frame(Op.CREDIT, [2, this.id], [4, this.membership], [8, 0], [1, 0], [2, this.sharedCredit], [4, CREDIT_BYTES], [4, 0]));
  }

  /** Lets handlers run, once the caller of subscribe has its result. */
  start() {
    queueMicrotask(() => queueMicrotask(this.begin));
    return this;
  }

  /** close leaves the group when the handlers have ended, or after 4 s, so that others take over at once. A handler that waits for it waits for itself. */
  async close() {
    this.leaving = true;
    await soon(Promise.all(this.partitions.values()));
    await this.connection.request(Op.HEARTBEAT, this.heartbeat(1)).catch((err) => {
      if (!(err instanceof BrokerError || this.reconnects)) throw err; // it has left already, or is taken for gone when its heartbeats stay away
    });
    const all = this.connection.subscriptions;
    if (all.get(this.id) === this) all.delete(this.id); // the broker gives the number away at once
  }

  /** @param {number} state */
  heartbeat(state) {
    return frame(Op.HEARTBEAT, [2, this.id], [8, this.member], [4, this.membership], [4, this.assignment], [1, state]);
  }

  /**
   * renew has the broker wait on for what isn't done yet.
   * @param {number} now
   */
  renew(now) {
    for (const o of this.open) {
      if (now - o.renewed < this.lease / 4) continue;
      o.renewed = now;
      this.connection.request(Op.ACK, frame(Op.ACK, ...o.ids, [2, PROGRESS])).catch(() => {}); // the next one comes anyway
    }
  }

  /** @param {Delivery[]} deliveries */
  deliver(deliveries) {
    for (const d of deliveries) this.handle(d);
  }

  /** @param {Delivery} d */
  handle(d) {
    const { topic, delivery, ownership, size, message: m } = d;
    const { partition, sequence, attempt } = m; // the handler may change the message
    /** @type {Field[]} */
    const ids = [[2, this.id], [2, topic], [2, partition], [8, sequence], [8, delivery], [8, ownership]];
    const o = { ids, renewed: performance.now() };
    this.open.add(o);
    const mq = this.connection;
    const lane = this.shared ? o : partition;
    const before = this.partitions.get(lane) ?? this.begun;
    this.partitions.set(lane, before.then(async () => {
      // What is skipped comes to another member, or to whoever connects next.
      if (this.leaving || mq.over || (this.lost.get(partition) ?? -1n) >= ownership) {
        this.open.delete(o);
      } else {
        let end;
        try {
          await this.handler(m);
          end = mq.tell(Op.ACK, frame(Op.ACK, ...ids, [2, 0]));
        } catch (err) {
          queueMicrotask(() => console.error(`partition ${partition} sequence ${sequence}, attempt ${attempt}:`, err)); // which may throw, too
          end = mq.tell(Op.NACK, frame(Op.NACK, ...ids, [1, 0], [2, 0]));
        }
        end.then(() => this.open.delete(o));
      }
      this.partitions.delete(o);
      if (!this.leaving) mq.tell(Op.CREDIT, frame(Op.CREDIT, [2, this.id], [4, this.membership], [8, 0], [1, 1], [2, 1], [4, size], [4, 0]));
    }));
  }
}
