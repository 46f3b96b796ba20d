// A member of a group: runs handlers, acknowledges and renews leases.

import { nackFields } from "./failure.js";
import { soon } from "./timers.js";
import {
  BrokerError, CREDIT_BYTES, Credit, MAX_KEY, NACK_DETAILS, Op, PROGRESS, RELEASE, TELLS_LEASES, bytes, frame, within,
} from "./wire.js";
/** @import { Message, SubscribeOptions } from "../mortarmq.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Delivery } from "./incoming.js" */
/** @import { Field, Reader } from "./wire.js" */

const UNTOLD_LEASE = 3000; // ms that a lease is taken to last if the broker does not tell it

export class Subscription {
  /**
   * @param {Connection} connection
   * @param {string} topic
   * @param {string} group
   * @param {(message: Message) => unknown} handler
   * @param {SubscribeOptions} options
   */
  constructor(connection, topic, group, handler, options) {
    const { credit = 64, latest = false, lease } = options;
    if (typeof handler !== "function") throw new TypeError("the handler must be a function");
    this.connection = connection;
    this.handler = handler;
    this.credit = within("credit", credit, 1, 0xffff);
    this.shared = false;
    this.sharedCredit = options.credit ?? 1;
    this.leaseOption = lease === undefined ? undefined : within("lease in ms", lease, 1000, 0xffffffff);
    this.lease = Infinity; // until it has joined
    this.negotiated = false; // whether the connection has TELLS_LEASES
    this.predecessor = options.rejoin instanceof Subscription ? options.rejoin.partitions : undefined;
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
    this.negotiated = (connection.features & TELLS_LEASES) !== 0;
    if (!this.negotiated) this.follow(this.leaseOption ?? UNTOLD_LEASE);
  }

  /**
   * Takes the group's lease. Open messages have deadlines from the previous one, so they are renewed at once.
   * @param {number} lease in ms
   */
  follow(lease) {
    this.lease = Math.min(lease, this.leaseOption ?? lease);
    if (this.lease / 4 < this.connection.pace) this.connection.lookEvery(this.lease / 4);
    for (const o of this.open) o.renewed = -Infinity;
    this.renew(performance.now());
  }

  /**
   * @param {number} mode
   * @param {number} count
   * @param {number} size
   */
  creditFrame(mode, count, size) {
    return frame(Op.CREDIT, [2, this.id], [4, this.membership], [8, 0], [1, mode], [2, count], [4, size], [4, 0]);
  }

  /** Grants the credit, before which a shared group sends nothing. Handlers of a lost connection keep their share of it. */
  async openWindow() {
    const mq = this.connection;
    const running = [...this.partitions.values(), ...(this.predecessor?.values() ?? [])];
    let free = this.sharedCredit - running.length;
    /** @type {(mode: number, count: number) => Promise<void> | undefined} */
    const grant = (mode, count) => {
      if (!this.leaving && !mq.over) return mq.tell(Op.CREDIT, this.creditFrame(mode, Math.max(count, 0), CREDIT_BYTES));
    };
    if (!this.negotiated) { // the window cannot grow later
      if (free <= 0) await Promise.race(running);
      await grant(Credit.SET, this.sharedCredit);
      return;
    }
    let granted = grant(Credit.SET, free); // one at a time, since a busy broker has them repeated
    for (const handler of running) {
      handler.then(() => (granted = Promise.resolve(granted).then(() => grant(Credit.RESIZE, ++free))));
    }
  }

  /** Lets handlers run, once the caller of subscribe has its result. */
  start() {
    queueMicrotask(() => queueMicrotask(this.begin));
    return this;
  }

  /** close leaves the group when the handlers have ended, or after 4 s, so that others take over at once. A handler that waits for it waits for itself. */
  async close() {
    if (this.shared && !this.leaving) this.connection.tell(Op.CREDIT, this.creditFrame(Credit.SET, 0, 0));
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
        if (this.shared && this.negotiated) mq.tell(Op.NACK, frame(Op.NACK, ...ids, [1, 0], [2, RELEASE]));
      } else {
        let end;
        try {
          await this.handler(m);
          end = mq.tell(Op.ACK, frame(Op.ACK, ...ids, [2, 0]));
        } catch (err) {
          queueMicrotask(() => console.error(`partition ${partition} sequence ${sequence}, attempt ${attempt}:`, err)); // which may throw, too
          end = mq.tell(Op.NACK, frame(Op.NACK, ...ids, ...nackFields(err, (mq.features & NACK_DETAILS) !== 0)));
        }
        end.then(() => this.open.delete(o));
      }
      this.partitions.delete(o);
      if (!this.leaving) mq.tell(Op.CREDIT, this.creditFrame(Credit.ADD, 1, size));
    }));
  }
}
