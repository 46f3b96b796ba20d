// A member of a group: runs handlers, acknowledges and renews leases.

import { SUBSCRIBE_OPTIONS, checkOptions } from "./options.js";
import { Handlers, insideHandler } from "./handlers.js";
import { Lease } from "./lease.js";
import { FIND, sleep, soon, timeoutError } from "./timers.js";
import { takeTurn } from "./turns.js";
import { BrokerError, CREDIT_BYTES, Credit, MAX_KEY, Op, RELEASE, bytes, frame, within } from "./wire.js";
/** @import { CloseOptions, Message, SubscribeOptions } from "../mortarmq.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Delivery } from "./incoming.js" */
/** @import { Reader } from "./wire.js" */

const FRESH = 0.1; // the part of any job's lease that may have passed when a handler starts
const CONFIRM_POLL = 5; // ms between two checks of whether the last ACKs are confirmed

export class Subscription {
  /**
   * @param {Connection} connection
   * @param {string} topic
   * @param {string} group
   * @param {(message: Message) => unknown} handler
   * @param {SubscribeOptions} options
   */
  constructor(connection, topic, group, handler, options) {
    checkOptions("subscribe", options, SUBSCRIBE_OPTIONS);
    const { credit = 64, latest = false, lease, maxProcessing } = options;
    if (typeof handler !== "function") throw new TypeError("the handler must be a function");
    if (options.ordered && !options.shared) {
      throw new TypeError("the option ordered is for work queues: add shared, or use createGroup for an ordered group");
    }
    this.connection = connection;
    this.handler = handler;
    /** @type {Handlers} */
    this.handlers = options.rejoin instanceof Subscription ? options.rejoin.handlers : new Handlers();
    this.credit = within("credit", credit, 1, 0xffff);
    this.shared = Boolean(options.shared);
    this.sharedCredit = options.credit ?? 1;
    this.leaseOption = lease === undefined ? undefined : within("lease in ms", lease, 1000, 0xffffffff);
    if (maxProcessing !== undefined) within("maxProcessing in ms", maxProcessing, 1, 2 ** 31 - 1);
    this.maxProcessing = maxProcessing;
    this.lease = Infinity; // until the broker has told it
    this.renewedSince = Infinity; // in a work queue, no open lease is older
    this.predecessor = options.rejoin instanceof Subscription ? options.rejoin.partitions : undefined;
    this.topic = topic;
    this.group = bytes("group name", group, MAX_KEY);
    this.latest = latest;
    this.reconnects = false;
    this.leaving = false; // no more handlers start
    this.left = false; // it is no member any more
    /** @type {Promise<void> | undefined} */
    this.closing = undefined;
    this.expired = false; // the timeout of close has passed
    /** @type {Error | undefined} set if handlers were running then */
    this.abandoned = undefined;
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
    /** @type {Set<Lease>} */
    this.open = options.rejoin instanceof Subscription ? options.rejoin.open : new Set();
    /** @type {Promise<unknown> | undefined} the responses for the leases that it asks a new leader for */
    this.resumed = undefined;
    this.begun = new Promise((resolve) => (this.begin = resolve)); // handlers may use what subscribe returns
  }

  /** Returns the leases of handlers that started on a connection which has ended. */
  resumable() { return [...this.open].filter((lease) => lease.resumable && lease.holder.connection.over); }

  /**
   * Takes the result of SUB. Handlers of an earlier connection finish before their partitions continue.
   * @param {Connection} connection
   * @param {Reader} r
   * @param {Lease[]} carried the leases to resume
   */
  joined(connection, r, carried) {
    if (carried.length === 0) this.resumable().forEach((lease) => lease.lose(lease.holder.connection.cause));
    [this.connection, this.lost, this.open] = [connection, new Map(), new Set()];
    [this.id, this.member, this.membership, this.assignment] = [r.u16(), r.u64(), r.u32(), r.u32()];
    this.resumed = carried.length > 0 ? Promise.all(carried.map((lease) => lease.resume(this))) : undefined;
  }

  /**
   * Takes the group's lease. Open messages have deadlines from the previous one, so they are renewed at once.
   * @param {number} lease in ms
   */
  follow(lease) {
    this.lease = Math.min(lease, this.leaseOption ?? lease);
    if (this.lease / 4 < this.connection.pace) this.connection.lookEvery(this.lease / 4);
    this.renew(performance.now(), 0);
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
    if (this.resumed) await this.resumed; // credit tells the leader that no more leases follow
    if (this.leaving) return mq.tell(Op.CREDIT, this.creditFrame(Credit.SET, 0, 0));
    const running = [...this.partitions.values(), ...(this.predecessor?.values() ?? [])];
    let free = this.sharedCredit - running.length;
    /** @type {(mode: number, count: number) => Promise<void> | undefined} */
    const grant = (mode, count) => {
      if (!this.leaving && !mq.over) return mq.tell(Op.CREDIT, this.creditFrame(mode, Math.max(count, 0), CREDIT_BYTES));
    };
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

  /**
   * Starts no more handlers, and leaves the group when the running ones have ended.
   * @param {CloseOptions} [options]
   */
  async close(options) {
    checkOptions("close", options, ["timeout"]);
    const timeout = options?.timeout;
    if (timeout !== undefined) within("timeout in ms", timeout, 0, 2 ** 31 - 1);
    this.closing ??= this.drain();
    if (timeout !== undefined) {
      const timer = setTimeout(() => this.expire(timeout), timeout);
      this.closing.catch(() => {}).then(() => clearTimeout(timer));
    }
    // A handler that awaits this would wait for itself. The subscription then goes on closing without its caller.
    const mayBeHandler = insideHandler() ?? timeout === undefined;
    await (mayBeHandler ? soon(this.closing) : this.closing);
  }

  /** Rejects if handlers had to be abandoned. */
  async drain() {
    if (this.shared && !this.leaving) this.connection.tell(Op.CREDIT, this.creditFrame(Credit.SET, 0, 0));
    this.leaving = true;
    await this.handlers.idle();
    // An outcome may have to be repeated to a busy broker, or brought to a new leader.
    const deadline = performance.now() + FIND;
    while (this.awaitsConfirmation() && performance.now() < deadline) await sleep(CONFIRM_POLL);
    await soon(this.leave());
    if (this.abandoned) throw this.abandoned;
  }

  /** Reports whether the broker has yet to confirm an ACK or NACK, and that is worth waiting for. */
  awaitsConfirmation() {
    if (this.left || this.expired || (this.connection.over && !this.reconnects)) return false;
    return [...this.open].some((lease) => lease.outcome);
  }

  /** @param {number} timeout that of close, in ms */
  expire(timeout) {
    this.expired = true;
    if (this.handlers.jobs.size === 0) return;
    this.abandoned = timeoutError(`a handler was still running ${timeout} ms after close`);
    this.handlers.abandon(this.abandoned);
  }

  /** Ends the membership, so that others take over at once. */
  async leave() {
    const { connection, id } = this;
    this.left = true;
    await connection.request(Op.HEARTBEAT, this.heartbeat(1)).catch((err) => {
      // It has left already, or expires when its heartbeats stop.
      if (!(err instanceof BrokerError || this.reconnects)) throw err;
    });
    if (connection.subscriptions.get(id) === this) connection.subscriptions.delete(id); // the broker reuses the id
  }

  /** @param {number} state */
  heartbeat(state) {
    return frame(Op.HEARTBEAT, [2, this.id], [8, this.member], [4, this.membership], [4, this.assignment], [1, state]);
  }

  /**
   * renew has the broker wait on for what isn't done yet.
   * @param {number} now
   * @param {number} minAge ms since a lease's last renewal
   */
  renew(now, minAge = this.lease / 4) {
    for (const o of this.open) {
      const age = now - o.renewed;
      if (age < minAge) continue;
      const renewal = o.renew(now).catch((err) => {
        if (!o.outcome) o.refused(err); // otherwise its own ACK or NACK may have ended the lease
      });
      if (this.shared && age >= this.lease) o.lateRenewal = renewal.then(() => (o.lateRenewal = undefined));
    }
  }

  /**
   * Gives each job of a work queue nearly its whole lease, whether it runs or waits.
   * @param {number} now
   */
  freshen(now) {
    if (!this.shared || now - this.renewedSince < FRESH * this.lease) return;
    const minAge = FRESH * this.lease / 2; // the other half is the time until the next pass
    this.renew(now, minAge);
    this.renewedSince = now - minAge;
  }

  /**
   * Waits until a handler may start.
   * @param {Lease} lease
   * @param {number} partition
   */
  async awaitTurn(lease, partition) {
    const lane = this.shared ? undefined : `${this.member}/${partition}`;
    const prepare = () => this.connection.prepareToBlock();
    await takeTurn(lane, prepare);
    while (lease.lateRenewal) { // another worker may have the job by now
      await lease.lateRenewal;
      await takeTurn(lane, prepare);
    }
  }

  /** @param {Delivery[]} deliveries */
  deliver(deliveries) {
    for (const d of deliveries) this.handle(d);
  }

  /** @param {Delivery} d */
  handle(d) {
    const { ownership, size, message: m } = d;
    const { partition } = m; // the handler may change the message
    const o = new Lease(this, d);
    const mq = this.connection;
    if (this.shared) { // it may have waited unread while the thread was blocked
      o.renewed = mq.readUpTo;
      this.renewedSince = Math.min(this.renewedSince, o.renewed);
    }
    const lane = this.shared ? o : partition;
    const before = this.partitions.get(lane) ?? this.begun;
    this.partitions.set(lane, before.then(async () => {
      if (!mq.over && !this.leaving) await this.awaitTurn(o, partition);
      // What is skipped comes to another member, or to whoever connects next.
      const gone = mq.over || (this.lost.get(partition) ?? -1n) >= ownership;
      if (this.shared && o.lost) {
        this.open.delete(o);
      } else if (!gone && !this.leaving) {
        mq.outbox.flush(); // the handler may block the thread
        await this.handlers.run(() => this.handler(m), m, o, this.maxProcessing);
        this.connection.catchUp();
      } else if (this.shared && !this.left) {
        o.finish(Op.NACK, [[1, 0], [2, RELEASE]]);
        this.open.delete(o);
      } else if (gone) { // otherwise it is renewed until the member leaves, since an expired lease uses an attempt
        this.open.delete(o);
      }
      this.partitions.delete(o);
      if (!this.leaving) mq.tell(Op.CREDIT, this.creditFrame(Credit.ADD, 1, size));
    }));
  }
}
