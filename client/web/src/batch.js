// The batch format of internal/batch, without compression.

import { MAX_ID, MAX_VALUE, Reader, bytes, decoder, pack, within } from "./wire.js";
/** @import { PublishOptions } from "../mortarmq.js" */

export const TAG_HEADER = "mortarmq-tag";
export const ID_HEADER = "mortarmq-id";
const VERSION = 1;
const CRC_OFFSET = 34;
const MAX_HEADERS = 1024;
const MAX_HEADER_BYTES = 64 * 1024;

/**
 * One message. Its byte arrays alias the frame.
 * @typedef {object} Content
 * @property {Uint8Array | null} key
 * @property {Uint8Array | null} value
 * @property {number} size its cost in credit
 * @property {[string, Uint8Array | null][]} [headers]
 * @property {number} [time]
 */

const crcTable = Int32Array.from({ length: 256 }, (_, n) => {
  for (let bit = 0; bit < 8; bit++) n = n & 1 ? 0x82f63b78 ^ (n >>> 1) : n >>> 1;
  return n;
});

/** @param {...Uint8Array} parts */
export function crc32c(...parts) {
  let crc = -1;
  for (const b of parts) {
    for (let i = 0; i < b.length; i++) crc = crcTable[(crc ^ b[i]) & 0xff] ^ (crc >>> 8);
  }
  return ~crc >>> 0;
}

/** @param {Uint8Array} batch */
function checksum(batch) { return crc32c(batch.subarray(0, CRC_OFFSET), batch.subarray(CRC_OFFSET + 4)); }

/** @param {number} n a 32-bit integer */
function varint(n) {
  const out = [];
  for (n = ((n << 1) ^ (n >> 31)) >>> 0; n >= 0x80; n >>>= 7) out.push(n | 0x80);
  return Uint8Array.of(...out, n);
}

/** @param {Reader} r */
function readVarint(r) {
  // Time deltas exceed the 32 bits of JavaScript's shifts.
  let b = r.u8(), n = (b & 0x7f) >> 1;
  const negative = b & 1;
  for (let scale = 64; b >= 0x80; scale *= 128) n += ((b = r.u8()) & 0x7f) * scale;
  return negative ? -n - 1 : n;
}

/** @param {Uint8Array | null} b */
function nullable(b) { return b ? [varint(b.length), b] : [varint(-1)]; }

/** @param {Reader} r */
function readNullable(r) {
  const length = readVarint(r);
  return length === -1 ? null : r.take(length);
}

/**
 * @param {string} what
 * @param {unknown} v
 * @param {number} limit
 */
export function text(what, v, limit) {
  if (typeof v !== "string") throw new TypeError(`the ${what} must be a string`);
  return bytes(what, v, limit);
}

/**
 * @param {NonNullable<PublishOptions["headers"]>} headers
 * @returns {[string, Uint8Array | null][]}
 */
function listHeaders(headers) {
  const shape = "the headers must be an object or a list of [name, value] pairs";
  if (typeof headers !== "object" || headers === null) throw new TypeError(shape);
  return Array.from(Symbol.iterator in headers ? headers : Object.entries(headers), (pair) => {
    if (!Array.isArray(pair) || pair.length !== 2) throw new TypeError(shape);
    const [name, value] = pair;
    if (name === TAG_HEADER || name === ID_HEADER) throw new RangeError(`the header name ${name} is reserved: use the tag or id option`);
    return [name, value === null ? null : bytes(`header ${JSON.stringify(name)}`, value, MAX_HEADER_BYTES)];
  });
}

/** The headers in which a Kafka record has its due time. */
const DUE_HEADERS = ["mortarmq-due-ms", "mortarmq-deliver-at-ms"];
/** How many milliseconds this host's clock may lag the broker's. */
const CLOCK_ALLOWANCE = 5000;

/**
 * Refuses headers which say that a message without a delay is not due yet. A time in the past is accepted, so a worker
 * can pass on the headers of a message that it has received.
 * @param {[string, Uint8Array | null][]} headers
 */
function checkDueHeaders(headers) {
  for (const [name, value] of headers) {
    if (!value || !DUE_HEADERS.includes(name)) continue;
    const given = Number(decoder.decode(value));
    const isSeconds = given >= 1e9 && given < 1e10;
    if ((isSeconds ? given * 1000 : given) > Date.now() + CLOCK_ALLOWANCE) {
      throw new RangeError(`the header ${name} is in the future, but delays only Kafka's records: use the delay option`);
    }
  }
}

/**
 * Encodes a batch of one. It returns undefined if the message has no properties, so that any broker can take it.
 * @param {Uint8Array | null} key
 * @param {Uint8Array | null} value
 * @param {PublishOptions} options
 */
export function encodeBatch(key, value, { headers = [], tag = "", id = "", time, delay }) {
  const [list, tagBytes, idBytes] = [listHeaders(headers), text("tag", tag, 255), text("id", id, MAX_ID)];
  if (!delay) checkDueHeaders(list);
  if (id) list.unshift([ID_HEADER, idBytes]);
  if (tag) list.unshift([TAG_HEADER, tagBytes]);
  if (list.length === 0 && time === undefined && value) return undefined;
  if (time !== undefined && !(time instanceof Date && time.getTime() > 0)) throw new TypeError("the time must be a Date after the Unix epoch");

  within("number of headers", list.length, 0, MAX_HEADERS);
  const encoded = pack([varint(list.length), ...list.flatMap(([name, v]) => [...nullable(text("header name", name, MAX_HEADER_BYTES)), ...nullable(v)])]);
  within("size of the headers in bytes", encoded.length, 0, MAX_HEADER_BYTES);
  within("size of value and headers in bytes", (value?.length ?? 0) + (list.length > 0 ? encoded.length : 0) + tagBytes.length, 0, MAX_VALUE);

  const message = pack([new Uint8Array(3), ...nullable(key), ...nullable(value), encoded]); // attributes, time delta and index are 0
  const length = varint(message.length);
  const tags = pack(tag ? [[1, 1], [1, tagBytes.length], tagBytes] : []);
  const ms = time?.getTime() ?? 0;
  const batch = pack([[1, VERSION], [1, 0], [4, 1], [4, length.length + message.length], [4, (key?.length ?? 0) + (value?.length ?? 0)],
    [8, ms], [8, ms], [4, tags.length], [4, 0], tags, length, message]);
  new DataView(batch.buffer).setUint32(CRC_OFFSET, checksum(batch));
  return batch;
}

/**
 * Verifies and decodes a batch.
 * @param {Uint8Array} batch
 * @returns {Content[]}
 */
export function decodeBatch(batch) {
  const r = new Reader(batch);
  const [version, codec, count, /* raw_len, payload_len */, baseTime, /* max_time */, tagsLength, crc] =
    [r.u8(), r.u8(), r.u32(), r.take(8), Number(r.i64()), r.take(8), r.u32(), r.u32()];
  if (crc !== checksum(batch)) throw new Error("batch checksum mismatch");
  if (version !== VERSION || codec !== 0) throw new Error(`batch version ${version} with codec ${codec} is not supported`);
  r.take(tagsLength);
  const contents = [];
  while (contents.length < count) {
    const start = r.at;
    const m = new Reader(r.take(readVarint(r)));
    const [/* attributes */, delta, /* index */, key, value] = [m.u8(), readVarint(m), readVarint(m), readNullable(m), readNullable(m)];
    /** @type {Content["headers"]} */
    const headers = [];
    for (let n = readVarint(m); n > 0; n--) headers.push([decoder.decode(m.take(readVarint(m))), readNullable(m)]);
    contents.push({ key, value, headers, time: baseTime + delta, size: r.at - start });
  }
  if (r.left > 0) throw new Error(`${r.left} bytes follow the batch's ${count} messages`);
  return contents;
}
