// The MortarMQ client. Code generated from src/ by npm run build. DO NOT EDIT.

// src/options.js
var CONNECT_OPTIONS = ["token", "name", "WebSocket", "reconnect", "retryTimeout"];
var PUBLISH_OPTIONS = ["key", "murmur2", "partition", "delay", "headers", "tag", "id", "dedup", "time"];
var SUBSCRIBE_OPTIONS = ["shared", "ordered", "credit", "latest", "lease", "maxProcessing", "rejoin"];
var CANCEL_OPTIONS = [...PUBLISH_OPTIONS, "sequence", "duplicate"];
var MEANS_DELAY = /^(deliver|due|schedul|visible|countdown|eta|runat|notbefore)/;
var simplify = (name) => name.toLowerCase().replace(/[-_]/g, "");
var letters = (name) => [...new Set(simplify(name))].sort().join("");
function likelyOption(name, known) {
  const given = MEANS_DELAY.test(simplify(name)) ? "delay" : simplify(name);
  return known.find((option) => given.startsWith(simplify(option)) || letters(given) === letters(option)) ?? known.find((option) => simplify(option).startsWith(given));
}
function checkOptions(owner, options, known) {
  if (options === void 0 || options === null) return;
  if (typeof options !== "object" || options instanceof Date) {
    throw new TypeError(`the options of ${owner} must be an object: use ${known.join(", ")}`);
  }
  for (const name in options) {
    if (known.includes(name) || Reflect.get(options, name) === void 0) continue;
    const likely = likelyOption(name, known);
    const advice = likely ? `did you mean ${likely}?` : `use ${known.join(", ")}`;
    throw new TypeError(`${owner} has no option ${name}: ${advice}`);
  }
}

// src/wire.js
var Op = {
  CONNECT: 1,
  DECLARE: 2,
  PUB: 3,
  SUB: 4,
  ACK: 5,
  NACK: 6,
  PING: 7,
  ERR: 8,
  OK: 9,
  MSG: 10,
  HEARTBEAT: 12,
  NOTICE: 13,
  CONTROL_ACK: 14,
  CREDIT: 15,
  PUB_BATCH: 16,
  MSG_BATCH: 17,
  LEASE: 35,
  PARTITIONS: 37,
  IDENTIFY: 38,
  REAUTH: 39,
  RETRIES: 40,
  PUB_ONCE: 43,
  CANCEL: 44,
  WATCH: 47
};
var BASE_FEATURES = 1971674830;
var IS_CLUSTER_NODE = 1 << 8;
var REPORTS_LEADERS = 1 << 19;
var RENEWS_TOKENS = 1 << 22;
var KEY_HASHES = 1 << 27;
var UNKNOWN_INCARNATION = 2n ** 64n - 1n;
var ANY_PARTITION = 65535;
var LOOKUP = 2;
var Declare = { SETTINGS: 4, GROUP: 8, DESCRIBE: 128 };
var NO_TOPIC = "$none";
var DELAY = 8;
var STREAM = 1;
var REJOIN = 8;
var PLAIN_BATCHES = 32 | 64;
var SHARED = 256;
var LEASES = 1024;
var RESUME = 1 << 14;
var SILENT = 1 << 15;
var RELEASE = 1;
var Nack = { DELAY: 2, ERROR: 4 };
var NackReason = { LATER: 0, NOW: 1, REJECT: 2 };
var Credit = { SET: 0, ADD: 1, RESIZE: 2 };
var REVOKE = 1;
var PROGRESS = 1;
var RESUME_LEASE = 4;
var MAX_NAME = 128;
var MAX_KEY = 255;
var MAX_ID = 255;
var MAX_ONCE_BYTES = 1024 * 1024;
var MIN_DEDUP = 1e3;
var MAX_DEDUP = 7 * 24 * 3600 * 1e3;
var MAX_VALUE = 16 * 1024 * 1024 - 1024;
var MAX_DELAY = 40 * 24 * 3600 * 1e3;
var MAX_NACK_DELAY = 24 * 3600 * 1e3;
var MAX_NACK_ERROR = 1024;
var CREDIT_BYTES = 64 * 1024 * 1024;
var UNKNOWN_TOPIC = 8;
var UNKNOWN_MEMBER = 38;
var UNKNOWN_MESSAGE = 58;
var MESSAGE_FINISHED = 59;
var LEASE_LOST = /* @__PURE__ */ new Set([33, 34, 35, UNKNOWN_MEMBER]);
var SHARED_GROUP = 88;
var GROUP_MISMATCH = 8194;
var UNKNOWN_GROUP = 8197;
var ACCESS_DENIED = 96;
var AUTH_FAILED = 6;
var EXPIRED_TEXT = "the token has expired";
var FENCED_TEXT = "writes are fenced by a final backup";
var TOKEN_EXPIRED = 97;
var KEYS_UNAVAILABLE = 98;
var UNSUPPORTED_VERSION = 4;
var SEQ_GAP = 16;
var QUOTA_EXCEEDED = 16386;
var NOT_LEADER = 24581;
var BUSY = /* @__PURE__ */ new Set([
  39,
  49,
  TOKEN_EXPIRED,
  8195,
  8198,
  16385,
  16386,
  16387,
  16388,
  24577,
  24578,
  24579,
  24582
]);
var HEADER = 5;
var encoder = new TextEncoder();
var decoder = new TextDecoder("utf-8", { ignoreBOM: true });
var BrokerError = class extends Error {
  /**
   * @param {number} code
   * @param {string} message
   */
  constructor(code, message) {
    super(`${message || "refused"} (0x${code.toString(16).padStart(4, "0")})`);
    this.name = "BrokerError";
    this.code = code;
  }
};
var ConnectionError = class extends Error {
  /** @param {string} message */
  constructor(message) {
    super(message);
    this.name = "ConnectionError";
  }
};
function codeOf(err) {
  return err instanceof BrokerError ? err.code : 0;
}
function mayBeStored(err) {
  return codeOf(err) >> 12 === 6;
}
function bytes(what, v, most) {
  let b;
  if (typeof v === "string") b = encoder.encode(v);
  else if (v instanceof ArrayBuffer) b = new Uint8Array(v.slice(0));
  else if (ArrayBuffer.isView(v)) b = new Uint8Array(v.buffer, v.byteOffset, v.byteLength).slice();
  else throw new TypeError(`the ${what} must be a string or bytes: serialize it first, for example with JSON.stringify`);
  if (b.length > most) throw new RangeError(`the ${what} has ${b.length} bytes: the limit is ${most}`);
  return b;
}
function within(what, v, least, most) {
  if (!(Number.isInteger(v) && v >= least && v <= most)) throw new RangeError(`the ${what} is ${v}: use an integer from ${least} to ${most}`);
  return v;
}
function frame(op, ...fields) {
  const out = pack(fields, HEADER);
  putInteger(out, 0, 4, out.length - 4);
  out[4] = op;
  return out;
}
function pack(fields, at = 0) {
  const out = new Uint8Array(fields.reduce((n, f) => n + (f instanceof Uint8Array ? f.length : f[0]), at));
  for (const f of fields) {
    if (f instanceof Uint8Array) out.set(f, at);
    else putInteger(out, at, f[0], f[1]);
    at += f instanceof Uint8Array ? f.length : f[0];
  }
  return out;
}
var scratch = new DataView(new ArrayBuffer(8));
function putInteger(out, at, size, value) {
  if (size === 8) scratch.setBigUint64(0, BigInt(value));
  else scratch.setUint32(4, Number(value));
  for (let i = 0; i < size; i++) out[at + i] = scratch.getUint8(8 - size + i);
}
var Reader = class {
  /** @param {Uint8Array} b */
  constructor(b) {
    this.b = b;
    this.view = new DataView(b.buffer, b.byteOffset, b.length);
    this.at = 0;
  }
  u8() {
    return this.view.getUint8((this.at += 1) - 1);
  }
  u16() {
    return this.view.getUint16((this.at += 2) - 2);
  }
  u32() {
    return this.view.getUint32((this.at += 4) - 4);
  }
  u64() {
    return this.view.getBigUint64((this.at += 8) - 8);
  }
  i64() {
    return this.view.getBigInt64((this.at += 8) - 8);
  }
  get left() {
    return this.b.length - this.at;
  }
  /** @param {number} n */
  take(n) {
    if (!(n >= 0 && n <= this.left)) throw new RangeError(`a field has length ${n}, but ${this.left} bytes remain`);
    return this.b.subarray(this.at, this.at += n);
  }
};

// src/groups.js
var SETTINGS = /* @__PURE__ */ new Map([
  ["shared", "shared"],
  ["ordered", "ordered"],
  ["maxAttempts", "max_attempts"],
  ["retry", "retry"],
  ["lease", "lease_ms"],
  ["maxAge", "max_age_ms"],
  ["idleExpiry", "idle_expiry_ms"],
  ["maxMembers", "max_members"],
  ["tags", "tags"],
  ["maxInFlight", "max_in_flight"],
  ["maxRatePerMinute", "max_rate_per_minute"]
]);
async function createGroup(connection, topic, group, { latest = false, ...settings } = {}) {
  const result = await declare(connection, topic, group, 0, encodeSettings(settings), latest);
  const existed = result.u8();
  return !existed;
}
async function requireQueue(connection, topic, group, { ordered, latest }) {
  try {
    await createGroup(connection, topic, group, { shared: true, ordered: ordered || void 0, latest });
  } catch (err) {
    if (!(err instanceof BrokerError) || err.code !== GROUP_MISMATCH) throw err;
    const result = await declare(connection, topic, group, LOOKUP | Declare.DESCRIBE);
    result.u8();
    const actual = JSON.parse(decoder.decode(result.take(result.u16())));
    if (!actual.shared || ordered && !actual.ordered) throw err;
  }
}
function encodeSettings(settings) {
  checkOptions("a group", settings, ["latest", ...SETTINGS.keys()]);
  const named = Object.entries(settings).filter(([, value]) => value !== void 0).map(([name, value]) => {
    if (typeof value === "number" && !Number.isFinite(value)) {
      throw new RangeError(`the option ${name} is ${value}: use an integer`);
    }
    return [SETTINGS.get(name), value];
  });
  return named.length > 0 ? bytes("list of settings", JSON.stringify(Object.fromEntries(named)), 65535) : void 0;
}
async function declare(connection, topic, group, flags, settings, latest = false) {
  const [t, g] = [bytes("topic name", topic, MAX_KEY), bytes("group name", group, MAX_KEY)];
  if (g.length === 0) throw new RangeError("the group name is empty");
  const tail = settings ? [[2, settings.length], settings] : [];
  flags |= Declare.GROUP | (settings ? Declare.SETTINGS : 0);
  const result = await connection.request(
    Op.DECLARE,
    frame(Op.DECLARE, [2, t.length], t, [2, 0], [2, flags], ...tail, [2, g.length], g, [1, latest ? 1 : 0])
  );
  result.take(4);
  return result;
}

// src/batch.js
var TAG_HEADER = "mortarmq-tag";
var ID_HEADER = "mortarmq-id";
var VERSION = 1;
var CRC_OFFSET = 34;
var MAX_HEADERS = 1024;
var MAX_HEADER_BYTES = 64 * 1024;
var crcTable = Int32Array.from({ length: 256 }, (_, n) => {
  for (let bit = 0; bit < 8; bit++) n = n & 1 ? 2197175160 ^ n >>> 1 : n >>> 1;
  return n;
});
function crc32c(...parts) {
  let crc = -1;
  for (const b of parts) {
    for (let i = 0; i < b.length; i++) crc = crcTable[(crc ^ b[i]) & 255] ^ crc >>> 8;
  }
  return ~crc >>> 0;
}
function checksum(batch) {
  return crc32c(batch.subarray(0, CRC_OFFSET), batch.subarray(CRC_OFFSET + 4));
}
function varint(n) {
  const out = [];
  for (n = (n << 1 ^ n >> 31) >>> 0; n >= 128; n >>>= 7) out.push(n | 128);
  return Uint8Array.of(...out, n);
}
function readVarint(r) {
  let b = r.u8(), n = (b & 127) >> 1;
  const negative = b & 1;
  for (let scale = 64; b >= 128; scale *= 128) n += ((b = r.u8()) & 127) * scale;
  return negative ? -n - 1 : n;
}
function nullable(b) {
  return b ? [varint(b.length), b] : [varint(-1)];
}
function readNullable(r) {
  const length = readVarint(r);
  return length === -1 ? null : r.take(length);
}
function text(what, v, limit) {
  if (typeof v !== "string") throw new TypeError(`the ${what} must be a string`);
  return bytes(what, v, limit);
}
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
var DUE_HEADERS = ["mortarmq-due-ms", "mortarmq-deliver-at-ms"];
var CLOCK_ALLOWANCE = 5e3;
function checkDueHeaders(headers) {
  for (const [name, value] of headers) {
    if (!value || !DUE_HEADERS.includes(name)) continue;
    const given = Number(decoder.decode(value));
    const isSeconds = given >= 1e9 && given < 1e10;
    if ((isSeconds ? given * 1e3 : given) > Date.now() + CLOCK_ALLOWANCE) {
      throw new RangeError(`the header ${name} is in the future, but delays only Kafka's records: use the delay option`);
    }
  }
}
function encodeBatch(key, value, { headers = [], tag = "", id = "", time, delay }) {
  const [list, tagBytes, idBytes] = [listHeaders(headers), text("tag", tag, 255), text("id", id, MAX_ID)];
  if (!delay) checkDueHeaders(list);
  if (id) list.unshift([ID_HEADER, idBytes]);
  if (tag) list.unshift([TAG_HEADER, tagBytes]);
  if (list.length === 0 && time === void 0 && value) return void 0;
  if (time !== void 0 && !(time instanceof Date && time.getTime() > 0)) throw new TypeError("the time must be a Date after the Unix epoch");
  within("number of headers", list.length, 0, MAX_HEADERS);
  const encoded = pack([varint(list.length), ...list.flatMap(([name, v]) => [...nullable(text("header name", name, MAX_HEADER_BYTES)), ...nullable(v)])]);
  within("size of the headers in bytes", encoded.length, 0, MAX_HEADER_BYTES);
  within("size of value and headers in bytes", (value?.length ?? 0) + (list.length > 0 ? encoded.length : 0) + tagBytes.length, 0, MAX_VALUE);
  const message = pack([new Uint8Array(3), ...nullable(key), ...nullable(value), encoded]);
  const length = varint(message.length);
  const tags = pack(tag ? [[1, 1], [1, tagBytes.length], tagBytes] : []);
  const ms = time?.getTime() ?? 0;
  const batch = pack([
    [1, VERSION],
    [1, 0],
    [4, 1],
    [4, length.length + message.length],
    [4, (key?.length ?? 0) + (value?.length ?? 0)],
    [8, ms],
    [8, ms],
    [4, tags.length],
    [4, 0],
    tags,
    length,
    message
  ]);
  new DataView(batch.buffer).setUint32(CRC_OFFSET, checksum(batch));
  return batch;
}
function decodeBatch(batch) {
  const r = new Reader(batch);
  const [
    version,
    codec,
    count,
    /* raw_len, payload_len */
    ,
    baseTime,
    /* max_time */
    ,
    tagsLength,
    crc
  ] = [r.u8(), r.u8(), r.u32(), r.take(8), Number(r.i64()), r.take(8), r.u32(), r.u32()];
  if (crc !== checksum(batch)) throw new Error("batch checksum mismatch");
  if (version !== VERSION || codec !== 0) throw new Error(`batch version ${version} with codec ${codec} is not supported`);
  r.take(tagsLength);
  const contents = [];
  while (contents.length < count) {
    const start = r.at;
    const m = new Reader(r.take(readVarint(r)));
    const [
      /* attributes */
      ,
      delta,
      /* index */
      ,
      key,
      value
    ] = [m.u8(), readVarint(m), readVarint(m), readNullable(m), readNullable(m)];
    const headers = [];
    for (let n = readVarint(m); n > 0; n--) headers.push([decoder.decode(m.take(readVarint(m))), readNullable(m)]);
    contents.push({ key, value, headers, time: baseTime + delta, size: r.at - start });
  }
  if (r.left > 0) throw new Error(`${r.left} bytes follow the batch's ${count} messages`);
  return contents;
}

// src/incoming.js
var RECORD_IS_BATCH = 16;
var controllers = /* @__PURE__ */ new WeakMap();
function controllerOf(message) {
  const controller = controllers.get(message) ?? new AbortController();
  controllers.set(message, controller);
  return controller;
}
var Message = class {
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
    this.headers = headers.filter(([name]) => name !== TAG_HEADER && name !== ID_HEADER).map(([name, v]) => [name, v && v.slice()]);
    this.tag = headerText(headers, TAG_HEADER) ?? "";
    this.id = headerText(headers, ID_HEADER) ?? "";
    this.time = time > 0 ? new Date(time) : void 0;
    this.storedAt = storedAt === void 0 ? void 0 : new Date(storedAt);
  }
  get signal() {
    return controllerOf(this).signal;
  }
  text() {
    return decoder.decode(this.value);
  }
  json() {
    return JSON.parse(this.text());
  }
  /** @param {string} name */
  header(name) {
    return headerText(this.headers, name);
  }
};
function headerText(headers, name) {
  const value = headers.filter((h) => h[0] === name).pop()?.[1];
  return value && decoder.decode(value);
}
function single(key, value) {
  return { key: key.length > 0 ? key : null, value, size: key.length + value.length };
}
function readMsg(r) {
  const [topic, partition, sequence, delivery, attempt, ownership] = [r.u16(), r.u16(), r.u64(), r.u64(), r.u16(), r.u64()];
  r.take(8 + 8 + 2);
  const content = single(r.take(r.u16()), r.take(r.u32()));
  return [{ topic, delivery, ownership, size: content.size, message: new Message(partition, sequence, attempt, content) }];
}
function readMsgBatch(r) {
  const [topic, partition, first, count, firstDelivery, attempt, ownership] = [r.u32(), r.u16(), r.u64(), r.u32(), r.u64(), r.u16(), r.u64()];
  const deliveries = [];
  let index = 0n;
  while (r.left > 0) {
    const record = new Reader(r.take(r.u32()));
    if (record.u32() !== crc32c(record.b.subarray(4))) throw new Error(`checksum mismatch at partition ${partition}, sequence ${first + index}`);
    const [
      flags,
      keyLength,
      valueLength,
      sequence,
      /* producer */
      ,
      storedAt
    ] = [record.u16(), record.u16(), record.u32(), record.u64(), record.take(16), Number(record.i64())];
    if (sequence !== first + index) throw new Error(`partition ${partition} has sequence ${sequence} in place of ${first + index}`);
    record.take(8);
    const [key, value] = [record.take(keyLength), record.take(valueLength)];
    for (const content of flags & RECORD_IS_BATCH ? decodeBatch(value) : [single(key, value)]) {
      const message = new Message(partition, first + index, attempt, content, storedAt);
      deliveries.push({ topic, delivery: firstDelivery + index++, ownership, size: content.size, message });
    }
  }
  if (deliveries.length !== count) throw new Error(`the frame announces ${count} messages but holds ${deliveries.length}`);
  return deliveries;
}

// src/hashes.js
var MURMUR_FACTOR = 1540483477;
var KAFKA_SEED = 2538058380;
function hashKey(message, { keyHash }) {
  if (message.murmur2 || keyHash === "murmur2") return murmur2(message.key);
  if (keyHash === "fnv1a") return fnv1a(message.key);
  throw new RangeError(`this client does not know the topic's key hash, ${keyHash}: upgrade it`);
}
function fnv1a(key) {
  return key.reduce((h, b) => Math.imul(h ^ b, 16777619) >>> 0, 2166136261);
}
function murmur2(key) {
  let hash = KAFKA_SEED ^ key.length;
  for (let at = 0; at < key.length; at += 4) {
    const word = key.subarray(at, at + 4).reduceRight((w, b) => w << 8 | b, 0);
    if (at + 4 <= key.length) {
      const mixed = scramble(word);
      hash = scramble(hash) ^ scramble(mixed ^ mixed >>> 24);
    } else {
      hash = scramble(hash ^ word);
    }
  }
  hash = scramble(hash ^ hash >>> 13);
  return (hash ^ hash >>> 15) & 2147483647;
}
function scramble(n) {
  return Math.imul(n, MURMUR_FACTOR);
}

// src/jobs.js
var FOR_IDS = 1;
var LIST_RUNNING = 3;
var ALL_PARTITIONS = 1;
var MAX_LISTED = 1e3;
var idPartitions = /* @__PURE__ */ new WeakMap();
async function routeById(connection, topic, message) {
  if (message.partition !== ANY_PARTITION) return;
  if (message.key.length > 0) {
    message.partition = hashKey(message, topic) % topic.partitions;
    return;
  }
  message.partition = fnv1a(message.id) % await firstPartitionCount(connection, topic);
}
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
async function partitionsOfKey(connection, topic, hash) {
  const length = Math.max(topic.partitions - await firstPartitionCount(connection, topic), 0) + 1;
  return new Set(Array.from({ length }, (_, removed) => hash % (topic.partitions - removed)));
}
function checkSequence(sequence) {
  if (!(typeof sequence === "bigint" || Number.isSafeInteger(sequence)) || sequence < 1 || sequence >= 2n ** 64n) {
    throw new RangeError(`the sequence is ${sequence}: use a positive integer or BigInt of at most 64 bits`);
  }
  return sequence;
}
async function cancel(connection, name, target) {
  const { id = "", key = "", partition, sequence } = target ?? {};
  if (sequence === void 0 ? id === "" : partition === void 0) {
    throw new TypeError("name the message to cancel: give { id }, { id, key } or { partition, sequence }");
  }
  checkOptions("cancel", target, CANCEL_OPTIONS);
  const at = sequence === void 0 ? 0 : checkSequence(sequence);
  const m = {
    id: text("id", id, MAX_ID),
    key: bytes("key", key, MAX_KEY),
    murmur2: Boolean(target.murmur2),
    partition: partition === void 0 ? ANY_PARTITION : within("partition", partition, 0, ANY_PARTITION - 1)
  };
  return connection.withTopic(name, async (topic) => {
    await routeById(connection, topic, m);
    const byKey = partition === void 0 && m.key.length > 0;
    let cancelled, refusal;
    for (const p of byKey ? await partitionsOfKey(connection, topic, hashKey(m, topic)) : [m.partition]) {
      try {
        const result = await connection.request(
          Op.CANCEL,
          frame(Op.CANCEL, [4, topic.id], [8, UNKNOWN_INCARNATION], [2, p], [8, at], [1, m.id.length], m.id)
        );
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
async function running(connection, name, group, options = {}) {
  checkOptions("running", options, ["limit", "from"]);
  const { limit = 100, from = { partition: 0, sequence: 1n } } = options;
  const g = bytes("group name", group, MAX_KEY);
  if (g.length === 0) throw new RangeError("the group name is empty");
  within("limit", limit, 1, MAX_LISTED);
  within("partition", from.partition, 0, ANY_PARTITION - 1);
  checkSequence(from.sequence);
  const r = await connection.withTopic(name, (topic) => connection.request(Op.RETRIES, frame(
    Op.RETRIES,
    [4, topic.id],
    [8, UNKNOWN_INCARNATION],
    [1, LIST_RUNNING],
    [2, from.partition],
    [8, from.sequence],
    [2, limit],
    [1, g.length],
    g,
    [1, ALL_PARTITIONS]
  )));
  const [total, more] = [Number(r.u64()), r.u8()];
  const jobs = Array.from({ length: r.u16() }, () => ({
    partition: r.u16(),
    sequence: r.u64(),
    attempt: r.u16(),
    member: r.u64(),
    leaseUntil: new Date(Number(r.u64())),
    client: decoder.decode(r.take(r.u8()))
  }));
  const last = jobs[jobs.length - 1];
  return { jobs, total, next: more ? { partition: last.partition, sequence: last.sequence + 1n } : void 0 };
}

// src/timers.js
var BEAT = 3e3;
var GIVE_UP = 4e3;
var FIND = 1e4;
var SILENCE = 3e4;
var RETRY = 200;
var LATE = 250;
var MAX_EXTENSIONS = 8;
function every(ms, f) {
  let worker;
  let timer = 0, url = "", ended = false;
  const begin = () => {
    if (!ended) timer = setInterval(f, ms);
  };
  try {
    url = URL.createObjectURL(new Blob([`setInterval(() => postMessage(0), ${ms})`], { type: "text/javascript" }));
    worker = new Worker(url);
    worker.onmessage = f;
    worker.onerror = begin;
  } catch {
    begin();
  }
  return () => {
    ended = true;
    worker?.terminate();
    clearInterval(timer);
    if (url) URL.revokeObjectURL(url);
  };
}
function after(ms, expire) {
  let [due, extensions] = [performance.now() + ms, 0];
  const check = () => {
    const now = performance.now();
    if (now - due <= LATE || extensions++ === MAX_EXTENSIONS) return expire();
    due = now + BEAT;
    timer = setTimeout(check, BEAT);
  };
  let timer = setTimeout(check, ms);
  return () => clearTimeout(timer);
}
function soon(promise) {
  let timer = 0;
  return Promise.race([promise, new Promise((done) => timer = setTimeout(done, GIVE_UP))]).finally(() => clearTimeout(timer));
}
function sleep(ms, signal) {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve();
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, ms);
    signal?.addEventListener("abort", wake);
  });
}
function timeoutError(message) {
  return Object.assign(new Error(message), { name: "TimeoutError" });
}

// src/producer.js
var WINDOW = 1024;
var MAX_COUNT_AGE = 250;
var MAX_PENDING = 1024 * 1024;
var MAX_PENDING_BYTES = 256 * 1024 * 1024;
function checkPending({ name, pending, pendingBytes }, message) {
  if (pending.size >= MAX_PENDING || pendingBytes + message.payload.length > MAX_PENDING_BYTES) {
    throw new RangeError(`too much is waiting to be published to ${name}: the limit is ${MAX_PENDING} messages or 256 MiB; await earlier publishes`);
  }
}
var Producer = class {
  /**
   * @param {Session} session
   * @param {string} name
   */
  constructor(session, name) {
    this.session = session;
    this.name = name;
    this.topic = void 0;
    this.countedAt = -Infinity;
    this.numbering = /* @__PURE__ */ new Map();
    this.pending = /* @__PURE__ */ new Set();
    this.pendingBytes = 0;
    this.running = false;
    this.lastError = void 0;
  }
  /**
   * @param {Outgoing} message
   * @returns {Promise<{ sequence: bigint }>}
   */
  publish(message) {
    checkPending(this, message);
    return new Promise((resolve, reject) => {
      const { timeout } = this.session;
      const expire = () => this.fail(p, new ConnectionError(`the publish was not confirmed within ${timeout} ms: ${this.lastError ?? "no response"}`));
      const p = { message, resolve, reject, stopTimer: after(timeout, expire), maybeStored: false };
      this.pending.add(p);
      this.pendingBytes += message.payload.length;
      if (!this.running) this.run();
    });
  }
  async run() {
    this.running = true;
    await void 0;
    while (this.pending.size > 0) {
      let flight = this.nextFlight();
      this.lastError = void 0;
      while (flight.length > 0) {
        const { connection } = this.session;
        flight = await this.attempt(connection, flight);
        if (flight.length > 0) await this.session.pause(connection);
      }
    }
    this.running = false;
  }
  nextFlight() {
    const flight = [];
    for (const p of this.pending) {
      if (flight.push(p) === WINDOW) break;
    }
    return flight;
  }
  /**
   * Sends a flight once and returns what is still unsettled.
   * @param {Connection} connection
   * @param {Pending[]} flight
   */
  async attempt(connection, flight) {
    const unsettled = () => flight.filter((p) => this.pending.has(p));
    let topic;
    try {
      topic = await connection.topic(this.name);
      await this.refreshCount(connection, topic, flight);
      if (connection.over) throw connection.cause;
    } catch (err) {
      this.lastError = err;
      if (!this.session.recovers(connection, err)) flight.forEach((p) => this.fail(p, err));
      return unsettled();
    }
    if (topic.id !== this.topic?.id || topic.partitions < this.topic.partitions) {
      for (const p of flight) {
        if (p.message.producerSeq > 0) this.fail(p, new BrokerError(UNKNOWN_TOPIC, `the topic ${this.name} was deleted and recreated`));
      }
      this.numbering.clear();
    }
    this.topic = topic;
    flight = unsettled();
    const sent = flight.map((p) => connection.send(this.name, this.number(p.message, topic), topic));
    const results = await Promise.allSettled(sent);
    const blocked = /* @__PURE__ */ new Set();
    for (const [i, result] of results.entries()) {
      const p = flight[i];
      if (result.status === "fulfilled") {
        if (this.remove(p)) p.resolve(result.value);
        continue;
      }
      const code = codeOf(result.reason);
      if (code === SEQ_GAP && blocked.has(p.message.partition)) continue;
      this.lastError = result.reason;
      if (this.session.recovers(connection, result.reason)) {
        p.maybeStored ||= result.reason === connection.cause || mayBeStored(result.reason);
        blocked.add(p.message.partition);
      } else if (code === SEQ_GAP && !p.maybeStored) {
        this.retire(p.message);
      } else {
        this.fail(p, result.reason);
      }
    }
    return unsettled();
  }
  /**
   * Asks for the partition count before keys are hashed over one that may be outdated. Otherwise a key would move only
   * later, and its new messages could overtake those in its old partition.
   * @param {Connection} connection
   * @param {Topic} topic
   * @param {Pending[]} flight
   */
  async refreshCount(connection, topic, flight) {
    const now = performance.now();
    if (now - this.countedAt < MAX_COUNT_AGE) return;
    if (!flight.some(({ message }) => message.key.length > 0 && message.partition === ANY_PARTITION)) return;
    this.countedAt = now;
    await connection.recount(topic);
  }
  /**
   * Gives a message its partition, producer id and sequence, unless it has them.
   * @param {Outgoing} message
   * @param {Topic} topic
   */
  number(message, topic) {
    if (message.producerId === 0n) {
      const partition = message.route(topic);
      const n = this.numbering.get(partition) ?? { id: crypto.getRandomValues(new BigUint64Array(1))[0] >> 1n || 1n, last: 0 };
      this.numbering.set(partition, n);
      [message.producerId, message.producerSeq] = [n.id, ++n.last];
    }
    return message;
  }
  /**
   * Stops using a message's producer id, whose sequence has a gap from here on.
   * @param {Outgoing} message
   */
  retire(message) {
    if (this.numbering.get(message.partition)?.id === message.producerId) this.numbering.delete(message.partition);
    message.producerId = 0n;
  }
  /**
   * @param {Pending} p
   * @param {unknown} err
   */
  fail(p, err) {
    if (!this.remove(p)) return;
    this.retire(p.message);
    p.reject(p.maybeStored && err instanceof BrokerError ? new ConnectionError(`the message may be stored, and its resend was refused: ${err.message}`) : err);
  }
  /** @param {Pending} p */
  remove(p) {
    if (!this.pending.delete(p)) return false;
    p.stopTimer();
    this.pendingBytes -= p.message.payload.length;
    return true;
  }
  /** @param {Error} cause */
  close(cause) {
    for (const p of this.pending) this.fail(p, new ConnectionError(`the publish was not confirmed: ${cause.message}`));
  }
};

// src/once.js
var MAX_COUNT = 1e3;
var Status = { DUPLICATE: 1, TABLE_FULL: 2 };
var TABLE_FULL_TEXT = "the broker holds too many ids, including those of delayed messages until they are due: its log names the topic with the most, and its setting dedup_max_ids raises the limit";
var OncePublisher = class {
  /**
   * @param {Link} link
   * @param {string} name
   */
  constructor(link, name) {
    this.link = link;
    this.name = name;
    this.pending = /* @__PURE__ */ new Set();
    this.pendingBytes = 0;
    this.running = false;
    this.lastError = void 0;
  }
  /**
   * @param {Outgoing} message
   * @returns {Promise<PublishResult>}
   */
  publish(message) {
    checkPending(this, message);
    return new Promise((resolve, reject) => {
      const { timeout } = this.link;
      const p = { message, resolve, reject };
      if (timeout) p.stopTimer = after(timeout, () => this.expire(p, `${timeout} ms`));
      this.pending.add(p);
      this.pendingBytes += message.payload.length;
      if (!this.running) this.run();
    });
  }
  async run() {
    this.running = true;
    await void 0;
    while (this.pending.size > 0) {
      const { connection } = this.link;
      const flight = this.nextFlight();
      try {
        const { id, parts } = await this.route(connection, flight);
        await Promise.all(parts.map((part) => this.send(connection, id, part)));
      } catch (err) {
        await this.refused(connection, flight, err);
      }
    }
    this.running = false;
    this.lastError = void 0;
  }
  nextFlight() {
    const flight = [];
    let size = 0;
    for (const p of this.pending) {
      size += p.message.payload.length;
      if (flight.length === MAX_COUNT || size > MAX_ONCE_BYTES || p.alone && flight.length > 0) break;
      flight.push(p);
      if (p.alone) break;
    }
    return flight;
  }
  /**
   * Divides a flight by partition, and leaves out what may no longer be sent.
   * @param {Connection} connection
   * @param {Pending[]} flight
   */
  async route(connection, flight) {
    if (connection.over) throw connection.cause;
    const id = await connection.withTopic(this.name, async (topic) => {
      for (const p of flight) {
        if (p.routedIn !== void 0 && p.routedIn !== topic.id) p.message.partition = ANY_PARTITION;
        if (p.message.partition === ANY_PARTITION) p.routedIn = topic.id;
        await routeById(connection, topic, p.message);
      }
      return topic.id;
    });
    const parts = /* @__PURE__ */ new Map();
    for (const p of flight) {
      const { partition, dedup } = p.message;
      if (performance.now() - (p.uncertainSince ?? Infinity) > dedup / 2) this.expire(p, "half of its dedup window");
      if (!this.pending.has(p)) continue;
      if (!parts.has(partition)) parts.set(partition, []);
      parts.get(partition)?.push(p);
    }
    return { id, parts: [...parts.values()] };
  }
  /**
   * @param {Connection} connection
   * @param {number} id of the topic for which the messages were routed
   * @param {Pending[]} part messages of one partition
   */
  async send(connection, id, part) {
    const sentAt = performance.now();
    const messages = part.map(({ message: m }) => pack([[4, m.dedup], [4, m.delay], [8, 0], [4, m.payload.length], m.payload]));
    const { partition } = part[0].message;
    try {
      const result = await connection.withTopic(this.name, () => connection.request(
        Op.PUB_ONCE,
        frame(Op.PUB_ONCE, [4, id], [8, UNKNOWN_INCARNATION], [2, partition], [2, part.length], ...messages)
      ));
      this.settle(part, result);
    } catch (err) {
      if (err === connection.cause || mayBeStored(err)) part.forEach((p) => p.uncertainSince ??= sentAt);
      await this.refused(connection, part, err);
    }
  }
  /**
   * @param {Pending[]} part
   * @param {Reader} result
   */
  settle(part, result) {
    result.u16();
    for (const p of part) {
      const [sequence, status] = [result.u64(), result.u8()];
      if (!this.remove(p)) continue;
      if (status === Status.TABLE_FULL) {
        p.reject(new BrokerError(QUOTA_EXCEEDED, TABLE_FULL_TEXT));
      } else {
        p.resolve({ partition: p.message.partition, sequence, duplicate: status === Status.DUPLICATE });
      }
    }
  }
  /**
   * @param {Connection} connection
   * @param {Pending[]} part
   * @param {unknown} err
   */
  async refused(connection, part, err) {
    this.lastError = err;
    if (this.link.recovers(connection, err)) {
      await this.link.pause(connection);
    } else if (part.length > 1 && !connection.over && !mayBeStored(err)) {
      part.forEach((p) => p.alone = true);
    } else {
      part.forEach((p) => this.fail(p, err));
    }
  }
  /**
   * @param {Pending} p
   * @param {string} limit
   */
  expire(p, limit) {
    const cause = this.lastError ?? "no response";
    this.fail(p, new ConnectionError(`the publish was not confirmed within ${limit}: ${cause}`));
  }
  /**
   * @param {Pending} p
   * @param {unknown} err
   */
  fail(p, err) {
    if (!this.remove(p)) return;
    if (p.uncertainSince !== void 0 && err instanceof BrokerError && !mayBeStored(err)) {
      p.reject(new ConnectionError(`the message may be stored, and its resend was refused: ${err.message}`));
    } else {
      p.reject(err);
    }
  }
  /** @param {Pending} p */
  remove(p) {
    if (!this.pending.delete(p)) return false;
    p.stopTimer?.();
    this.pendingBytes -= p.message.payload.length;
    return true;
  }
  /** @param {Error} cause */
  close(cause) {
    for (const p of this.pending) this.fail(p, new ConnectionError(`the publish was not confirmed: ${cause.message}`));
  }
};

// src/outbox.js
var MAX_JOINED = 16 << 10;
var Outbox = class {
  /** @param {WebSocket} socket */
  constructor(socket) {
    this.socket = socket;
    this.frames = [];
    this.size = 0;
  }
  /**
   * Sends a frame before the event loop's next turn. The caller must not change it afterwards.
   * @param {Uint8Array<ArrayBuffer>} frame
   */
  add(frame2) {
    if (this.size + frame2.length > MAX_JOINED) this.flush();
    this.size += frame2.length;
    if (this.frames.push(frame2) === 1) this.flushSoon();
  }
  /** Lets a caller that awaits the sender add its frame too, as the CREDIT after a handler's ACK does. */
  async flushSoon() {
    await void 0;
    await void 0;
    this.flush();
  }
  flush() {
    const { frames } = this;
    if (frames.length === 0) return;
    this.frames = [];
    this.size = 0;
    this.socket.send(frames.length === 1 ? frames[0] : pack(frames));
  }
};

// src/outgoing.js
var NO_ID = new Uint8Array();
var Outgoing = class {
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
    this.batch = encodeBatch(options.key === void 0 ? null : this.key, value === null ? null : v, options);
    this.op = this.batch ? Op.PUB_BATCH : Op.PUB;
    this.payload = this.batch ?? v;
    this.producerId = 0n;
    this.producerSeq = 0;
    this.dedup = 0;
    this.id = NO_ID;
    if (options.dedup !== void 0) {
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
    if (this.murmur2) this.route(topic);
    const common = [[8, this.producerId], [8, this.producerSeq], [2, this.delay > 0 ? DELAY : 0]];
    const delay = [4, this.delay];
    if (this.batch) return frame(this.op, [4, topic.id], [8, UNKNOWN_INCARNATION], [2, this.route(topic)], ...common, delay, this.payload);
    return frame(
      this.op,
      [2, topic.id],
      [2, this.partition],
      ...common,
      [2, this.key.length],
      this.key,
      [4, this.payload.length],
      this.payload,
      ...this.delay > 0 ? [delay] : []
    );
  }
};

// src/failure.js
var RetryAfter = class extends Error {
  /**
   * @param {number} delay in ms
   * @param {string} [message]
   * @param {ErrorOptions} [options]
   */
  constructor(delay, message = `retry after ${delay} ms`, options = void 0) {
    super(message, options);
    this.name = "RetryAfter";
    this.delay = within("delay in ms", delay, 0, MAX_NACK_DELAY);
  }
};
var Reject = class extends Error {
  /**
   * @param {string} [message]
   * @param {ErrorOptions} [options]
   */
  constructor(message = void 0, options = void 0) {
    super(message, options);
    this.name = "Reject";
  }
};
function errorText(err) {
  const text2 = new Uint8Array(MAX_NACK_ERROR);
  try {
    return text2.subarray(0, new TextEncoder().encodeInto(String(err), text2).written);
  } catch {
    return text2.subarray(0, 0);
  }
}
function nackFields(err) {
  const delay = err instanceof RetryAfter ? Math.min(Math.ceil(err.delay), MAX_NACK_DELAY) : void 0;
  const details = [];
  let flags = 0;
  if (delay !== void 0 && delay > 0) {
    flags |= Nack.DELAY;
    details.push([4, delay]);
  }
  const text2 = errorText(err);
  if (text2.length > 0) {
    flags |= Nack.ERROR;
    details.push([2, text2.length], text2);
  }
  const retry = delay === 0 ? NackReason.NOW : NackReason.LATER;
  return [[1, err instanceof Reject ? NackReason.REJECT : retry], [2, flags], ...details];
}

// src/runtime.js
var runtime = (
  /** @type {Runtime} */
  globalThis
);

// src/handlers.js
var hooks = runtime.process?.getBuiltinModule?.("node:async_hooks");
var currentJob = hooks && new hooks.AsyncLocalStorage();
function insideHandler() {
  return currentJob && (currentJob.getStore()?.running ?? false);
}
async function callWithin(limit, call, message) {
  let timer = 0;
  const overdue = new Promise((_, reject) => {
    timer = setTimeout(() => {
      const reason = timeoutError(`the handler exceeded maxProcessing of ${limit} ms`);
      reject(reason);
      controllerOf(message).abort(reason);
    }, limit);
    Object(timer).unref?.();
  });
  try {
    await Promise.race([overdue, call()]);
  } finally {
    clearTimeout(timer);
  }
}
var Handlers = class {
  constructor() {
    this.jobs = /* @__PURE__ */ new Set();
    this.waiters = [];
  }
  /**
   * Calls the handler, and sends its ACK or NACK.
   * @param {() => unknown} handle
   * @param {Message} message
   * @param {Lease} lease
   * @param {number} [limit] the option maxProcessing
   */
  async run(handle, message, lease, limit) {
    const { partition, sequence, attempt } = message;
    const report = (what) => console.error(`partition ${partition} sequence ${sequence}, attempt ${attempt}:`, what);
    const job = { lease, message, running: true };
    this.jobs.add(job);
    lease.resumable = true;
    lease.onlost = (cause) => report(`the lease was lost, so the message may be delivered again: ${cause}`);
    const call = () => currentJob ? currentJob.run(job, handle) : handle();
    try {
      await (limit === void 0 ? call() : callWithin(limit, call, message));
      this.end(job, Op.ACK, [[2, 0]]);
    } catch (err) {
      queueMicrotask(() => report(err));
      this.fail(job, err);
    }
  }
  /** Resolves when no handler is running. */
  async idle() {
    if (this.jobs.size > 0) await new Promise((resolve) => this.waiters.push(resolve));
  }
  /**
   * Stops waiting for the running handlers. Their attempts fail, because leaving the group would use none, and a
   * message that no handler ever finishes would circulate forever.
   * @param {Error} reason
   */
  abandon(reason) {
    for (const job of this.jobs) {
      controllerOf(job.message).abort(reason);
      this.fail(job, reason);
    }
  }
  /**
   * @param {Job} job
   * @param {unknown} err
   */
  fail(job, err) {
    this.end(job, Op.NACK, nackFields(err));
  }
  /**
   * @param {Job} job
   * @param {number} op
   * @param {import("./wire.js").Field[]} fields
   */
  end(job, op, fields) {
    if (!this.jobs.delete(job)) return;
    job.running = false;
    job.lease.finish(op, fields);
    if (this.jobs.size === 0) this.waiters.splice(0).forEach((resolve) => resolve());
  }
};

// src/lease.js
var Lease = class {
  /**
   * @param {Holder} holder
   * @param {Delivery} d
   */
  constructor({ connection, id, open: open2 }, d) {
    this.holder = { connection, id, open: open2 };
    this.ids = [[2, d.topic], [2, d.message.partition], [8, d.message.sequence], [8, d.delivery], [8, d.ownership]];
    this.renewed = performance.now();
    this.lost = false;
    this.lateRenewal = void 0;
    this.resumable = false;
    this.outcome = void 0;
    this.onlost = void 0;
    open2.add(this);
  }
  /**
   * Reports the loss of the lease, once.
   * @param {unknown} cause
   */
  lose(cause) {
    this.lost = true;
    this.onlost?.(cause);
    this.onlost = void 0;
  }
  /** @param {unknown} err why a request about the lease failed */
  refused(err) {
    if (LEASE_LOST.has(codeOf(err))) this.lose(err);
  }
  /** @param {number} now */
  renew(now, flags = 0) {
    const { connection, id } = this.holder;
    this.renewed = now;
    return connection.request(Op.ACK, frame(Op.ACK, [2, id], ...this.ids, [2, PROGRESS | flags]));
  }
  /**
   * Sends an ACK or NACK. Without a connection it is kept for resume.
   * @param {number} op
   * @param {Field[]} fields those after the ids
   */
  async finish(op, fields) {
    const { connection, id, open: open2 } = this.holder;
    this.outcome = { op, fields };
    if (connection.over || !open2.has(this)) return;
    if (op === Op.NACK) this.resumable = false;
    await connection.tell(op, frame(op, [2, id], ...this.ids, ...fields), (err) => this.refused(err));
    if (!connection.over) open2.delete(this);
  }
  /**
   * Asks a new leader for the lease, so that no other member gets the message or a later one of its key.
   * After a refusal, the message is delivered again.
   * @param {Holder} holder
   */
  async resume({ connection, id, open: open2 }) {
    this.holder.open.delete(this);
    this.holder = { connection, id, open: open2.add(this) };
    const response = this.renew(performance.now(), RESUME_LEASE);
    if (this.outcome) this.finish(this.outcome.op, this.outcome.fields);
    await response.catch((err) => {
      this.refused(err);
      if (!connection.over) open2.delete(this);
    });
  }
};

// src/turns.js
var TURN_LENGTH = 5;
var setImmediate = runtime.process?.getBuiltinModule?.("node:timers").setImmediate;
var channel;
var lastTurn = Promise.resolve();
var current = { lane: void 0, end: 0 };
function takeTurn(lane, prepare) {
  if (lane && lane === current.lane && performance.now() < current.end) return;
  lastTurn = lastTurn.then(async () => {
    await new Promise(schedule);
    if (prepare()) await new Promise(schedule);
    current = { lane, end: performance.now() + TURN_LENGTH };
  });
  return lastTurn;
}
function schedule(task) {
  if (setImmediate) {
    setImmediate(task);
  } else if (typeof MessageChannel === "function") {
    const { port1, port2 } = channel ??= new MessageChannel();
    port1.onmessage = () => {
      port1.onmessage = null;
      task();
    };
    port2.postMessage(0);
  } else {
    setTimeout(task);
  }
}

// src/subscription.js
var FRESH = 0.1;
var CONFIRM_POLL = 5;
var Subscription = class _Subscription {
  /**
   * @param {Connection} connection
   * @param {string} topic
   * @param {string} group
   * @param {(message: Message) => unknown} handler
   * @param {SubscribeOptions} options
   */
  constructor(connection, topic, group, handler, options) {
    checkOptions("subscribe", options, SUBSCRIBE_OPTIONS);
    const { credit = 64, latest = false, lease, maxProcessing } = options;
    if (typeof handler !== "function") throw new TypeError("the handler must be a function");
    if (options.ordered && !options.shared) {
      throw new TypeError("the option ordered is for work queues: add shared, or use createGroup for an ordered group");
    }
    this.connection = connection;
    this.handler = handler;
    this.handlers = options.rejoin instanceof _Subscription ? options.rejoin.handlers : new Handlers();
    this.credit = within("credit", credit, 1, 65535);
    this.shared = Boolean(options.shared);
    this.sharedCredit = options.credit ?? 1;
    this.leaseOption = lease === void 0 ? void 0 : within("lease in ms", lease, 1e3, 4294967295);
    if (maxProcessing !== void 0) within("maxProcessing in ms", maxProcessing, 1, 2 ** 31 - 1);
    this.maxProcessing = maxProcessing;
    this.lease = Infinity;
    this.renewedSince = Infinity;
    this.predecessor = options.rejoin instanceof _Subscription ? options.rejoin.partitions : void 0;
    this.topic = topic;
    this.group = bytes("group name", group, MAX_KEY);
    this.latest = latest;
    this.reconnects = false;
    this.leaving = false;
    this.left = false;
    this.closing = void 0;
    this.expired = false;
    this.abandoned = void 0;
    this.id = 0;
    this.member = 0n;
    this.membership = 0;
    this.assignment = 0;
    this.begin = () => {
    };
    this.partitions = /* @__PURE__ */ new Map();
    this.lost = /* @__PURE__ */ new Map();
    this.open = options.rejoin instanceof _Subscription ? options.rejoin.open : /* @__PURE__ */ new Set();
    this.resumed = void 0;
    this.begun = new Promise((resolve) => this.begin = resolve);
  }
  /** Returns the leases of handlers that started on a connection which has ended. */
  resumable() {
    return [...this.open].filter((lease) => lease.resumable && lease.holder.connection.over);
  }
  /**
   * Takes the result of SUB. Handlers of an earlier connection finish before their partitions continue.
   * @param {Connection} connection
   * @param {Reader} r
   * @param {Lease[]} carried the leases to resume
   */
  joined(connection, r, carried) {
    if (carried.length === 0) this.resumable().forEach((lease) => lease.lose(lease.holder.connection.cause));
    [this.connection, this.lost, this.open] = [connection, /* @__PURE__ */ new Map(), /* @__PURE__ */ new Set()];
    [this.id, this.member, this.membership, this.assignment] = [r.u16(), r.u64(), r.u32(), r.u32()];
    this.resumed = carried.length > 0 ? Promise.all(carried.map((lease) => lease.resume(this))) : void 0;
  }
  /**
   * Takes the group's lease. Open messages have deadlines from the previous one, so they are renewed at once.
   * @param {number} lease in ms
   */
  follow(lease) {
    this.lease = Math.min(lease, this.leaseOption ?? lease);
    if (this.lease / 4 < this.connection.pace) this.connection.lookEvery(this.lease / 4);
    this.renew(performance.now(), 0);
  }
  /**
   * @param {number} mode
   * @param {number} count
   * @param {number} size
   */
  creditFrame(mode, count, size) {
    return frame(Op.CREDIT, [2, this.id], [4, this.membership], [8, 0], [1, mode], [2, count], [4, size], [4, 0]);
  }
  /** Grants the credit, before which a shared group sends nothing. Handlers of a lost connection keep their share of it. */
  async openWindow() {
    const mq = this.connection;
    if (this.resumed) await this.resumed;
    if (this.leaving) return mq.tell(Op.CREDIT, this.creditFrame(Credit.SET, 0, 0));
    const running2 = [...this.partitions.values(), ...this.predecessor?.values() ?? []];
    let free = this.sharedCredit - running2.length;
    const grant = (mode, count) => {
      if (!this.leaving && !mq.over) return mq.tell(Op.CREDIT, this.creditFrame(mode, Math.max(count, 0), CREDIT_BYTES));
    };
    let granted = grant(Credit.SET, free);
    for (const handler of running2) {
      handler.then(() => granted = Promise.resolve(granted).then(() => grant(Credit.RESIZE, ++free)));
    }
  }
  /** Lets handlers run, once the caller of subscribe has its result. */
  start() {
    queueMicrotask(() => queueMicrotask(this.begin));
    return this;
  }
  /**
   * Starts no more handlers, and leaves the group when the running ones have ended.
   * @param {CloseOptions} [options]
   */
  async close(options) {
    checkOptions("close", options, ["timeout"]);
    const timeout = options?.timeout;
    if (timeout !== void 0) within("timeout in ms", timeout, 0, 2 ** 31 - 1);
    this.closing ??= this.drain();
    if (timeout !== void 0) {
      const timer = setTimeout(() => this.expire(timeout), timeout);
      this.closing.catch(() => {
      }).then(() => clearTimeout(timer));
    }
    const mayBeHandler = insideHandler() ?? timeout === void 0;
    await (mayBeHandler ? soon(this.closing) : this.closing);
  }
  /** Rejects if handlers had to be abandoned. */
  async drain() {
    if (this.shared && !this.leaving) this.connection.tell(Op.CREDIT, this.creditFrame(Credit.SET, 0, 0));
    this.leaving = true;
    await this.handlers.idle();
    const deadline = performance.now() + FIND;
    while (this.awaitsConfirmation() && performance.now() < deadline) await sleep(CONFIRM_POLL);
    await soon(this.leave());
    if (this.abandoned) throw this.abandoned;
  }
  /** Reports whether the broker has yet to confirm an ACK or NACK, and that is worth waiting for. */
  awaitsConfirmation() {
    if (this.left || this.expired || this.connection.over && !this.reconnects) return false;
    return [...this.open].some((lease) => lease.outcome);
  }
  /** @param {number} timeout that of close, in ms */
  expire(timeout) {
    this.expired = true;
    if (this.handlers.jobs.size === 0) return;
    this.abandoned = timeoutError(`a handler was still running ${timeout} ms after close`);
    this.handlers.abandon(this.abandoned);
  }
  /** Ends the membership, so that others take over at once. */
  async leave() {
    const { connection, id } = this;
    this.left = true;
    await connection.request(Op.HEARTBEAT, this.heartbeat(1)).catch((err) => {
      if (!(err instanceof BrokerError || this.reconnects)) throw err;
    });
    if (connection.subscriptions.get(id) === this) connection.subscriptions.delete(id);
  }
  /** @param {number} state */
  heartbeat(state) {
    return frame(Op.HEARTBEAT, [2, this.id], [8, this.member], [4, this.membership], [4, this.assignment], [1, state]);
  }
  /**
   * renew has the broker wait on for what isn't done yet.
   * @param {number} now
   * @param {number} minAge ms since a lease's last renewal
   */
  renew(now, minAge = this.lease / 4) {
    for (const o of this.open) {
      const age = now - o.renewed;
      if (age < minAge) continue;
      const renewal = o.renew(now).catch((err) => {
        if (!o.outcome) o.refused(err);
      });
      if (this.shared && age >= this.lease) o.lateRenewal = renewal.then(() => o.lateRenewal = void 0);
    }
  }
  /**
   * Gives each job of a work queue nearly its whole lease, whether it runs or waits.
   * @param {number} now
   */
  freshen(now) {
    if (!this.shared || now - this.renewedSince < FRESH * this.lease) return;
    const minAge = FRESH * this.lease / 2;
    this.renew(now, minAge);
    this.renewedSince = now - minAge;
  }
  /**
   * Waits until a handler may start.
   * @param {Lease} lease
   * @param {number} partition
   */
  async awaitTurn(lease, partition) {
    const lane = this.shared ? void 0 : `${this.member}/${partition}`;
    const prepare = () => this.connection.prepareToBlock();
    await takeTurn(lane, prepare);
    while (lease.lateRenewal) {
      await lease.lateRenewal;
      await takeTurn(lane, prepare);
    }
  }
  /** @param {Delivery[]} deliveries */
  deliver(deliveries) {
    for (const d of deliveries) this.handle(d);
  }
  /** @param {Delivery} d */
  handle(d) {
    const { ownership, size, message: m } = d;
    const { partition } = m;
    const o = new Lease(this, d);
    const mq = this.connection;
    if (this.shared) {
      o.renewed = mq.readUpTo;
      this.renewedSince = Math.min(this.renewedSince, o.renewed);
    }
    const lane = this.shared ? o : partition;
    const before = this.partitions.get(lane) ?? this.begun;
    this.partitions.set(lane, before.then(async () => {
      if (!mq.over && !this.leaving) await this.awaitTurn(o, partition);
      const gone = mq.over || (this.lost.get(partition) ?? -1n) >= ownership;
      if (this.shared && o.lost) {
        this.open.delete(o);
      } else if (!gone && !this.leaving) {
        mq.outbox.flush();
        await this.handlers.run(() => this.handler(m), m, o, this.maxProcessing);
        this.connection.catchUp();
      } else if (this.shared && !this.left) {
        o.finish(Op.NACK, [[1, 0], [2, RELEASE]]);
        this.open.delete(o);
      } else if (gone) {
        this.open.delete(o);
      }
      this.partitions.delete(o);
      if (!this.leaving) mq.tell(Op.CREDIT, this.creditFrame(Credit.ADD, 1, size));
    }));
  }
};

// src/topics.js
async function createTopic(connection, name, partitions, { keyHash, ...unknown }) {
  const [stray] = Object.keys(unknown);
  if (stray) throw new TypeError(`a topic has no option ${stray}: use keyHash`);
  within("number of partitions", partitions, 0, 65535);
  if (keyHash === void 0) return declareTopic(connection, name, partitions, 0);
  const settings = bytes("list of settings", JSON.stringify({ key_hash: keyHash }), 65535);
  return declareTopic(connection, name, partitions, Declare.SETTINGS, [2, settings.length], settings);
}
async function lookUpTopic(connection, name) {
  const describe = connection.features & KEY_HASHES ? Declare.DESCRIBE : 0;
  const result = await declareTopic(connection, name, 0, LOOKUP | describe);
  const topic = { id: result.u16(), partitions: result.u16() };
  if (!describe) return { ...topic, keyHash: "fnv1a" };
  result.u8();
  const settings = JSON.parse(decoder.decode(result.take(result.u16())));
  return { ...topic, keyHash: settings.key_hash ?? "fnv1a" };
}
function declareTopic(connection, name, partitions, flags, ...tail) {
  const n = bytes("topic name", name, MAX_KEY);
  return connection.request(Op.DECLARE, frame(Op.DECLARE, [2, n.length], n, [2, partitions], [2, flags], ...tail));
}

// src/connection.js
var RECOUNT = 1e4;
var Queue = class {
  constructor() {
    this.items = [];
    this.gone = 0;
  }
  get length() {
    return this.items.length - this.gone;
  }
  get first() {
    return this.items[this.gone];
  }
  /** @param {Request} item */
  push(item) {
    this.items.push(item);
  }
  shift() {
    const item = (
      /** @type {Request} */
      this.items[this.gone]
    );
    this.items[this.gone++] = void 0;
    if (this.gone > 1e3 && this.gone > this.length) [this.items, this.gone] = [this.items.slice(this.gone), 0];
    return item;
  }
};
var Connection = class {
  /** @param {WebSocket} socket */
  constructor(socket) {
    this.socket = socket;
    this.outbox = new Outbox(socket);
    this.over = false;
    this.cause = void 0;
    this.features = 0;
    this.otherLeader = void 0;
    this.oneURL = false;
    this.url = "";
    this.clusterId = "";
    this.onfenced = () => {
    };
    this.leadership = void 0;
    this.pace = BEAT;
    this.ended = () => {
    };
    this.pieces = [];
    this.had = 0;
    this.wants = 4;
    this.waiting = new Queue();
    this.topics = /* @__PURE__ */ new Map();
    this.oncePublishers = /* @__PURE__ */ new Map();
    this.subscriptions = /* @__PURE__ */ new Map();
    this.joining = 0;
    this.early = /* @__PURE__ */ new Map();
    this.earlyLeases = /* @__PURE__ */ new Map();
    this.closed = new Promise((resolve) => this.ended = resolve);
    socket.onmessage = (e) => this.receive(new Uint8Array(e.data));
    socket.onerror = null;
    socket.onclose = (e) => this.end(new ConnectionError(`connection closed${e.reason ? ": " + e.reason : ""}`));
    this.heard = this.looked = this.kept = this.beaten = this.counted = performance.now();
    this.readUpTo = this.heard;
    this.lookEvery(BEAT);
  }
  /**
   * topic describes a topic that exists.
   * @param {string} name
   */
  topic(name) {
    let t = this.topics.get(name);
    if (!t) {
      t = lookUpTopic(this, name);
      this.topics.set(name, t);
      t.catch(() => this.forget(name, t));
    }
    return t;
  }
  /**
   * Raises a topic's partition count to the broker's. Asking also tells the broker that this client follows added
   * partitions, for which the id 0 will do.
   * @param {{ id: number, partitions: number }} topic
   */
  async recount(topic) {
    await this.request(Op.PARTITIONS, frame(Op.PARTITIONS, [4, topic.id], [8, UNKNOWN_INCARNATION])).then((r) => topic.partitions = Math.max(topic.partitions, r.u16()), () => {
    });
  }
  /**
   * @param {string} name
   * @param {Promise<Topic> | undefined} t
   */
  forget(name, t) {
    if (this.topics.get(name) === t) this.topics.delete(name);
  }
  /**
   * create makes a topic; one that exists with as many partitions is left as it is. 0: as many as it has, or the broker's default.
   * @param {string} name
   * @param {TopicOptions} [options]
   */
  async create(name, partitions = 0, options = {}) {
    await createTopic(this, name, partitions, options);
    const t = await lookUpTopic(this, name);
    this.topics.set(name, Promise.resolve(t));
    return t;
  }
  /**
   * @param {string} topic
   * @param {string} group
   * @param {GroupOptions} [options]
   */
  createGroup(topic, group, options) {
    return createGroup(this, topic, group, options);
  }
  // leads throws what the broker answers unless it leads and has a majority.
  async leads() {
    await declareTopic(this, NO_TOPIC, 0, LOOKUP).catch((err) => {
      if (err.code !== UNKNOWN_TOPIC) throw err;
    });
  }
  // doubt ends the connection if its node leads no more, but another one does. If none does, what is stored can still be read here.
  async doubt() {
    if (this.doubting) return;
    this.doubting = true;
    const ask = () => this.leads().then(() => true, () => false);
    const answer = ask();
    const leads = await soon(answer);
    if ((this.oneURL ? leads === false : !leads) && !this.over) {
      const leader = await this.otherLeader?.();
      if (leader && await (this.oneURL ? soon(ask()) : Promise.race([answer, false])) === false) {
        this.giveUp(new ConnectionError(`this node is no longer the leader: reconnect to ${leader}`));
      }
    }
    this.doubting = false;
  }
  /**
   * @param {string} topic
   * @param {Data | null} value
   * @param {PublishOptions} [options]
   */
  async publish(topic, value, options) {
    const message = new Outgoing(value, options);
    if (!message.dedup) return this.send(topic, message);
    const link = { connection: this, recovers: () => false, pause: () => sleep(RETRY) };
    const publisher = this.oncePublishers.get(topic) ?? new OncePublisher(link, topic);
    this.oncePublishers.set(topic, publisher);
    return publisher.publish(message);
  }
  /**
   * @param {string} topic
   * @param {CancelTarget} target
   */
  cancel(topic, target) {
    return cancel(this, topic, target);
  }
  /**
   * @param {string} topic
   * @param {string} group
   * @param {RunningOptions} [options]
   */
  running(topic, group, options) {
    return running(this, topic, group, options);
  }
  /**
   * @param {string} topic
   * @param {Outgoing} message
   * @param {Topic} [routedIn] the topic in which its partition was chosen. It is not sent to a successor of that one.
   */
  async send(topic, message, routedIn) {
    const result = await this.withTopic(topic, (t) => this.request(message.op, message.frame(routedIn ?? t)));
    return { sequence: result.u64() };
  }
  /**
   * Looks up a topic for a call that needs its id.
   * @template T
   * @param {string} topic
   * @param {(found: Topic) => Promise<T>} call
   */
  async withTopic(topic, call) {
    const known = this.topic(topic);
    const t = await known;
    try {
      return await call(t);
    } catch (err) {
      if (codeOf(err) === UNKNOWN_TOPIC) this.forget(topic, known);
      throw err;
    }
  }
  /**
   * @param {string} topic
   * @param {string} group
   * @param {(message: Message) => unknown} handler
   * @param {SubscribeOptions} options
   */
  async subscribe(topic, group, handler, options = {}) {
    const sub = new Subscription(this, topic, group, handler, options);
    await this.joinFirst(sub, group, options);
    return sub.start();
  }
  /**
   * Binds a new subscription to this connection, once the group is of the kind that it asks for.
   * @param {Subscription} sub
   * @param {string} group
   * @param {SubscribeOptions} options
   */
  async joinFirst(sub, group, { shared, ordered = false, latest = false, rejoin }) {
    if (shared) await requireQueue(this, sub.topic, group, { ordered, latest });
    await this.join(sub, rejoin?.member);
  }
  /**
   * Binds sub to this connection.
   * @param {Subscription} sub
   * @param {bigint} [member] the member to rejoin as, if the broker still knows it
   * @param {boolean} recreate whether a rejoin may recreate a deleted group
   */
  async join(sub, member, recreate = true) {
    const known = this.topic(sub.topic);
    const t = await known;
    const ask = (...tail) => {
      const carried = tail.length > 0 && sub.shared ? sub.resumable() : [];
      const flags = STREAM | PLAIN_BATCHES | LEASES | (tail.length > 0 ? REJOIN : 0) | (sub.shared ? SHARED | SILENT : 0) | (carried.length > 0 ? RESUME : 0);
      const f = frame(
        Op.SUB,
        [2, sub.group.length],
        sub.group,
        [2, t.id],
        [2, ANY_PARTITION],
        [1, sub.latest ? 1 : 0],
        [2, sub.credit],
        [4, CREDIT_BYTES],
        [2, flags],
        ...tail
      );
      return this.request(Op.SUB, f, (r) => {
        sub.joined(this, r, carried);
        const early = this.early.get(sub.member);
        if (early) [sub.membership, sub.assignment, sub.lost] = [early.membership, early.assignment, early.lost];
        this.subscriptions.set(sub.id, sub);
        const lease = this.earlyLeases.get(sub.id);
        if (lease) sub.follow(lease);
      }).catch((err) => {
        if (err.code !== SHARED_GROUP || sub.shared) throw err;
        sub.shared = true;
        return ask(...tail);
      });
    };
    this.joining++;
    try {
      if (member === void 0) await ask();
      else await ask([8, member]).catch((err) => {
        if (err.code === UNKNOWN_MEMBER || err.code === UNKNOWN_GROUP && recreate) return ask();
        throw err;
      });
      if (sub.shared) sub.openWindow();
    } catch (err) {
      if (codeOf(err) === UNKNOWN_TOPIC) this.forget(sub.topic, known);
      throw err;
    } finally {
      if (--this.joining === 0) {
        this.early.clear();
        this.earlyLeases.clear();
      }
    }
  }
  /** close ends the connection. Subscriptions should be closed before: messages whose handlers have not ended come again. */
  close() {
    for (const s of this.subscriptions.values()) {
      if (!s.left) this.request(Op.HEARTBEAT, s.heartbeat(1)).catch(() => {
      });
      s.leaving = s.left = true;
    }
    this.outbox.flush();
    this.socket.close(1e3);
    soon(this.closed).then(() => this.end(new ConnectionError("connection closed; the broker did not confirm the close")));
  }
  /**
   * request sends a frame and returns its answer's result; first is called with it before anything else is looked at.
   * @param {number} op
   * @param {Uint8Array<ArrayBuffer>} f
   * @param {(result: Reader) => void} first
   * @returns {Promise<Reader>}
   */
  request(op, f, first = () => {
  }) {
    return new Promise((resolve, reject) => {
      if (this.over) throw new ConnectionError("connection closed");
      this.waiting.push({ op, sentAt: performance.now(), first, resolve, reject });
      this.outbox.add(f);
    });
  }
  /**
   * tell is request without anybody who needs the answer. What the broker has no room for is sent again. It settles when that is over.
   * @param {number} op
   * @param {Uint8Array<ArrayBuffer>} f
   * @param {(err: unknown) => void} [failed] gets the error that ended the attempts
   */
  async tell(op, f, failed) {
    for (; ; ) {
      try {
        await this.request(op, f);
        return;
      } catch (err) {
        if (this.over || !(BUSY.has(codeOf(err)) || codeOf(err) === NOT_LEADER)) return failed?.(err);
      }
      await sleep(RETRY);
    }
  }
  /** @param {number} ms */
  lookEvery(ms) {
    if (this.over) return;
    this.stopLooking?.();
    this.pace = ms;
    this.stopLooking = every(ms, () => this.look());
  }
  // look does what has to be done in time: renew leases, show the broker that somebody is there, and see whether it is.
  look() {
    const now = performance.now();
    if (now - this.looked > 2 * BEAT) this.heard = now;
    this.looked = now;
    if (this.waiting.length > 0 && now - this.heard > SILENCE) {
      this.giveUp(new ConnectionError(`the broker did not respond within ${SILENCE / 1e3} s`));
      return;
    }
    this.keepAlive(now);
  }
  /** Stands in for the timer, which handlers that block the thread can hold up. */
  catchUp() {
    const now = performance.now();
    if (!this.over && now - this.kept >= this.pace) this.keepAlive(now);
  }
  /** Renews the leases that a handler could outlast by blocking the thread, and reports whether it sent anything. */
  prepareToBlock() {
    const [now, before] = [performance.now(), this.waiting.length];
    this.catchUp();
    for (const s of this.subscriptions.values()) s.freshen(now);
    return this.waiting.length > before;
  }
  /**
   * Sends the renewals and heartbeats that are due.
   * @param {number} now
   */
  keepAlive(now) {
    this.kept = now;
    for (const s of this.subscriptions.values()) s.renew(now);
    if (now - this.counted >= RECOUNT) {
      this.counted = now;
      for (const known of this.topics.values()) known.then((t) => this.recount(t), () => {
      });
    }
    if (now - this.beaten < BEAT - this.pace / 2) return;
    this.beaten = now;
    if (this.otherLeader) this.doubt();
    for (const s of this.subscriptions.values()) {
      this.request(Op.HEARTBEAT, s.heartbeat(0)).catch((err) => {
        if (!BUSY.has(err.code) && !s.left) this.giveUp(err);
      });
    }
  }
  /** @param {Error} err */
  giveUp(err) {
    this.outbox.flush();
    this.socket.close();
    this.end(err);
  }
  /** @param {Uint8Array} piece */
  receive(piece) {
    this.heard = performance.now();
    this.pieces.push(piece);
    this.had += piece.length;
    if (this.had < this.wants) return;
    let b = this.pieces[0];
    if (this.pieces.length > 1) {
      b = new Uint8Array(this.had);
      let at2 = 0;
      for (const p of this.pieces) {
        b.set(p, at2);
        at2 += p.length;
      }
    }
    const view = new DataView(b.buffer, b.byteOffset, b.length);
    const frames = [];
    let at = 0;
    this.wants = 4;
    while (b.length - at >= 4) {
      const length = view.getUint32(at);
      if (b.length - at < 4 + length) {
        this.wants = 4 + length;
        break;
      }
      frames.push(b.subarray(at + 4, at + 4 + length));
      at += 4 + length;
    }
    this.pieces = at < b.length ? [b.subarray(at)] : [];
    this.had = b.length - at;
    for (const f of frames) this.frame(f[0], new Reader(f.subarray(1)));
  }
  /**
   * @param {number} op
   * @param {Reader} r
   */
  frame(op, r) {
    if (this.over) return;
    switch (op) {
      case Op.OK: {
        r.u8();
        const w = this.waiting.shift();
        const result = new Reader(r.take(r.u32()));
        this.readUpTo = w.sentAt;
        w.first(result);
        w.resolve(result);
        break;
      }
      case Op.ERR: {
        const [code, about] = [r.u16(), r.u8()];
        const err = new BrokerError(code, decoder.decode(r.take(r.u16())));
        if (err.message.includes(FENCED_TEXT)) this.onfenced();
        if (about === Op.MSG) queueMicrotask(() => this.onerror(err));
        else if (this.waiting.first?.op === about) this.waiting.shift().reject(err);
        else this.last = err;
        if (code <= 7 || code === 16391) this.last = err;
        break;
      }
      case Op.MSG:
      case Op.MSG_BATCH:
        try {
          this.subscriptions.get(r.u16())?.deliver(op === Op.MSG ? readMsg(r) : readMsgBatch(r));
        } catch (err) {
          this.giveUp(new ConnectionError(`a delivery is corrupt and was not acknowledged: ${err}`));
        }
        break;
      case Op.LEASE: {
        const [id, lease] = [r.u16(), r.u32()];
        if (this.joining > 0) this.earlyLeases.set(id, lease);
        this.subscriptions.get(id)?.follow(lease);
        break;
      }
      case Op.NOTICE:
        this.notice(r);
        break;
    }
  }
  /**
   * onerror is called with what keeps a subscription from getting its next message; replace it.
   * @param {BrokerError} err
   */
  onerror(err) {
    console.error(err);
  }
  /** @param {Reader} r */
  async notice(r) {
    const [
      notice,
      kind,
      group,
      membership,
      assignment,
      ownership,
      /* topic */
      ,
      partition,
      member
    ] = [r.u64(), r.u8(), r.u16(), r.u32(), r.u32(), r.u64(), r.u16(), r.u16(), r.u64()];
    let sub = [...this.subscriptions.values()].find((s) => s.member === member) ?? this.early.get(member);
    if (!sub && this.joining > 0) this.early.set(member, sub = { membership: 0, assignment: 0, lost: /* @__PURE__ */ new Map(), partitions: /* @__PURE__ */ new Map() });
    if (sub) {
      [sub.membership, sub.assignment] = [Math.max(sub.membership, membership), Math.max(sub.assignment, assignment)];
    }
    if (kind === REVOKE && sub) {
      sub.lost.set(partition, ownership);
      const handled = sub.partitions.get(partition);
      await soon(handled);
      if ("leaving" in sub && sub.leaving) await handled;
    }
    this.tell(Op.CONTROL_ACK, frame(Op.CONTROL_ACK, [8, notice], [1, kind], [2, group], [4, membership], [4, assignment], [8, ownership], [1, 0]));
  }
  /** @param {Error} err */
  end(err) {
    if (this.over) return;
    this.over = true;
    this.cause = err;
    this.stopLooking?.();
    while (this.waiting.length > 0) this.waiting.shift().reject(err);
    this.ended(this.last ?? err);
  }
};

// src/leadership.js
var HANDOVER = 1;
var DEDICATED = 1;
function readLeadership(r) {
  return { node: r.u16(), epoch: r.u32(), leader: r.u16(), handover: (r.u16() & HANDOVER) !== 0, wait: r.u32() };
}
async function awaitLeadership(c, epoch, wait, flags = 0) {
  return readLeadership(await c.request(Op.WATCH, frame(Op.WATCH, [4, epoch], [4, wait], [2, flags])));
}

// src/tokens.js
var MIN_PAUSE = 500;
var SOURCE_TIMEOUT = 3e4;
var Tokens = class {
  /** @param {() => unknown} source */
  constructor(source) {
    this.source = source;
    this.accepted = new Uint8Array(0);
    this.expires = 0;
  }
  /** Returns the token for a new connection. While the last one is valid, an issuer that is down delays nothing. */
  forConnect() {
    return this.expires - Date.now() > 1e3 ? this.accepted : this.next();
  }
  async next() {
    let timer = 0;
    const late = new Promise((_, reject) => {
      const err = new ConnectionError(`the token function did not return within ${SOURCE_TIMEOUT / 1e3} s`);
      timer = setTimeout(reject, SOURCE_TIMEOUT, err);
    });
    try {
      return bytes("token", await Promise.race([this.source(), late]), 65535);
    } finally {
      clearTimeout(timer);
    }
  }
  /**
   * Keeps a new connection's token current until the connection ends. It tries whenever half of the remaining time
   * has passed.
   * @param {Connection} c
   * @param {Uint8Array} token the one in its CONNECT
   */
  async follow(c, token) {
    let expires = await reauth(c, new Uint8Array(0));
    [this.accepted, this.expires] = [token, expires];
    let due = (Date.now() + expires) / 2;
    let failing = false;
    c.closed.then(every(MIN_PAUSE, async () => {
      if (Date.now() < due) return;
      due = Infinity;
      try {
        const fresh = await this.next();
        expires = await reauth(c, fresh);
        [this.accepted, this.expires, failing] = [fresh, expires, false];
      } catch (err) {
        if (!failing && !c.over && codeOf(err) !== KEYS_UNAVAILABLE) {
          failing = true;
          console.warn("mortarmq: cannot renew the token; retrying:", String(err));
        }
      }
      due = Math.max((Date.now() + expires) / 2, Date.now() + (failing ? MIN_PAUSE : 0));
    }));
  }
};
async function reauth(c, token) {
  const sent = Date.now();
  const result = await c.request(Op.REAUTH, frame(Op.REAUTH, [2, token.length], token));
  return sent + Number(result.u64());
}

// src/dial.js
var PROTOCOL_VERSION = 2;
var CLUSTER_ID_BYTES = 16;
var KEYS_RETRIES = 5;
var [FIRST_STAGGER, MAX_STAGGER] = [200, 750];
async function dial(urls, dialer, patience = FIND, signal) {
  if (typeof urls === "string" || urls instanceof URL) return withLeaderCheck(await open(urls, dialer), [urls], dialer);
  if (urls.length === 0) throw new RangeError("the list of URLs is empty");
  let err;
  for (const until = performance.now() + patience; ; await sleep(RETRY)) {
    let tooOldCount = 0;
    for (const url of urls) {
      try {
        return withLeaderCheck(await open(url, dialer, { leads: true, limit: limitForEach(urls), signal }), urls, dialer);
      } catch (e) {
        if (codeOf(e) === AUTH_FAILED || !(e instanceof BrokerError || e instanceof ConnectionError)) throw e;
        if (codeOf(e) === UNSUPPORTED_VERSION) tooOldCount++;
        err = e;
      }
    }
    if (tooOldCount === urls.length || performance.now() + RETRY >= until) throw err;
  }
}
function limitForEach(urls) {
  return Math.max(FIND / urls.length, BEAT);
}
function withLeaderCheck(c, urls, dialer) {
  c.oneURL = urls.length === 1;
  c.otherLeader = async () => {
    for (const url of urls.filter((other) => c.oneURL || other !== c.url)) {
      const probe = await open(url, dialer, { leads: true, limit: limitForEach(urls) }).catch(() => {
      });
      probe?.close();
      if (probe) return url;
    }
  };
  return c;
}
async function openStaggered(urls, dialer, signal, accept, pause = 0) {
  let found;
  const attempts = [];
  const stopAll = () => attempts.forEach((attempt) => attempt.abort());
  signal.addEventListener("abort", stopAll);
  const results = [];
  let stagger = FIRST_STAGGER;
  for (const url of urls) {
    if (found || signal.aborted) break;
    const attempt = new AbortController();
    attempts.push(attempt);
    const settle = (c) => {
      if (c && !found && accept(c)) found = c;
      else c?.close();
      if (found) stopAll();
      attempt.abort();
    };
    results.push(open(url, dialer, { limit: BEAT, signal: attempt.signal }).then(settle, () => settle()));
    await sleep(stagger, attempt.signal);
    if (!attempt.signal.aborted) stagger = Math.min(2 * stagger, MAX_STAGGER);
    else if (!found && pause > 0) await sleep(pause, signal);
  }
  await Promise.all(results);
  signal.removeEventListener("abort", stopAll);
  return found;
}
function unreachable(url) {
  const trust = String(url).startsWith("wss:") ? ", or its certificate is not trusted (NODE_EXTRA_CA_CERTS)" : "";
  return new ConnectionError(`${url} is unreachable or does not allow this origin (ws_origins)${trust}`);
}
function abandoned(url) {
  return new ConnectionError(`the attempt to connect to ${url} was abandoned`);
}
function tooOld(url) {
  const advice = "upgrade the brokers first, or use a client of their release";
  return new BrokerError(UNSUPPORTED_VERSION, `the broker at ${url} is older than 0.9.0: ${advice}`);
}
function formatClusterId(id) {
  return id.some(Boolean) ? Array.from(id, (byte) => byte.toString(16).padStart(2, "0")).join("") : "";
}
async function open(url, dialer, options = {}) {
  const { leads = false, limit = FIND, signal, retries = KEYS_RETRIES } = options;
  const { token: given, name } = dialer.login;
  const [tokens, token] = given instanceof Tokens ? [given, await given.forConnect()] : [void 0, given];
  if (signal?.aborted) throw abandoned(url);
  const socket = new dialer.Socket(url, "mortarmq");
  socket.binaryType = "arraybuffer";
  let c;
  let [stopTimer, abandon] = [() => {
  }, () => {
  }];
  try {
    await new Promise((resolve, reject) => {
      socket.onopen = resolve;
      socket.onerror = socket.onclose = () => reject(unreachable(url));
      const fail = (err) => {
        if (c) c.giveUp(err);
        reject(err);
      };
      stopTimer = after(limit, () => fail(new ConnectionError(`${url} did not respond within ${Math.round(limit / 1e3)} s`)));
      abandon = () => fail(abandoned(url));
      signal?.addEventListener("abort", abandon);
    });
    c = new Connection(socket);
    c.url = url;
    const result = await c.request(Op.CONNECT, frame(Op.CONNECT, [1, PROTOCOL_VERSION], [2, 0], [2, token.length], token, [4, 0]));
    c.features = result.u32();
    const needed = BASE_FEATURES | (c.features & IS_CLUSTER_NODE ? REPORTS_LEADERS : 0);
    if ((c.features & needed) !== needed) throw tooOld(url);
    result.u16();
    c.clusterId = formatClusterId(result.take(CLUSTER_ID_BYTES));
    if (c.features & REPORTS_LEADERS) c.leadership = readLeadership(result);
    if (name.length > 0) c.outbox.add(frame(Op.IDENTIFY, [1, name.length], name));
    if (c.features & RENEWS_TOKENS) await tokens?.follow(c, token);
    c.recount({ id: 0, partitions: 0 });
    dialer.onopen(url, c);
    if (leads) await c.leads();
    if (c.over) throw c.cause;
    return c;
  } catch (e) {
    socket.close();
    if (!c?.clusterId) dialer.onunreachable(url);
    c?.end(
      /** @type {Error} */
      e
    );
    if (codeOf(e) === UNSUPPORTED_VERSION) throw tooOld(url);
    const retry = () => open(url, dialer, { ...options, retries: retries - 1 });
    if (codeOf(e) === KEYS_UNAVAILABLE && retries > 0) return retry();
    if (codeOf(e) === AUTH_FAILED && tokens?.accepted.length) {
      tokens.expires = 0;
      if (token === tokens.accepted) return retry();
      if (
        /** @type {Error} */
        e.message.startsWith(EXPIRED_TEXT)
      ) throw new BrokerError(TOKEN_EXPIRED, EXPIRED_TEXT);
    }
    throw e;
  } finally {
    stopTimer();
    signal?.removeEventListener("abort", abandon);
  }
}

// src/identity.js
var Identity = class {
  /** @param {ReadonlyArray<string | URL>} urls */
  constructor(urls) {
    this.urls = urls;
    this.id = "";
    this.isFenced = false;
    this.foundAt = /* @__PURE__ */ new Map();
  }
  /**
   * Throws if c reaches the wrong cluster.
   * @param {Connection} c has just logged in
   * @param {boolean} mayMove whether to adopt a successor
   */
  admit(c, mayMove) {
    const found = c.clusterId;
    this.foundAt.set(c.url, found);
    if (found === "") return;
    if (found !== this.id) {
      if (this.id !== "" && !(mayMove && this.isSucceededBy(found))) {
        throw new ConnectionError(`${c.url} belongs to another cluster (id ${found}, expected ${this.id}): restart the client with the URLs of only the cluster that it should use`);
      }
      [this.id, this.isFenced] = [found, false];
    }
    c.onfenced = () => {
      this.isFenced ||= found === this.id;
    };
  }
  /** @param {string | URL} url at which an attempt to connect has failed */
  unreachable(url) {
    this.foundAt.delete(url);
  }
  /** @param {string} other */
  isSucceededBy(other) {
    const found = this.urls.map((url) => this.foundAt.get(url));
    return this.isFenced || !found.includes(this.id) && 2 * found.filter((id) => id === other).length > found.length;
  }
};

// src/watch.js
var DELAY2 = 100;
var [MIN_WAIT, MAX_WAIT] = [100, 3e4];
var GRACE = 2e3;
var [FIRST_PAUSE, MAX_PAUSE] = [50, 3e4];
var MAX_FUTILE_PAUSE = 6e5;
var YIELD = 50;
var MOVE_SPREAD = 1 / 4;
async function watch(cluster) {
  await sleep(DELAY2, cluster.changed);
  for (let pause = FIRST_PAUSE; !cluster.closed.aborted; ) {
    const [{ changed }, urls] = [cluster, cluster.followerURLs()];
    let longest = MAX_PAUSE;
    const c = await openStaggered(urls, cluster.watchDialer, changed, ({ leadership, clusterId }) => {
      if (leadership && cluster.urls.length === 1 && urls.length === 1) longest = MAX_FUTILE_PAUSE;
      return leadership !== void 0 && clusterId === cluster.id && leadership.node !== cluster.leader;
    }, YIELD);
    let delay = pause * (1 + Math.random() / 4);
    pause = Math.min(2 * pause, c ? MAX_PAUSE : longest);
    if (c?.leadership) {
      const openedAt = performance.now();
      const wait = await watchAt(cluster, c, c.leadership);
      if (changed.aborted || performance.now() - openedAt >= GRACE) {
        [pause, delay] = [FIRST_PAUSE, Math.random() * wait * MOVE_SPREAD];
      }
    }
    const since = c ? cluster.changed : changed;
    await sleep(delay, since);
    if (since.aborted) pause = FIRST_PAUSE;
  }
}
async function watchAt(cluster, c, report) {
  cluster.watcher = c;
  c.stopLooking?.();
  const leave = () => c.giveUp(new ConnectionError("the watch has ended"));
  const nextWait = () => Math.min(Math.max(report.wait, MIN_WAIT), MAX_WAIT);
  cluster.closed.addEventListener("abort", leave);
  while (!c.over && !cluster.closed.aborted && c.clusterId === cluster.id && report.node !== cluster.leader) {
    const stopTimer = after(nextWait() + GRACE, leave);
    try {
      report = await awaitLeadership(c, report.epoch, nextWait(), DEDICATED);
      cluster.hear(c, report);
    } catch {
      cluster.failed = report.node;
      leave();
    } finally {
      stopTimer();
    }
  }
  cluster.closed.removeEventListener("abort", leave);
  leave();
  return nextWait();
}

// src/cluster.js
var MIN_DRAIN = 25;
var MAX_DRAIN = 1e3;
var RECENT = 1e4;
var BALANCER_ATTEMPTS = 12;
var SEVERAL = -1;
var Cluster = class {
  /**
   * @param {string | URL | ReadonlyArray<string | URL>} urls
   * @param {Login} login
   * @param {typeof WebSocket} Socket
   */
  constructor(urls, login, Socket) {
    this.given = urls;
    this.urls = typeof urls === "string" || urls instanceof URL ? [urls] : urls;
    this.identity = new Identity(this.urls);
    this.dialer = {
      login,
      Socket,
      onopen: (url, c) => this.opened(url, c, true),
      onunreachable: (url) => this.identity.unreachable(url)
    };
    this.watchDialer = { ...this.dialer, onopen: (url, c) => this.opened(url, c, false) };
    this.nodeAt = /* @__PURE__ */ new Map();
    this.connection = void 0;
    this.id = void 0;
    this.watcher = void 0;
    this.epoch = 0;
    this.leader = void 0;
    this.failed = void 0;
    this.electedAt = -Infinity;
    this.winnerIsUntried = false;
    this.watching = false;
    this.closing = new AbortController();
    this.change = new AbortController();
  }
  /** Aborts at the next election or move, or on close. */
  get changed() {
    return this.change.signal;
  }
  get closed() {
    return this.closing.signal;
  }
  /** Opens the first connection. */
  async connect() {
    return this.use(await dial(this.given, this.dialer));
  }
  /** Makes one attempt to reach the leader. An election ends it, since it may be waiting for a host that has vanished. */
  async reconnect() {
    const { changed } = this;
    const winner = this.winnerIsUntried ? await this.openWinner(changed) : void 0;
    return this.use(winner ?? await dial(this.urls, this.dialer, 0, changed));
  }
  close() {
    this.closing.abort();
    this.change.abort();
  }
  /**
   * Connects to the winner of the last election, and waits until it serves.
   * @param {AbortSignal} signal
   */
  async openWinner(signal) {
    this.winnerIsUntried = false;
    const { epoch, leader } = this;
    const urls = [...this.urlsOf(leader), ...this.urlsOf(void 0), ...this.balancerAttempts()];
    const c = await openStaggered(urls, this.dialer, signal, (at) => at.leadership?.node === leader);
    if (!c) return void 0;
    const abandon = () => c.giveUp(new ConnectionError("the new leader does not serve"));
    const stopTimer = after(BEAT, abandon);
    signal.addEventListener("abort", abandon);
    try {
      if (c.leadership && c.leadership.epoch < epoch) await awaitLeadership(c, c.leadership.epoch, BEAT);
      await c.leads();
      return withLeaderCheck(c, this.urls, this.dialer);
    } catch {
      abandon();
      return void 0;
    } finally {
      stopTimer();
      signal.removeEventListener("abort", abandon);
    }
  }
  /**
   * Takes c as the application's connection, and starts to watch if its node offers that.
   * @param {Connection} c
   */
  use(c) {
    this.connection = c;
    const [report, hasMoved] = [c.leadership, c.clusterId !== this.id];
    if (hasMoved) this.startOver(c.clusterId);
    if (!report) return c;
    if (hasMoved || report.epoch < this.epoch && performance.now() - this.electedAt > RECENT) {
      [this.epoch, this.leader] = [report.epoch, report.epoch > 0 ? report.leader : void 0];
    }
    if (report.node === this.leader) this.winnerIsUntried = false;
    if (!this.watching) watch(this);
    this.watching = true;
    return c;
  }
  /**
   * Forgets the former cluster's leader, and makes the watch leave that cluster.
   * @param {string} id
   */
  startOver(id) {
    [this.id, this.epoch, this.leader, this.failed, this.winnerIsUntried] = [id, 0, void 0, void 0, false];
    this.watcher?.giveUp(new ConnectionError("the client has moved to another cluster"));
    this.signalChange();
  }
  signalChange() {
    const ended = this.change;
    this.change = new AbortController();
    ended.abort();
  }
  /**
   * @param {string | URL} url
   * @param {Connection} c has just logged in there
   * @param {boolean} mayMove
   */
  opened(url, c, mayMove) {
    const former = this.identity.id;
    this.identity.admit(c, mayMove);
    if (this.identity.id !== former) this.nodeAt.clear();
    if (!c.leadership) return;
    const { node } = c.leadership;
    this.nodeAt.set(url, (this.nodeAt.get(url) ?? node) === node ? node : SEVERAL);
    this.hear(c, c.leadership);
  }
  /**
   * Acts on a report if its epoch is later than any before.
   * @param {Connection} from
   * @param {Leadership} report
   */
  hear(from, report) {
    if (this.closed.aborted || from.clusterId !== this.id || report.epoch <= this.epoch) return;
    if (report.leader !== this.leader) this.failed = this.leader;
    [this.epoch, this.leader, this.electedAt] = [report.epoch, report.leader, performance.now()];
    const c = this.connection;
    const isAtWinner = c?.leadership?.node === report.leader && !c.over;
    this.winnerIsUntried = !isAtWinner;
    if (c?.leadership && !c.over && !isAtWinner) leaveOnceSilent(c, report);
    this.signalChange();
  }
  /** @param {number | undefined} node undefined for the URLs that have not been reached yet */
  urlsOf(node) {
    return this.urls.filter((url) => this.nodeAt.get(url) === node);
  }
  balancerAttempts() {
    return this.urlsOf(SEVERAL).flatMap((url) => Array.from({ length: BALANCER_ATTEMPTS }, () => url));
  }
  /** Returns the URLs that may reach a follower. Their order is random, except that the node that failed last is last. */
  followerURLs() {
    if (this.urls.length === 1 && this.urlsOf(SEVERAL).length === 0) return this.urls;
    const ranked = this.urls.flatMap((url) => {
      const node = this.nodeAt.get(url);
      if (node === void 0) return [{ url, rank: Math.random() }];
      return node === this.leader || node === SEVERAL ? [] : [{ url, rank: node === this.failed ? 1 : Math.random() }];
    });
    return [...ranked.sort((a, b) => a.rank - b.rank).map(({ url }) => url), ...this.balancerAttempts()];
  }
};
function leaveOnceSilent(c, report) {
  const deadline = performance.now() + MAX_DRAIN;
  let { heard } = c;
  const timer = setInterval(() => {
    if (c.heard === heard || performance.now() >= deadline) {
      c.giveUp(new ConnectionError(`node ${report.leader} has been elected leader, in epoch ${report.epoch}`));
    }
    heard = c.heard;
  }, report.handover ? MAX_DRAIN : MIN_DRAIN);
  c.closed.then(() => clearInterval(timer));
}

// src/name.js
function encodeName(name) {
  if (name !== void 0) return bytes("name", name, MAX_NAME);
  const encoded = new Uint8Array(MAX_NAME);
  return encoded.subarray(0, new TextEncoder().encodeInto(defaultName(), encoded).written);
}
function defaultName() {
  const { location, process } = runtime;
  if (location?.host) return `browser@${location.host}`;
  const script = process?.argv?.[1]?.split(/[/\\]/).pop() || "javascript";
  try {
    const host = process?.getBuiltinModule?.("node:os").hostname();
    return host ? `${script}@${host}` : script;
  } catch {
    return script;
  }
}

// src/session.js
var FIRST_BACKOFF = 100;
var LOG_OUTAGE_AFTER = 3e3;
var MAX_BACKOFF = 2e3;
function isDeadLetterDenied(connection, cause) {
  return codeOf(cause) === ACCESS_DENIED && [...connection.subscriptions.values()].some((sub) => sub.topic.startsWith("$dlq."));
}
var Session = class {
  /**
   * @param {Connection} connection
   * @param {Cluster} cluster
   * @param {number} timeout milliseconds for which a call is retried
   */
  constructor(connection, cluster, timeout) {
    this.connection = connection;
    this.cluster = cluster;
    this.pauses = /* @__PURE__ */ new Set();
    this.timeout = timeout;
    this.producers = /* @__PURE__ */ new Map();
    this.oncePublishers = /* @__PURE__ */ new Map();
    this.cause = void 0;
    this.onerror = connection.onerror;
    this.ondisconnect = void 0;
    this.onreconnect = void 0;
    this.closed = this.run();
  }
  /** @param {string} name */
  topic(name) {
    return this.retry((c) => c.topic(name));
  }
  /**
   * @param {string} name
   * @param {number} [partitions]
   * @param {TopicOptions} [options]
   */
  create(name, partitions, options) {
    return this.retry((c) => c.create(name, partitions, options));
  }
  /**
   * @param {string} topic
   * @param {string} group
   * @param {GroupOptions} [options]
   */
  createGroup(topic, group, options) {
    return this.retry((c) => c.createGroup(topic, group, options));
  }
  /**
   * @param {string} topic
   * @param {Data | null} value
   * @param {PublishOptions} [options]
   */
  async publish(topic, value, options) {
    if (this.cause) throw new ConnectionError("connection closed");
    const message = new Outgoing(value, options);
    if (message.dedup) {
      const publisher = this.oncePublishers.get(topic) ?? new OncePublisher(this, topic);
      this.oncePublishers.set(topic, publisher);
      return publisher.publish(message);
    }
    const producer = this.producers.get(topic) ?? new Producer(this, topic);
    this.producers.set(topic, producer);
    return producer.publish(message);
  }
  /**
   * @param {string} topic
   * @param {CancelTarget} target
   */
  cancel(topic, target) {
    return this.retry((c) => c.cancel(topic, target));
  }
  /**
   * @param {string} topic
   * @param {string} group
   * @param {RunningOptions} [options]
   */
  running(topic, group, options) {
    return this.retry((c) => c.running(topic, group, options));
  }
  /**
   * @param {string} topic
   * @param {string} group
   * @param {(message: Message) => unknown} handler
   * @param {SubscribeOptions} options
   */
  async subscribe(topic, group, handler, options = {}) {
    const sub = new Subscription(this.connection, topic, group, handler, options);
    sub.reconnects = true;
    await this.retry((c) => c.joinFirst(sub, group, options));
    return sub.start();
  }
  close() {
    this.end(new ConnectionError("connection closed"));
  }
  /** @param {Error} cause */
  end(cause) {
    if (this.cause) return;
    this.cause = cause;
    for (const producer of [...this.producers.values(), ...this.oncePublishers.values()]) producer.close(cause);
    this.cluster.close();
    this.connection.close();
  }
  /** Replaces each connection that ends, and returns the cause once the session is over. */
  async run() {
    while (!this.cause) {
      const old = this.connection;
      old.onerror = (err) => this.onerror(err);
      const cause = await old.closed;
      if (isDeadLetterDenied(old, cause)) this.end(cause);
      if (this.cause) break;
      queueMicrotask(() => this.ondisconnect?.(cause));
      const stopTimer = after(LOG_OUTAGE_AFTER, () => this.logOutage(cause));
      await this.reconnect();
      stopTimer();
      for (const sub of old.subscriptions.values()) this.resume(sub).catch((err) => this.end(err));
      for (const pause of this.pauses) pause.abort();
    }
    return this.cause;
  }
  /**
   * Keeps a worker that is cut off from looking idle.
   * @param {Error} cause
   */
  logOutage(cause) {
    if (this.ondisconnect || this.cause) return;
    console.error(`the connection to the broker was lost, and none of the given URLs leads to a leader yet: ${cause}`);
  }
  async reconnect() {
    for (let backoff = FIRST_BACKOFF; !this.cause; backoff = Math.min(2 * backoff, MAX_BACKOFF)) {
      if (!this.cluster.winnerIsUntried) await sleep(backoff * (1 + Math.random()) / 2, this.cluster.changed);
      if (this.cause) return;
      try {
        this.connection = await this.cluster.reconnect();
        if (this.cause) this.connection.close();
        else queueMicrotask(() => this.onreconnect?.());
        return;
      } catch (err) {
        if (codeOf(err) === AUTH_FAILED) this.end(
          /** @type {BrokerError} */
          err
        );
      }
    }
  }
  /**
   * A deleted group is not recreated, because that would replay its topic. A subscription that is closing rejoins too,
   * so that its running handlers keep their keys.
   * @param {Subscription} sub
   */
  resume(sub) {
    return this.retry(async (c) => {
      if (sub.left) return;
      await c.join(sub, sub.member, false);
      if (sub.left) await sub.leave();
    }, Infinity);
  }
  /**
   * @template T
   * @param {(connection: Connection) => Promise<T>} call
   */
  async retry(call, timeout = this.timeout) {
    for (const deadline = performance.now() + timeout; !this.cause; ) {
      const { connection } = this;
      try {
        return await call(connection);
      } catch (err) {
        if (!this.recovers(connection, err) || performance.now() >= deadline) throw err;
      }
      await this.pause(connection);
    }
    throw new ConnectionError("connection closed");
  }
  /**
   * Waits before a failed request is repeated, but no longer than until there is a new connection.
   * @param {Connection} connection on which it failed
   */
  async pause(connection) {
    if (connection !== this.connection) return;
    const pause = new AbortController();
    this.pauses.add(pause);
    await sleep(RETRY, pause.signal);
    this.pauses.delete(pause);
  }
  /**
   * Reports whether a failed request is worth repeating, and leaves a node that no longer leads.
   * @param {Connection} connection
   * @param {unknown} err
   */
  recovers(connection, err) {
    if (err instanceof BrokerError && err.code === NOT_LEADER) connection.giveUp(err);
    return err === connection.cause || err instanceof ConnectionError || codeOf(err) === NOT_LEADER || BUSY.has(codeOf(err));
  }
};

// src/index.js
async function connect(urls, options = {}) {
  checkOptions("connect", options, CONNECT_OPTIONS);
  const {
    token = "",
    name,
    WebSocket: socketClass = globalThis.WebSocket,
    reconnect = true,
    retryTimeout = 12e4
  } = options;
  if (!socketClass) throw new TypeError("WebSocket is not available: use Node.js 26 or later, or set options.WebSocket");
  const Socket = (
    /** @type {typeof WebSocket} */
    socketClass
  );
  const login = {
    token: typeof token === "function" ? new Tokens(token) : bytes("token", token, 65535),
    name: encodeName(name)
  };
  if (!reconnect) {
    const cluster2 = new Cluster(urls, login, Socket);
    const connection = await cluster2.connect();
    connection.closed.then(() => cluster2.close());
    return connection;
  }
  within("retryTimeout in ms", retryTimeout, 1, 2 ** 31 - 1);
  const list = typeof urls === "string" || urls instanceof URL ? [urls] : [...urls];
  const cluster = new Cluster(list, login, Socket);
  return new Session(await cluster.connect(), cluster, retryTimeout);
}
export {
  BrokerError,
  ConnectionError,
  Reject,
  RetryAfter,
  connect
};
