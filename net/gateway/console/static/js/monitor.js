// Follows the cluster on every page, for the status in the sidebar and the list of recent changes.

import { get } from "./api.js";

/** @import { Cluster } from "./types.js" */
/** @import { Tone } from "./dom.js" */

const maxEvents = 8;

/** Changes seen since the console was opened, newest first. @type {{time: string, text: string}[]} */
export const events = [];

/** @type {Cluster | undefined} */
let last;
let lastAsked = 0;
/** @type {Promise<Cluster>} */
let pending;

/** Returns the cluster's state. Calls within a second share one request. */
export function cluster() {
  if (Date.now() - lastAsked > 1000) {
    lastAsked = Date.now();
    pending = /** @type {Promise<Cluster>} */ (get("/cluster")).then(record);
  }
  return pending;
}

/** @param {Cluster} now */
function record(now) {
  for (const text of last ? changes(last, now) : []) events.unshift({ time: now.time, text });
  events.splice(maxEvents);
  return (last = now);
}

/**
 * @param {Cluster} before
 * @param {Cluster} now
 */
function* changes(before, now) {
  for (const [i, node] of now.nodes.entries()) {
    if (node.reachable !== before.nodes[i]?.reachable) yield `Node ${node.node_id} is ${node.reachable ? "reachable again" : "unreachable"}.`;
  }
  if (now.nodes.length && now.leader_id !== before.leader_id) {
    yield now.leader_id < 0 ? "No leader is known." : `Node ${now.leader_id} became the leader in epoch ${now.leader_epoch}.`;
  }
}

/**
 * @param {Cluster} c
 * @returns {[string, Tone]}
 */
export function health(c) {
  if (!c.healthy) return ["Unhealthy", "bad"];
  if (c.quorum_state === "read_only") return ["Read-only", "bad"];
  return c.quorum_state === "soft" || c.nodes.some((node) => !node.reachable) ? ["Degraded", "warn"] : ["Healthy", "good"];
}
