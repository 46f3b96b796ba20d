// The hashes that choose a key's partition.

const MURMUR_FACTOR = 0x5bd1e995;
const KAFKA_SEED = 0x9747b28c;

/**
 * Returns the hash of protocol.Route.
 * @param {Uint8Array} key
 */
export function fnv1a(key) { return key.reduce((h, b) => Math.imul(h ^ b, 16777619) >>> 0, 2166136261); }

/**
 * Returns the hash of Kafka's Java client: MurmurHash2 without its sign bit.
 * @param {Uint8Array} key
 */
export function murmur2(key) {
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
