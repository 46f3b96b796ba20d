import { empty, heading, muted, table } from "../dom.js";
import { bytes, duration } from "../format.js";
import { pagedList } from "../live.js";

/** @import { Connection, Visit } from "../types.js" */

/** @param {Visit} visit */
export const connectionsPage = ({ signal }) => [
  heading("Connections", "Native clients of this node. In a cluster, producers and consumers connect to the leader."),
  pagedList(signal, { route: "/connections", filter: "Filter by address or user" }, (/** @type {{connections: Connection[], total: number}} */ page) => table(page.connections, {
    Address: (c) => c.addr,
    User: (c) => c.user || muted("not authenticated"),
    Transport: (c) => c.transport,
    Protocol: (c) => (c.protocol_version ? `version ${c.protocol_version}` : muted("–")),
    "#Age": (c) => duration(c.age_s * 1000),
    "#Received": (c) => bytes(c.bytes_in),
    "#Sent": (c) => bytes(c.bytes_out),
  }, empty("No connections", "No client is connected to this node."))),
];
