// Routes ids, cancels messages and lists running jobs.

import { text } from "./batch.js";
import { fnv1a, hashKey } from "./hashes.js";
import { CANCEL_OPTIONS, checkOptions } from "./options.js";
import {
  ANY_PARTITION, BrokerError, MAX_ID, MAX_KEY, MESSAGE_FINISHED, Op, UNKNOWN_INCARNATION, UNKNOWN_MESSAGE,
  UNKNOWN_TOPIC, bytes, codeOf, decoder, frame, within,
} from "./wire.js";
/** @import { CancelTarget, RunningOptions, RunningPage, Topic } from "../mortarmq.js" */
/** @import { Connection } from "./connection.js" */

const FOR_IDS = 1; // ends a PARTITIONS request
const LIST_RUNNING = 3; // action of RETRIES
const ALL_PARTITIONS = 1; // flag of RETRIES
const MAX_LISTED = 1000;

/** @type {WeakMap<Topic, number>} the number of partitions over which a topic's ids are spread, which never changes */
const idPartitions = new WeakMap();

/**
 * Sets a message's partition, unless it has one, to where every client looks for its id.
 * @param {Connection} connection
 * @param {Topic} topic
 * @param {{ partition: number, id: Uint8Array, key: Uint8Array, murmur2: boolean }} message
 */
export async function routeById(connection, topic, message) {
  if (message.partition !== ANY_PARTITION) return;
  if (message.key.length > 0) {
    message.partition = hashKey(message, topic) % topic.partitions;
    return;
  }
  message.partition = fnv1a(message.id) % await firstPartitionCount(connection, topic);
}

/**
 * Returns how many partitions a topic was created with.
 * @param {Connection} connection
 * @param {Topic} topic
 */
async function firstPartitionCount(connection, topic) {
  let count = idPartitions.get(topic);
  if (!count) {
    const query = frame(Op.PARTITIONS, [4, topic.id], [8, UNKNOWN_INCARNATION], [1, FOR_IDS]);
    count = (await connection.request(Op.PARTITIONS, query)).u16();
    if (count === 0) throw new BrokerError(UNKNOWN_TOPIC, "the topic was deleted");
    idPartitions.set(topic, count);
  }
  return count;
}

/**
 * Returns the partitions to which a key has led since its topic was created, the current one first.
 * @param {Connection} connection
 * @param {Topic} topic
 * @param {number} hash of the key
 */
async function partitionsOfKey(connection, topic, hash) {
  const length = Math.max(topic.partitions - await firstPartitionCount(connection, topic), 0) + 1;
  return new Set(Array.from({ length }, (_, removed) => hash % (topic.partitions - removed)));
}

/** @param {bigint | number} sequence */
function checkSequence(sequence) {
  if (!(typeof sequence === "bigint" || Number.isSafeInteger(sequence)) || sequence < 1 || sequence >= 2n ** 64n) {
    throw new RangeError(`the sequence is ${sequence}: use a positive integer or BigInt of at most 64 bits`);
  }
  return sequence;
}

/**
 * @param {Connection} connection
 * @param {string} name
 * @param {CancelTarget} target
 */
export async function cancel(connection, name, target) {
  const { id = "", key = "", partition, sequence } = target ?? {};
  if (sequence === undefined ? id === "" : partition === undefined) {
    throw new TypeError("name the message to cancel: give { id }, { id, key } or { partition, sequence }");
  }
  checkOptions("cancel", target, CANCEL_OPTIONS);
  const at = sequence === undefined ? 0 : checkSequence(sequence);
  const m = {
    id: text("id", id, MAX_ID), key: bytes("key", key, MAX_KEY), murmur2: Boolean(target.murmur2),
    partition: partition === undefined ? ANY_PARTITION : within("partition", partition, 0, ANY_PARTITION - 1),
  };
  return connection.withTopic(name, async (topic) => {
    await routeById(connection, topic, m);
    const byKey = partition === undefined && m.key.length > 0;
    // A repeat after the topic has grown may have stored a second copy, so every partition is asked.
    let cancelled, refusal;
    for (const p of byKey ? await partitionsOfKey(connection, topic, hashKey(m, topic)) : [m.partition]) {
      try {
        const result = await connection.request(Op.CANCEL,
          frame(Op.CANCEL, [4, topic.id], [8, UNKNOWN_INCARNATION], [2, p], [8, at], [1, m.id.length], m.id));
        cancelled ??= { partition: p, sequence: result.u64() };
      } catch (err) {
        if (codeOf(err) === MESSAGE_FINISHED) refusal = err;
        else if (codeOf(err) === UNKNOWN_MESSAGE) refusal ??= err;
        else throw err;
      }
    }
    if (!cancelled) throw refusal;
    return cancelled;
  });
}

/**
 * @param {Connection} connection
 * @param {string} name
 * @param {string} group
 * @param {RunningOptions} options
 * @returns {Promise<RunningPage>}
 */
export async function running(connection, name, group, options = {}) {
  checkOptions("running", options, ["limit", "from"]);
  const { limit = 100, from = { partition: 0, sequence: 1n } } = options;
  const g = bytes("group name", group, MAX_KEY);
  if (g.length === 0) throw new RangeError("the group name is empty");
  within("limit", limit, 1, MAX_LISTED);
  within("partition", from.partition, 0, ANY_PARTITION - 1);
  checkSequence(from.sequence);
  const r = await connection.withTopic(name, (topic) => connection.request(Op.RETRIES, frame(Op.RETRIES,
    [4, topic.id], [8, UNKNOWN_INCARNATION], [1, LIST_RUNNING], [2, from.partition], [8, from.sequence], [2, limit],
    [1, g.length], g, [1, ALL_PARTITIONS])));
  const [total, more] = [Number(r.u64()), r.u8()];
  const jobs = Array.from({ length: r.u16() }, () => ({
    partition: r.u16(), sequence: r.u64(), attempt: r.u16(), member: r.u64(), leaseUntil: new Date(Number(r.u64())),
    client: decoder.decode(r.take(r.u8())),
  }));
  const last = jobs[jobs.length - 1];
  return { jobs, total, next: more ? { partition: last.partition, sequence: last.sequence + 1n } : undefined };
}
