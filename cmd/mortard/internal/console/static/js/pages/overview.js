import { chart } from "../chart.js";
import { badge, card, columns, empty, facts, heading, muted, notice, row, table } from "../dom.js";
import { bytes, count, duration, time } from "../format.js";
import { live } from "../live.js";
import { cluster, events, health, lag, latency, rates } from "../monitor.js";

/** @import { Cluster, Visit } from "../types.js" */

/** @param {Visit} visit */
export function overviewPage({ signal }) {
  const summary = live(signal, async () => {
    const c = await cluster();
    const [, tone] = health(c);
    /** @param {number} series */
    const rate = (series) => count(rates.latest(series) ?? 0);
    return [
      tone !== "good" && notice(tone, ...c.nodes.map((n) => !n.reachable && `Node ${n.node_id} is unreachable. `), `This node: ${c.state}.`),
      facts("tiles", {
        "Published/s": rate(0), "Acknowledged/s": rate(1), "Due messages": count(c.totals.due),
        Topics: count(c.totals.topics), Groups: count(c.totals.groups), Connections: count(c.connections),
      }),
    ];
  });
  const details = live(signal, () => cluster().then(
    (c) => [c.nodes.length > 0 && replication(c), columns(thisNode(c), c.nodes.length > 0 && recentChanges())],
    () => [], // the summary shows the error
  ));
  return [
    heading("Overview", ""),
    summary,
    columns(chart(signal, "Messages per second", rates), chart(signal, "Publish to acknowledgement, ms", latency), chart(signal, "Lag, messages", lag)),
    details,
  ];
}

/** @param {Cluster} c */
function replication(c) {
  /**
   * @param {number | undefined} value
   * @param {(value: number) => string} format
   */
  const known = (value, format) => (value === undefined ? muted("–") : format(value));
  return card("Replication", table(c.nodes, {
    Node: (n) => row(`Node ${n.node_id}`, n.node_id === c.node_id && muted("(this one)")),
    Role: (n) => (!n.reachable ? badge("unreachable", "bad") : n.node_id === c.leader_id ? badge("leader", "good") : badge("follower")),
    "Client address": (n) => n.client_addr,
    Disk: (n) => (n.disk_full ? badge("full", "bad") : n.reachable ? "ok" : muted("–")),
    "#Behind": (n) => known(n.lag_bytes, bytes),
    "#Flush": (n) => known(n.reachable ? n.flush_ms : undefined, duration),
    "#Round trip": (n) => known(n.reachable ? n.round_trip_ms : undefined, duration),
  }), c.stale && muted("Only the leader knows the latency and the other nodes' progress."));
}

/** @param {Cluster} c */
const thisNode = (c) => card("This node", facts("facts", {
  State: c.state, Version: c.version, Uptime: duration(c.uptime_s * 1000), "Disk I/O": c.io_backend, "Feature level": c.feature_level,
}));

const recentChanges = () => card("Recent changes", table(events, { Time: (e) => time(e.time), Change: (e) => e.text },
  empty("No changes", "Elections and node failures appear here while the console is open.")));
