// The figures that each node knows only of itself: its rack, its disk's free space and stalls, and its connections.

import { get } from "./api.js";
import { h, muted } from "./dom.js";
import { bytes, count } from "./format.js";

/** @import { Cluster } from "./types.js" */

/** @typedef {{node_id: number, reachable?: boolean, disk_full?: boolean}} NodeState */

const askEveryMs = 10_000;

/** The alert on disk space fires below this, on a broker with one shard. */
const lowBytes = 4e9;

/** The alert on disk stalls has this threshold. */
const notableStallPercent = 2;

/**
 * Returns a node's open connections by the name of their listener.
 * @param {Cluster} c
 * @returns {[string, number][]}
 */
export const listeners = ({ listeners: l, connections }) => (l
  ? [["Native", l.native], ["WebSocket", l.websocket], ["Kafka", l.kafka], ["RocketMQ", l.rocketmq], ["HTTP", l.http]]
  : [["Native", connections]]);

export class NodeFigures {
  /** The last response of each node, by id. @type {Map<number, Cluster>} */
  #responses = new Map();
  #askedAt = 0;

  /** @param {AbortSignal} signal */
  constructor(signal) {
    this.signal = signal;
  }

  /**
   * Records one node's response and asks the others. It does not wait for them, because one may hang.
   * @param {Cluster} c
   */
  update(c) {
    this.#responses.set(c.node_id, c);
    if (Date.now() - this.#askedAt < askEveryMs) return;
    this.#askedAt = Date.now();
    for (const { node_id: node } of c.nodes.filter((n) => n.reachable && n.node_id !== c.node_id)) {
      /** @type {Promise<Cluster>} */ (get("/cluster", this.signal, { node })).then(
        (other) => this.#responses.set(node, other),
        () => this.#responses.delete(node));
    }
  }

  /** @param {NodeState[]} nodes */
  #known = (nodes) => nodes.flatMap((n) => (n.reachable !== false && this.#responses.get(n.node_id)) || []);

  /**
   * Returns the rack that a node last reported, if any.
   * @param {NodeState} node
   */
  rack(node) {
    return this.#responses.get(node.node_id)?.rack;
  }

  /**
   * Shows the least free space among some nodes, and for a single node the deleted data that it is still freeing.
   * @param {NodeState[]} nodes
   */
  freeDisk(nodes) {
    const free = Math.min(...this.#known(nodes).map((c) => c.disk_free_bytes ?? Infinity));
    if (free === Infinity) return muted("–");
    const full = nodes.some((n) => n.reachable && n.disk_full);
    const pending = nodes.length === 1 && this.#known(nodes)[0]?.removal_pending_bytes;
    const text = pending ? `${bytes(free)} (freeing ${bytes(pending)})` : bytes(free);
    return h("span", { className: full ? "bad" : free < lowBytes ? "warn" : "" }, text);
  }

  /**
   * Returns the data disks of some nodes, or nothing if each has only one.
   * @param {NodeState[]} nodes
   */
  devices(nodes) {
    const known = this.#known(nodes);
    const all = known.flatMap((c) => (c.devices ?? []).map((device) => ({ node: c.node_id, ...device })));
    return known.some((c) => (c.devices?.length ?? 0) > 1) ? all : [];
  }

  /**
   * Shows the share of the time for which a node's disk has recently stalled.
   * @param {NodeState} node
   */
  diskStalls(node) {
    const percent = this.#known([node])[0]?.disk_stalled_percent;
    if (percent === undefined) return muted("–");
    return h("span", { className: percent >= notableStallPercent ? "warn" : "" }, `${Math.round(percent)}%`);
  }

  /**
   * Shows the connections of all listeners of some nodes.
   * @param {NodeState[]} nodes
   */
  connections(nodes) {
    const open = this.#known(nodes).flatMap(listeners);
    return open.length ? count(open.reduce((sum, [, n]) => sum + n, 0)) : muted("–");
  }
}
