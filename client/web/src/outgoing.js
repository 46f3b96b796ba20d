// Validates, routes and encodes a message to publish.

import { encodeBatch } from "./batch.js";
import { hashKey } from "./hashes.js";
import { PUBLISH_OPTIONS, checkOptions } from "./options.js";
import {
  ANY_PARTITION, DELAY, MAX_DEDUP, MAX_DELAY, MAX_ID, MAX_KEY, MAX_ONCE_BYTES, MAX_VALUE, MIN_DEDUP, Op,
  UNKNOWN_INCARNATION, bytes, frame, within,
} from "./wire.js";
/** @import { Data, PublishOptions, Topic } from "../mortarmq.js" */
/** @import { Field } from "./wire.js" */

const NO_ID = new Uint8Array();

export class Outgoing {
  /**
   * @param {Data | null} value
   * @param {PublishOptions} options
   */
  constructor(value, options = {}) {
    checkOptions("publish", options, PUBLISH_OPTIONS);
    const { key = "", partition = ANY_PARTITION, delay = 0 } = options;
    this.key = bytes("key", key, MAX_KEY);
    const v = bytes("value", value === null ? "" : value, MAX_VALUE);
    this.partition = within("partition", partition, 0, ANY_PARTITION);
    this.murmur2 = Boolean(options.murmur2);
    this.delay = within("delay in ms", Math.ceil(delay), 0, MAX_DELAY);
    this.batch = encodeBatch(options.key === undefined ? null : this.key, value === null ? null : v, options);
    this.op = this.batch ? Op.PUB_BATCH : Op.PUB;
    this.payload = this.batch ?? v;
    this.producerId = 0n;
    this.producerSeq = 0;
    this.dedup = 0;
    /** @type {Uint8Array} set only with dedup */
    this.id = NO_ID;
    if (options.dedup !== undefined) {
      if (!options.id) throw new TypeError("the option dedup needs an id, by which the broker recognizes a repeat");
      this.dedup = within("dedup window in ms", options.dedup, MIN_DEDUP, MAX_DEDUP);
      this.id = bytes("id", options.id, MAX_ID);
      within("size in bytes of a message with dedup", this.payload.length, 0, MAX_ONCE_BYTES);
    }
  }

  /**
   * Fixes the partition.
   * @param {Topic} topic
   */
  route(topic) {
    if (this.partition === ANY_PARTITION) {
      const { partitions } = topic;
      this.partition = this.key.length > 0 ? hashKey(this, topic) % partitions : Math.floor(Math.random() * partitions);
    }
    return this.partition;
  }

  /** @param {Topic} topic */
  frame(topic) {
    if (this.murmur2) this.route(topic); // the broker would use the topic's hash
    /** @type {Field[]} */
    const common = [[8, this.producerId], [8, this.producerSeq], [2, this.delay > 0 ? DELAY : 0]];
    /** @type {Field} */
    const delay = [4, this.delay];
    if (this.batch) return frame(this.op, [4, topic.id], [8, UNKNOWN_INCARNATION], [2, this.route(topic)], ...common, delay, this.payload);
    return frame(this.op, [2, topic.id], [2, this.partition], ...common, [2, this.key.length], this.key, [4, this.payload.length], this.payload,
      ...(this.delay > 0 ? [delay] : []));
  }
}
