// Creates topics and looks them up.

import { Declare, KEY_HASHES, LOOKUP, MAX_KEY, Op, bytes, decoder, frame, within } from "./wire.js";
/** @import { Topic, TopicOptions } from "../mortarmq.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Field } from "./wire.js" */

/**
 * @param {Connection} connection
 * @param {string} name
 * @param {number} partitions 0 for the count that the topic has, or else the broker's default
 * @param {TopicOptions} options
 */
export async function createTopic(connection, name, partitions, { keyHash, ...unknown }) {
  const [stray] = Object.keys(unknown);
  if (stray) throw new TypeError(`a topic has no option ${stray}: use keyHash`);
  within("number of partitions", partitions, 0, 0xffff);
  if (keyHash === undefined) return declareTopic(connection, name, partitions, 0);
  const settings = bytes("list of settings", JSON.stringify({ key_hash: keyHash }), 0xffff);
  return declareTopic(connection, name, partitions, Declare.SETTINGS, [2, settings.length], settings);
}

/**
 * One response has both the id and the hash, so they belong together even if the topic is being recreated.
 * @param {Connection} connection
 * @param {string} name
 * @returns {Promise<Topic>}
 */
export async function lookUpTopic(connection, name) {
  const describe = connection.features & KEY_HASHES ? Declare.DESCRIBE : 0;
  const result = await declareTopic(connection, name, 0, LOOKUP | describe);
  const topic = { id: result.u16(), partitions: result.u16() };
  if (!describe) return { ...topic, keyHash: "fnv1a" };
  result.u8(); // existed
  const settings = JSON.parse(decoder.decode(result.take(result.u16())));
  return { ...topic, keyHash: settings.key_hash ?? "fnv1a" };
}

/**
 * @param {Connection} connection
 * @param {string} name
 * @param {number} partitions
 * @param {number} flags
 * @param {...Field} tail
 */
export function declareTopic(connection, name, partitions, flags, ...tail) {
  const n = bytes("topic name", name, MAX_KEY);
  return connection.request(Op.DECLARE, frame(Op.DECLARE, [2, n.length], n, [2, partitions], [2, flags], ...tail));
}
