import { get, path, via } from "../api.js";
import { dueChart, latencyChart, publishChart, rateChart, stageChart } from "../chart.js";
import { badge, card, columns, empty, facts, h, heading, link, muted, notice, row, table } from "../dom.js";
import { bytes, count, duration, time } from "../format.js";
import { History } from "../history.js";
import { leaderlessNotice, live } from "../live.js";
import { cluster, events, health } from "../monitor.js";
import { allGroups, due, groupLink, groupState } from "./groups.js";
import { sizeColumn } from "./topics.js";

/** @import { Cluster, GroupPage, Topic, Visit } from "../types.js" */

const rankingSize = 5;
const rankingMs = 10_000;

/** @param {Visit} visit */
export function overviewPage({ signal }) {
  const history = new History(signal);
  const summary = live(signal, async () => {
    const [c] = await Promise.all([cluster(), history.refresh()]);
    const [, tone] = health(c);
    return [
      tone !== "good" && notice(tone, ...c.nodes.map((n) => !n.reachable && `Node ${n.node_id} is unreachable. `), `Node ${c.node_id}: ${c.state}.`),
      leaderlessNotice(c.stale),
      facts("tiles", {
        "Published/s": history.rate("published_per_s"), "Acknowledged/s": history.rate("acknowledged_per_s"), Due: count(c.totals.due),
        "Size on disk": bytes(c.totals.disk_bytes), Topics: count(c.totals.topics), Groups: count(c.totals.groups),
      }),
    ];
  });
  const details = live(signal, () => cluster().then(
    (c) => [c.nodes.length > 0 && replication(c), columns(nodeFacts(c), c.nodes.length > 0 && recentChanges())],
    () => [], // the summary shows the error
  ));
  return [
    heading("Overview", ""),
    summary,
    columns(rateChart(signal, history), dueChart(signal, history), latencyChart(signal, history)),
    live(signal, () => rankings(signal).catch(() => []), { every: () => rankingMs }),
    columns(publishChart(signal, history), stageChart(signal, history)),
    details,
  ];
}

/** @param {AbortSignal} signal */
async function rankings(signal) {
  /** @type {[{topics: Topic[]}, GroupPage]} */
  const [{ topics }, { groups }] = await Promise.all([
    get("/topics", signal, { sort: "disk_bytes", limit: rankingSize }), allGroups(signal, { sort: "due", limit: rankingSize })]);
  /**
   * @param {string} title
   * @param {string} route
   * @param {Node} content
   */
  const ranking = (title, route, content) => card("", h("header", {}, h("h2", {}, title), link(route, "Show all")), content);
  return [columns(
    ranking("Largest topics", "/topics?sort=disk_bytes", table(topics, {
      Topic: (t) => link(path`/topics/${t.name}`, t.name), "#Messages": (t) => count(t.messages), "#Size": sizeColumn(topics),
    }, empty("No topics yet", ""), "grid")),
    ranking("Groups with the most due", "/groups?sort=due", table(groups.filter(due), {
      Group: (g) => h("span", {}, groupLink(g), muted(` on ${g.topic}`)), State: groupState, "#Due": (g) => count(due(g)),
    }, empty("Nothing is due", "Every consumer group has caught up."), "grid")),
  )];
}

/** @param {Cluster} c */
function replication(c) {
  /**
   * @param {number | undefined} value
   * @param {(value: number) => string} format
   */
  const known = (value, format) => (value === undefined ? muted("–") : format(value));
  return card("Replication", table(c.nodes, {
    Node: (n) => row(`Node ${n.node_id}`, n.node_id === (via ?? c.node_id) && muted("(this console)")),
    Role: (n) => (!n.reachable ? badge("unreachable", "bad") : n.node_id === c.leader_id ? badge("leader", "good") : badge("follower")),
    "Client address": (n) => n.client_addr,
    Disk: (n) => (n.disk_full ? badge("full", "bad") : n.reachable ? "ok" : muted("–")),
    "#Behind": (n) => known(n.lag_bytes, bytes),
    "#Flush": (n) => known(n.reachable ? n.flush_ms : undefined, duration),
    "#Round trip": (n) => known(n.reachable ? n.round_trip_ms : undefined, duration),
  }));
}

/** @param {Cluster} c */
const nodeFacts = (c) => card(c.nodes.length ? `Node ${c.node_id}` : "Broker", facts("facts", {
  State: c.state, Version: c.version, Uptime: duration(c.uptime_s * 1000), Connections: link("/connections", count(c.connections)),
  "Disk I/O": c.io_backend, "Feature level": c.feature_level,
}));

const recentChanges = () => card("Recent changes", table(events, { Time: (e) => time(e.time), Change: (e) => e.text },
  empty("No changes", "Elections and node failures appear here while the console is open.")));
