// Constants, errors and field encoding of the client protocol (protocol/doc.go). 64-bit numbers are BigInts.

export const Op = {
  CONNECT: 1, DECLARE: 2, PUB: 3, SUB: 4, ACK: 5, NACK: 6, PING: 7, ERR: 8, OK: 9, MSG: 10, HEARTBEAT: 12, NOTICE: 13, CONTROL_ACK: 14, CREDIT: 15,
  PUB_BATCH: 16, MSG_BATCH: 17, LEASE: 35, PARTITIONS: 37, IDENTIFY: 38, REAUTH: 39, RETRIES: 40, PUB_ONCE: 43,
  CANCEL: 44, WATCH: 47,
};
// Feature bits in the result of CONNECT.
export const BASE_FEATURES = 0x75855ece; // those of every broker since release 0.9.0 (protocol.BaseFeatures)
export const IS_CLUSTER_NODE = 1 << 8; // TRANSFER
export const REPORTS_LEADERS = 1 << 19; // WATCH, and a leadership in the result of CONNECT
export const RENEWS_TOKENS = 1 << 22; // the token expires, and REAUTH renews it
export const KEY_HASHES = 1 << 27; // topics may have the setting key_hash
// Topics are looked up on the connection that uses them, so the broker detects a reused id without the incarnation.
export const UNKNOWN_INCARNATION = 2n ** 64n - 1n;
export const ANY_PARTITION = 0xffff;
export const LOOKUP = 2; // flag of DECLARE: create nothing
export const Declare = { SETTINGS: 4, GROUP: 8, DESCRIBE: 128 }; // more flags of DECLARE
export const NO_TOPIC = "$none"; // no topic can have that name, and only a leader with a majority knows that there is none
export const DELAY = 8; // flag of PUB: a delay follows
export const STREAM = 1; // flag of SUB: messages come without being asked for
export const REJOIN = 8; // flag of SUB: it is for a member that has lost its connection
export const PLAIN_BATCHES = 32 | 64; // flags of SUB: deliver stored records, decompressed by the broker
export const SHARED = 256; // flag of SUB: the group is a shared one
export const LEASES = 1024; // flag of SUB: use LEASE, RELEASE and Credit.RESIZE
export const RESUME = 1 << 14; // flag of SUB: the member still has deliveries from an earlier leader
export const SILENT = 1 << 15; // flag of SUB: a job may keep the member from sending anything for its lease
export const RELEASE = 1; // flag of NACK: no attempt is used up
export const Nack = { DELAY: 2, ERROR: 4 }; // flags of NACK: those fields follow
export const NackReason = { LATER: 0, NOW: 1, REJECT: 2 };
export const Credit = { SET: 0, ADD: 1, RESIZE: 2 }; // modes of CREDIT
export const REVOKE = 1; // kind of NOTICE
export const PROGRESS = 1; // flag of ACK: the message is being worked on
export const RESUME_LEASE = 4; // flag of ACK, with PROGRESS: the delivery came from an earlier leader
export const MAX_NAME = 128;
export const MAX_KEY = 255;
export const MAX_ID = 255;
export const MAX_ONCE_BYTES = 1024 * 1024; // of the batches in a PUB_ONCE
export const MIN_DEDUP = 1000;
export const MAX_DEDUP = 7 * 24 * 3600 * 1000;
export const MAX_VALUE = 16 * 1024 * 1024 - 1024;
export const MAX_DELAY = 40 * 24 * 3600 * 1000;
export const MAX_NACK_DELAY = 24 * 3600 * 1000;
export const MAX_NACK_ERROR = 1024;
export const CREDIT_BYTES = 64 * 1024 * 1024; // the most that a broker grants
export const UNKNOWN_TOPIC = 0x0008;
export const UNKNOWN_MEMBER = 0x0026;
export const UNKNOWN_MESSAGE = 0x003a;
export const MESSAGE_FINISHED = 0x003b;
export const LEASE_LOST = new Set([0x0021, 0x0022, 0x0023, UNKNOWN_MEMBER]); // in response to an ACK or NACK
export const SHARED_GROUP = 0x0058;
export const GROUP_MISMATCH = 0x2002;
export const UNKNOWN_GROUP = 0x2005;
export const ACCESS_DENIED = 0x0060;
export const AUTH_FAILED = 0x0006;
export const EXPIRED_TEXT = "the token has expired"; // starts the text of that AUTH_FAILED
export const FENCED_TEXT = "writes are fenced by a final backup"; // only its text identifies that refusal
export const TOKEN_EXPIRED = 0x0061;
export const KEYS_UNAVAILABLE = 0x0062;
export const UNSUPPORTED_VERSION = 0x0004;
export const SEQ_GAP = 0x0010;
export const QUOTA_EXCEEDED = 0x4002;
export const NOT_LEADER = 0x6005;
export const BUSY = new Set([
  0x0027, 0x0031, TOKEN_EXPIRED, 0x2003, 0x2006, 0x4001, 0x4002, 0x4003, 0x4004, 0x6001, 0x6002, 0x6003, 0x6006,
]); // it passes

const HEADER = 5; // bytes of a frame's length and operation
const encoder = new TextEncoder();
export const decoder = new TextDecoder("utf-8", { ignoreBOM: true }); // which means that it is kept

/** BrokerError is a refusal; code is one of the protocol's error codes, such as 0x0008 for an unknown topic. */
export class BrokerError extends Error {
  /**
   * @param {number} code
   * @param {string} message
   */
  constructor(code, message) {
    super(`${message || "refused"} (0x${code.toString(16).padStart(4, "0")})`);
    this.name = "BrokerError";
    this.code = code;
  }
}

/** ConnectionError says that the connection has ended before there was an answer. */
export class ConnectionError extends Error {
  /** @param {string} message */
  constructor(message) {
    super(message);
    this.name = "ConnectionError";
  }
}

/**
 * Returns the protocol's code of a BrokerError, and 0 for anything else.
 * @param {unknown} err
 */
export function codeOf(err) { return err instanceof BrokerError ? err.code : 0; }

/**
 * Reports whether the broker lost its quorum or leadership, which leaves the outcome of a write open.
 * @param {unknown} err
 */
export function mayBeStored(err) { return codeOf(err) >> 12 === 6; }

/**
 * bytes returns a copy of a string's or a buffer's content, of at most so many bytes.
 * @param {string} what
 * @param {unknown} v
 * @param {number} most
 */
export function bytes(what, v, most) {
  let b;
  if (typeof v === "string") b = encoder.encode(v);
  else if (v instanceof ArrayBuffer) b = new Uint8Array(v.slice(0));
  else if (ArrayBuffer.isView(v)) b = new Uint8Array(v.buffer, v.byteOffset, v.byteLength).slice();
  else throw new TypeError(`the ${what} must be a string or bytes: serialize it first, for example with JSON.stringify`);
  if (b.length > most) throw new RangeError(`the ${what} has ${b.length} bytes: the limit is ${most}`);
  return b;
}

/**
 * within returns a whole number that is in its range.
 * @param {string} what
 * @param {number} v
 * @param {number} least
 * @param {number} most
 */
export function within(what, v, least, most) {
  if (!(Number.isInteger(v) && v >= least && v <= most)) throw new RangeError(`the ${what} is ${v}: use an integer from ${least} to ${most}`);
  return v;
}

/** @typedef {[size: number, value: number | bigint] | Uint8Array} Field A big-endian integer, or bytes that are copied as they are. */

/**
 * @param {number} op
 * @param {...Field} fields
 */
export function frame(op, ...fields) {
  const out = pack(fields, HEADER);
  putInteger(out, 0, 4, out.length - 4);
  out[4] = op;
  return out;
}

/**
 * @param {Field[]} fields
 * @param {number} at how many bytes to leave free before them
 */
export function pack(fields, at = 0) {
  const out = new Uint8Array(fields.reduce((n, f) => n + (f instanceof Uint8Array ? f.length : f[0]), at));
  for (const f of fields) {
    if (f instanceof Uint8Array) out.set(f, at);
    else putInteger(out, at, f[0], f[1]);
    at += f instanceof Uint8Array ? f.length : f[0];
  }
  return out;
}

// A view of each frame would move its bytes out of the JavaScript heap, which costs more than the encoding.
const scratch = new DataView(new ArrayBuffer(8));

/**
 * @param {Uint8Array} out
 * @param {number} at
 * @param {number} size 1, 2, 4 or 8
 * @param {number | bigint} value
 */
function putInteger(out, at, size, value) {
  if (size === 8) scratch.setBigUint64(0, BigInt(value));
  else scratch.setUint32(4, Number(value));
  for (let i = 0; i < size; i++) out[at + i] = scratch.getUint8(8 - size + i);
}

// Reader takes a payload apart.
export class Reader {
  /** @param {Uint8Array} b */
  constructor(b) {
    this.b = b;
    this.view = new DataView(b.buffer, b.byteOffset, b.length);
    this.at = 0;
  }
  u8() { return this.view.getUint8((this.at += 1) - 1); }
  u16() { return this.view.getUint16((this.at += 2) - 2); }
  u32() { return this.view.getUint32((this.at += 4) - 4); }
  u64() { return this.view.getBigUint64((this.at += 8) - 8); }
  i64() { return this.view.getBigInt64((this.at += 8) - 8); }
  get left() { return this.b.length - this.at; }
  /** @param {number} n */
  take(n) {
    if (!(n >= 0 && n <= this.left)) throw new RangeError(`a field has length ${n}, but ${this.left} bytes remain`);
    return this.b.subarray(this.at, (this.at += n));
  }
}
