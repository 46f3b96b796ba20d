// The client, unless reconnect is off: the interface of a connection, over a series of them.

import { OncePublisher } from "./once.js";
import { Outgoing } from "./outgoing.js";
import { Producer } from "./producer.js";
import { Subscription } from "./subscription.js";
import { RETRY, after, sleep } from "./timers.js";
import { ACCESS_DENIED, AUTH_FAILED, BUSY, BrokerError, ConnectionError, NOT_LEADER, codeOf } from "./wire.js";
/** @import { CancelTarget, RunningOptions, TopicOptions } from "../mortarmq.js" */
/** @import { Data, GroupOptions, Message, PublishOptions, SubscribeOptions } from "../mortarmq.js" */
/** @import { Cluster } from "./cluster.js" */
/** @import { Connection } from "./connection.js" */

const FIRST_BACKOFF = 100;
const LOG_OUTAGE_AFTER = 3000;
const MAX_BACKOFF = 2000; // below the 3 s for which the broker keeps a disconnected member

/**
 * Reports whether the broker closed a connection at a dead letter that the user may not see. Rejoining would succeed,
 * and then stop at the same letter.
 * @param {Connection} connection
 * @param {Error} cause
 */
function isDeadLetterDenied(connection, cause) {
  return codeOf(cause) === ACCESS_DENIED && [...connection.subscriptions.values()].some((sub) => sub.topic.startsWith("$dlq."));
}

export class Session {
  /**
   * @param {Connection} connection
   * @param {Cluster} cluster
   * @param {number} timeout milliseconds for which a call is retried
   */
  constructor(connection, cluster, timeout) {
    this.connection = connection;
    this.cluster = cluster;
    /** @type {Set<AbortController>} the pauses that the next connection ends */
    this.pauses = new Set();
    this.timeout = timeout;
    /** @type {Map<string, Producer>} */
    this.producers = new Map();
    /** @type {Map<string, OncePublisher>} */
    this.oncePublishers = new Map();
    /** @type {Error | undefined} why the session ended */
    this.cause = undefined;
    /** @type {(err: BrokerError) => void} */
    this.onerror = connection.onerror;
    /** @type {((cause: Error) => void) | undefined} */
    this.ondisconnect = undefined;
    /** @type {(() => void) | undefined} */
    this.onreconnect = undefined;
    this.closed = this.run();
  }

  /** @param {string} name */
  topic(name) { return this.retry((c) => c.topic(name)); }

  /**
   * @param {string} name
   * @param {number} [partitions]
   * @param {TopicOptions} [options]
   */
  create(name, partitions, options) { return this.retry((c) => c.create(name, partitions, options)); }

  /**
   * @param {string} topic
   * @param {string} group
   * @param {GroupOptions} [options]
   */
  createGroup(topic, group, options) { return this.retry((c) => c.createGroup(topic, group, options)); }

  /**
   * @param {string} topic
   * @param {Data | null} value
   * @param {PublishOptions} [options]
   */
  async publish(topic, value, options) {
    if (this.cause) throw new ConnectionError("connection closed");
    const message = new Outgoing(value, options);
    if (message.dedup) {
      const publisher = this.oncePublishers.get(topic) ?? new OncePublisher(this, topic);
      this.oncePublishers.set(topic, publisher);
      return publisher.publish(message);
    }
    const producer = this.producers.get(topic) ?? new Producer(this, topic);
    this.producers.set(topic, producer);
    return producer.publish(message);
  }

  /**
   * @param {string} topic
   * @param {CancelTarget} target
   */
  cancel(topic, target) { return this.retry((c) => c.cancel(topic, target)); }

  /**
   * @param {string} topic
   * @param {string} group
   * @param {RunningOptions} [options]
   */
  running(topic, group, options) { return this.retry((c) => c.running(topic, group, options)); }

  /**
   * @param {string} topic
   * @param {string} group
   * @param {(message: Message) => unknown} handler
   * @param {SubscribeOptions} options
   */
  async subscribe(topic, group, handler, options = {}) {
    const sub = new Subscription(this.connection, topic, group, handler, options);
    sub.reconnects = true;
    await this.retry((c) => c.joinFirst(sub, group, options));
    return sub.start();
  }

  close() { this.end(new ConnectionError("connection closed")); }

  /** @param {Error} cause */
  end(cause) {
    if (this.cause) return;
    this.cause = cause;
    for (const producer of [...this.producers.values(), ...this.oncePublishers.values()]) producer.close(cause);
    this.cluster.close();
    this.connection.close();
  }

  /** Replaces each connection that ends, and returns the cause once the session is over. */
  async run() {
    while (!this.cause) {
      const old = this.connection;
      old.onerror = (err) => this.onerror(err);
      const cause = await old.closed;
      if (isDeadLetterDenied(old, cause)) this.end(cause);
      if (this.cause) break;
      queueMicrotask(() => this.ondisconnect?.(cause));
      const stopTimer = after(LOG_OUTAGE_AFTER, () => this.logOutage(cause));
      await this.reconnect();
      stopTimer();
      for (const sub of old.subscriptions.values()) this.resume(sub).catch((err) => this.end(err));
      for (const pause of this.pauses) pause.abort();
    }
    return this.cause;
  }

  /**
   * Keeps a worker that is cut off from looking idle.
   * @param {Error} cause
   */
  logOutage(cause) {
    if (this.ondisconnect || this.cause) return;
    console.error(`the connection to the broker was lost, and none of the given URLs leads to a leader yet: ${cause}`);
  }

  async reconnect() {
    for (let backoff = FIRST_BACKOFF; !this.cause; backoff = Math.min(2 * backoff, MAX_BACKOFF)) {
      if (!this.cluster.winnerIsUntried) await sleep(backoff * (1 + Math.random()) / 2, this.cluster.changed);
      if (this.cause) return;
      try {
        this.connection = await this.cluster.reconnect();
        if (this.cause) this.connection.close();
        else queueMicrotask(() => this.onreconnect?.());
        return;
      } catch (err) {
        if (codeOf(err) === AUTH_FAILED) this.end(/** @type {BrokerError} */ (err));
      }
    }
  }

  /**
   * A deleted group is not recreated, because that would replay its topic. A subscription that is closing rejoins too,
   * so that its running handlers keep their keys.
   * @param {Subscription} sub
   */
  resume(sub) {
    return this.retry(async (c) => {
      if (sub.left) return;
      await c.join(sub, sub.member, false);
      if (sub.left) await sub.leave(); // it left during the join
    }, Infinity);
  }

  /**
   * @template T
   * @param {(connection: Connection) => Promise<T>} call
   */
  async retry(call, timeout = this.timeout) {
    for (const deadline = performance.now() + timeout; !this.cause;) {
      const { connection } = this;
      try {
        return await call(connection);
      } catch (err) {
        if (!this.recovers(connection, err) || performance.now() >= deadline) throw err;
      }
      await this.pause(connection);
    }
    throw new ConnectionError("connection closed");
  }

  /**
   * Waits before a failed request is repeated, but no longer than until there is a new connection.
   * @param {Connection} connection on which it failed
   */
  async pause(connection) {
    if (connection !== this.connection) return;
    const pause = new AbortController();
    this.pauses.add(pause);
    await sleep(RETRY, pause.signal);
    this.pauses.delete(pause);
  }

  /**
   * Reports whether a failed request is worth repeating, and leaves a node that no longer leads.
   * @param {Connection} connection
   * @param {unknown} err
   */
  recovers(connection, err) {
    if (err instanceof BrokerError && err.code === NOT_LEADER) connection.giveUp(err);
    return err === connection.cause || err instanceof ConnectionError || codeOf(err) === NOT_LEADER || BUSY.has(codeOf(err));
  }
}
