// Waits at a node other than the leader to hear of the next election. A leader whose host vanishes sends nothing more.

import { openStaggered } from "./dial.js";
import { DEDICATED, awaitLeadership } from "./leadership.js";
import { after, sleep } from "./timers.js";
import { ConnectionError } from "./wire.js";
/** @import { Cluster } from "./cluster.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Leadership } from "./leadership.js" */

// All times are in milliseconds.
const DELAY = 100; // before the first attempt, so that a short program makes none
const [MIN_WAIT, MAX_WAIT] = [100, 30000]; // of a WATCH, whatever a node asks for
const GRACE = 2000; // by which its response may be overdue
const [FIRST_PAUSE, MAX_PAUSE] = [50, 30000]; // between attempts to find a node to watch
const MAX_FUTILE_PAUSE = 600000; // likewise, while the only URL leads to the leader
// The pause after an attempt that reached the wrong node. Without it, a search for the leader could alternate with this
// one, and a load balancer that takes two nodes in turn would give each the node that the other wants.
const YIELD = 50;
const MOVE_SPREAD = 1 / 4; // the part of its wait within which the watchers of a node move to another

/**
 * Runs until the cluster is closed. Its failures never disturb the application's connection.
 * @param {Cluster} cluster
 */
export async function watch(cluster) {
  await sleep(DELAY, cluster.changed);
  for (let pause = FIRST_PAUSE; !cluster.closed.aborted;) {
    const [{ changed }, urls] = [cluster, cluster.followerURLs()];
    let longest = MAX_PAUSE;
    const c = await openStaggered(urls, cluster.watchDialer, changed, ({ leadership, clusterId }) => {
      if (leadership && cluster.urls.length === 1 && urls.length === 1) longest = MAX_FUTILE_PAUSE;
      return leadership !== undefined && clusterId === cluster.id && leadership.node !== cluster.leader;
    }, YIELD);
    let delay = pause * (1 + Math.random() / 4);
    pause = Math.min(2 * pause, c ? MAX_PAUSE : longest);
    if (c?.leadership) {
      const openedAt = performance.now();
      const wait = await watchAt(cluster, c, c.leadership);
      // A node that ends each watch at once is full or stopping, and is asked less and less often.
      if (changed.aborted || performance.now() - openedAt >= GRACE) {
        [pause, delay] = [FIRST_PAUSE, Math.random() * wait * MOVE_SPREAD];
      }
    }
    const since = c ? cluster.changed : changed;
    await sleep(delay, since);
    if (since.aborted) pause = FIRST_PAUSE;
  }
}

/**
 * Repeats WATCH until the node fails or becomes the leader, which cannot report its own failure.
 * @param {Cluster} cluster
 * @param {Connection} c
 * @param {Leadership} report from its CONNECT
 * @returns {Promise<number>} the last wait that the node asked for
 */
async function watchAt(cluster, c, report) {
  cluster.watcher = c;
  c.stopLooking?.(); // the requests below are its keepalive
  const leave = () => c.giveUp(new ConnectionError("the watch has ended"));
  const nextWait = () => Math.min(Math.max(report.wait, MIN_WAIT), MAX_WAIT);
  cluster.closed.addEventListener("abort", leave);
  while (!c.over && !cluster.closed.aborted && c.clusterId === cluster.id && report.node !== cluster.leader) {
    const stopTimer = after(nextWait() + GRACE, leave);
    try {
      report = await awaitLeadership(c, report.epoch, nextWait(), DEDICATED);
      cluster.hear(c, report);
    } catch {
      cluster.failed = report.node;
      leave();
    } finally {
      stopTimer();
    }
  }
  cluster.closed.removeEventListener("abort", leave);
  leave();
  return nextWait();
}
