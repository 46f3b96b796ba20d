// The hashes that choose a key's partition.

/** @import { Topic } from "../mortarmq.js" */

const MURMUR_FACTOR = 0x5bd1e995;
const KAFKA_SEED = 0x9747b28c;

/**
 * Returns the hash of a message's key: by the topic's function, unless the message has the option murmur2.
 * @param {{ key: Uint8Array, murmur2: boolean }} message
 * @param {Topic} topic
 */
export function hashKey(message, { keyHash }) {
  if (message.murmur2 || keyHash === "murmur2") return murmur2(message.key);
  if (keyHash === "fnv1a") return fnv1a(message.key);
  throw new RangeError(`this client does not know the topic's key hash, ${keyHash}: upgrade it`);
}

/**
 * Returns the hash of protocol.Route.
 * @param {Uint8Array} key
 */
export function fnv1a(key) { return key.reduce((h, b) => Math.imul(h ^ b, 16777619) >>> 0, 2166136261); }

/**
 * Returns the hash of Kafka's Java client: MurmurHash2 without its sign bit.
 * @param {Uint8Array} key
 */
function murmur2(key) {
  let hash = KAFKA_SEED ^ key.length;
  for (let at = 0; at < key.length; at += 4) {
    const word = key.subarray(at, at + 4).reduceRight((w, b) => (w << 8) | b, 0);
    if (at + 4 <= key.length) {
      const mixed = scramble(word);
      hash = scramble(hash) ^ scramble(mixed ^ (mixed >>> 24));
    } else {
      hash = scramble(hash ^ word);
    }
  }
  hash = scramble(hash ^ (hash >>> 13));
  return (hash ^ (hash >>> 15)) & 0x7fffffff;
}

/** @param {number} n */
function scramble(n) { return Math.imul(n, MURMUR_FACTOR); }
