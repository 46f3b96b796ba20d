import { get } from "../api.js";
import { empty, facts, heading, muted, table } from "../dom.js";
import { bytes, count, duration } from "../format.js";
import { live, pagedList } from "../live.js";
import { cluster } from "../monitor.js";
import { nodeChoice } from "../node-choice.js";
import { listeners } from "../nodes.js";

/** @import { Cluster, Connection, Visit } from "../types.js" */

/** @param {Visit} visit */
export function connectionsPage({ query, signal }) {
  const node = query.get("node") ?? "leader";
  const counts = live(signal, async () => {
    /** @type {Cluster} */
    const c = await (node === "leader" ? cluster() : get("/cluster", signal, { node }));
    return [facts("tiles", Object.fromEntries(listeners(c).map(([name, open]) => [name, count(open)])))];
  });
  return [
    heading("Connections", "In a cluster, producers and consumers connect to the leader.", nodeChoice("/connections", node)),
    counts,
    pagedList(signal, { route: "/connections", query: { node }, filter: "Filter by client, user or address" }, connectionTable),
    muted("HTTP and RocketMQ clients are listed only while they use topics. HTTP also counts consoles and scrapers."),
  ];
}

/** @param {{connections: Connection[], total: number}} page */
const connectionTable = (page) => table(page.connections, {
  Client: (c) => c.client || muted("unnamed"),
  User: (c) => c.user || muted("not authenticated"),
  Address: (c) => c.addr,
  Transport: (c) => c.transport,
  "#Age": (c) => duration(c.age_s * 1000),
  "#Received": (c) => bytes(c.bytes_in),
  "#Sent": (c) => bytes(c.bytes_out),
}, empty("No connections", "No client is connected to this node."));
