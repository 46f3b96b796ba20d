import { button, empty, heading, muted, row, table, visit } from "../dom.js";
import { bytes, duration } from "../format.js";
import { pagedList } from "../live.js";
import { cluster } from "../monitor.js";

/** @import { Connection, Visit } from "../types.js" */

/** @param {Visit} visit */
export function connectionsPage({ query, signal }) {
  const node = query.get("node") ?? "leader";
  const nodes = row();
  cluster().then((c) => nodes.append(...c.nodes.map(({ node_id: id }) => {
    const choice = button(`Node ${id}${id === c.leader_id ? " (leader)" : ""}`, () => visit(`/connections?node=${id}`));
    return Object.assign(choice, { ariaPressed: String(node === String(id) || (node === "leader" && id === c.node_id)) });
  })), () => {}); // the list shows the error
  return [
    heading("Connections", "In a cluster, producers and consumers connect to the leader.", nodes),
    pagedList(signal, { route: "/connections", query: { node }, filter: "Filter by client, user or address" }, connectionTable),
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
