// Decodes deliveries.

import { ID_HEADER, TAG_HEADER, crc32c, decodeBatch } from "./batch.js";
import { Reader, decoder } from "./wire.js";
/** @import { Content } from "./batch.js" */

const RECORD_IS_BATCH = 16;

/** @typedef {{ topic: number, delivery: bigint, ownership: bigint, size: number, message: Message }} Delivery */

/** @type {WeakMap<object, AbortController>} made on demand, and kept apart so that a message can be cloned */
const controllers = new WeakMap();

/**
 * Returns the controller of a message's signal.
 * @param {object} message
 */
export function controllerOf(message) {
  const controller = controllers.get(message) ?? new AbortController();
  controllers.set(message, controller);
  return controller;
}

/** Owns copies of its bytes, so a handler may keep, change or transfer them. */
class Message {
  /**
   * @param {number} partition
   * @param {bigint} sequence
   * @param {number} attempt
   * @param {Content} content
   * @param {number} [storedAt]
   */
  constructor(partition, sequence, attempt, { key, value, headers = [], time = 0 }, storedAt) {
    this.partition = partition;
    this.sequence = sequence;
    this.attempt = attempt;
    this.keyBytes = key?.slice() ?? new Uint8Array();
    this.key = key ? decoder.decode(key) : "";
    this.value = value?.slice() ?? new Uint8Array();
    this.nullKey = key === null;
    this.nullValue = value === null;
    /** @type {[string, Uint8Array | null][]} */
    this.headers = headers.filter(([name]) => name !== TAG_HEADER && name !== ID_HEADER).map(([name, v]) => [name, v && v.slice()]);
    this.tag = headerText(headers, TAG_HEADER) ?? "";
    this.id = headerText(headers, ID_HEADER) ?? "";
    this.time = time > 0 ? new Date(time) : undefined;
    this.storedAt = storedAt === undefined ? undefined : new Date(storedAt);
  }
  get signal() { return controllerOf(this).signal; }
  text() { return decoder.decode(this.value); }
  json() { return JSON.parse(this.text()); }
  /** @param {string} name */
  header(name) { return headerText(this.headers, name); }
}

/**
 * @param {[string, Uint8Array | null][]} headers
 * @param {string} name
 */
function headerText(headers, name) {
  const value = headers.filter((h) => h[0] === name).pop()?.[1];
  return value && decoder.decode(value);
}

/**
 * @param {Uint8Array} key
 * @param {Uint8Array} value
 * @returns {Content}
 */
function single(key, value) { return { key: key.length > 0 ? key : null, value, size: key.length + value.length }; }

/**
 * @param {Reader} r a MSG after its subscription id
 * @returns {Delivery[]}
 */
export function readMsg(r) {
  const [topic, partition, sequence, delivery, attempt, ownership] = [r.u16(), r.u16(), r.u64(), r.u64(), r.u16(), r.u64()];
  r.take(8 + 8 + 2); // producer id, producer sequence, flags
  const content = single(r.take(r.u16()), r.take(r.u32()));
  return [{ topic, delivery, ownership, size: content.size, message: new Message(partition, sequence, attempt, content) }];
}

/**
 * Verifies every stored record (wal/internal/format/record.go) before it returns any message.
 * @param {Reader} r a MSG_BATCH after its subscription id
 * @returns {Delivery[]}
 */
export function readMsgBatch(r) {
  const [topic, partition, first, count, firstDelivery, attempt, ownership] = [r.u32(), r.u16(), r.u64(), r.u32(), r.u64(), r.u16(), r.u64()];
  const deliveries = [];
  let index = 0n;
  while (r.left > 0) {
    const record = new Reader(r.take(r.u32()));
    if (record.u32() !== crc32c(record.b.subarray(4))) throw new Error(`checksum mismatch at partition ${partition}, sequence ${first + index}`);
    const [flags, keyLength, valueLength, sequence, /* producer */, storedAt] =
      [record.u16(), record.u16(), record.u32(), record.u64(), record.take(16), Number(record.i64())];
    if (sequence !== first + index) throw new Error(`partition ${partition} has sequence ${sequence} in place of ${first + index}`);
    record.take(8); // epoch, replication flags, delay
    const [key, value] = [record.take(keyLength), record.take(valueLength)];
    for (const content of flags & RECORD_IS_BATCH ? decodeBatch(value) : [single(key, value)]) {
      const message = new Message(partition, first + index, attempt, content, storedAt);
      deliveries.push({ topic, delivery: firstDelivery + index++, ownership, size: content.size, message });
    }
  }
  if (deliveries.length !== count) throw new Error(`the frame announces ${count} messages but holds ${deliveries.length}`);
  return deliveries;
}
