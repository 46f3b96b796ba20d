// Creates consumer groups.

import { checkOptions } from "./options.js";
import {
  BrokerError, Declare, GROUP_MISMATCH, LOOKUP, MAX_KEY, Op, bytes, decoder, frame,
} from "./wire.js";
/** @import { GroupOptions } from "../mortarmq.js" */
/** @import { Connection } from "./connection.js" */

/** The broker's name for each setting. The broker checks the values. */
const SETTINGS = new Map([
  ["shared", "shared"], ["ordered", "ordered"], ["maxAttempts", "max_attempts"], ["retry", "retry"],
  ["lease", "lease_ms"], ["maxAge", "max_age_ms"], ["idleExpiry", "idle_expiry_ms"], ["maxMembers", "max_members"],
  ["tags", "tags"], ["maxInFlight", "max_in_flight"], ["maxRatePerMinute", "max_rate_per_minute"],
]);

/**
 * Creates a group unless it exists with the same settings, and reports whether it did.
 * @param {Connection} connection
 * @param {string} topic
 * @param {string} group
 * @param {GroupOptions} options
 */
export async function createGroup(connection, topic, group, { latest = false, ...settings } = {}) {
  const result = await declare(connection, topic, group, 0, encodeSettings(settings), latest);
  const existed = result.u8();
  return !existed;
}

/**
 * Creates a work queue, or checks that the group is one. Settings that an operator can change may differ.
 * @param {Connection} connection
 * @param {string} topic
 * @param {string} group
 * @param {{ ordered: boolean, latest: boolean }} options
 */
export async function requireQueue(connection, topic, group, { ordered, latest }) {
  try {
    await createGroup(connection, topic, group, { shared: true, ordered: ordered || undefined, latest });
  } catch (err) {
    if (!(err instanceof BrokerError) || err.code !== GROUP_MISMATCH) throw err;
    const result = await declare(connection, topic, group, LOOKUP | Declare.DESCRIBE);
    result.u8(); // existed
    const actual = JSON.parse(decoder.decode(result.take(result.u16())));
    if (!actual.shared || (ordered && !actual.ordered)) throw err;
  }
}

/**
 * Returns settings as JSON, or undefined if there are none.
 * @param {Record<string, unknown>} settings
 */
function encodeSettings(settings) {
  checkOptions("a group", settings, ["latest", ...SETTINGS.keys()]);
  const named = Object.entries(settings).filter(([, value]) => value !== undefined).map(([name, value]) => {
    if (typeof value === "number" && !Number.isFinite(value)) { // JSON would make it null, which means the default
      throw new RangeError(`the option ${name} is ${value}: use an integer`);
    }
    return [SETTINGS.get(name), value];
  });
  return named.length > 0 ? bytes("list of settings", JSON.stringify(Object.fromEntries(named)), 0xffff) : undefined;
}

/**
 * Sends a DECLARE for a group, and returns its result after the topic's id and partition count.
 * @param {Connection} connection
 * @param {string} topic
 * @param {string} group
 * @param {number} flags
 * @param {Uint8Array} [settings]
 */
async function declare(connection, topic, group, flags, settings, latest = false) {
  const [t, g] = [bytes("topic name", topic, MAX_KEY), bytes("group name", group, MAX_KEY)];
  if (g.length === 0) throw new RangeError("the group name is empty");
  /** @type {import("./wire.js").Field[]} */
  const tail = settings ? [[2, settings.length], settings] : [];
  flags |= Declare.GROUP | (settings ? Declare.SETTINGS : 0);
  const result = await connection.request(Op.DECLARE,
    frame(Op.DECLARE, [2, t.length], t, [2, 0], [2, flags], ...tail, [2, g.length], g, [1, latest ? 1 : 0]));
  result.take(4);
  return result;
}
