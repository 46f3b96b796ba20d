// What a node reports of its cluster's leader, in response to CONNECT and WATCH.

import { Op, frame } from "./wire.js";
/** @import { Connection } from "./connection.js" */
/** @import { Reader } from "./wire.js" */

const HANDOVER = 1; // flag of the result
export const DEDICATED = 1; // flag of WATCH: the connection does nothing else

/**
 * @typedef {object} Leadership
 * @property {number} node the id of the node that reports
 * @property {number} epoch 0 if that node has known no leader
 * @property {number} leader
 * @property {boolean} handover the previous leader will redirect its clients itself
 * @property {number} wait the milliseconds that the node asks a WATCH to wait
 */

/**
 * Leaves out the advertised addresses, which are not those of WebSocket ports.
 * @param {Reader} r
 * @returns {Leadership}
 */
export function readLeadership(r) {
  return { node: r.u16(), epoch: r.u32(), leader: r.u16(), handover: (r.u16() & HANDOVER) !== 0, wait: r.u32() };
}

/**
 * Resolves when the node knows a leader of another epoch, or after wait milliseconds.
 * @param {Connection} c
 * @param {number} epoch
 * @param {number} wait
 */
export async function awaitLeadership(c, epoch, wait, flags = 0) {
  return readLeadership(await c.request(Op.WATCH, frame(Op.WATCH, [4, epoch], [4, wait], [2, flags])));
}
