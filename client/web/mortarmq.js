// MortarMQ for browsers, and for Node.js 22 and newer: its client protocol over a WebSocket (listen_ws of the broker). No dependencies.
//
//   import { connect } from "mortarmq";                                 // or from "./mortarmq.js"; the types are in mortarmq.d.ts
//   const mq = await connect("ws://localhost:7191", { token: "..." });
//   await mq.publish("orders", "an order", { key: "customer-7" });      // stored durably once this returns
//   const sub = await mq.subscribe("orders", "billing", async (m) => console.log(m.key, m.text()));
//   await mq.closed;                                                    // connect again, and subscribe with { rejoin: sub }: the group goes on
//
// A cluster's nodes are given as a list of URLs. There is no reconnecting: mq.closed settles when the connection has ended, also when another node
// leads by now. A publish that fails with a ConnectionError, or a BrokerError from 0x6001 to 0x6006, may be stored or not.
//
// Frames and their fields are those of package protocol (protocol/doc.go). 64-bit numbers are BigInts.

const Op = { CONNECT: 1, DECLARE: 2, PUB: 3, SUB: 4, ACK: 5, NACK: 6, PING: 7, ERR: 8, OK: 9, MSG: 10, HEARTBEAT: 12, NOTICE: 13, CONTROL_ACK: 14, CREDIT: 15 };
const ANY_PARTITION = 0xffff;
const LOOKUP = 2; // flag of DECLARE: create nothing
const NO_TOPIC = "$none"; // no topic can have that name, and only a leader with a majority knows that there is none
const DELAY = 8; // flag of PUB: a delay follows
const STREAM = 1; // flag of SUB: messages come without being asked for
const REJOIN = 8; // flag of SUB: it is for a member that has lost its connection
const REVOKE = 1; // kind of NOTICE
const BEAT = 3000; // ms after which a member says again that it is there
const GIVE_UP = 4000; // ms that a partition's messages may take to finish when it moves to another member; the broker waits for 5 s
const FIND = 10000; // ms for finding a cluster's leader, and for a node to answer that is the only one
const SILENCE = 30000; // ms without a word from the broker, which owes one, after which the connection is given up
const RETRY = 200; // ms until what the broker had no room for is sent again
const PROGRESS = 1; // flag of ACK: the message is being worked on
const MAX_KEY = 255;
const MAX_VALUE = 16 * 1024 * 1024 - 1024;
const MAX_DELAY = 40 * 24 * 3600 * 1000;
const CREDIT_BYTES = 64 * 1024 * 1024; // the most that a broker grants
const UNKNOWN_TOPIC = 0x0008;
const UNKNOWN_MEMBER = 0x0026;
const UNKNOWN_GROUP = 0x2005;
const AUTH_FAILED = 0x0006;
const BUSY = new Set([0x0027, 0x0031, 0x2003, 0x2006, 0x4001, 0x4002, 0x4003, 0x4004, 0x6001, 0x6002, 0x6003, 0x6006]); // it passes

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true }); // which means that it is kept

/** BrokerError is a refusal; code is one of the protocol's error codes, such as 0x0008 for an unknown topic. */
export class BrokerError extends Error {
  constructor(code, message) {
    super(`${message || "refused"} (0x${code.toString(16).padStart(4, "0")})`);
    this.name = "BrokerError";
    this.code = code;
  }
}

/** ConnectionError says that the connection has ended before there was an answer. */
export class ConnectionError extends Error {
  constructor(message) {
    super(message);
    this.name = "ConnectionError";
  }
}

// bytes returns a copy of a string's or a buffer's content, of at most so many bytes.
function bytes(what, v, most) {
  let b;
  if (typeof v === "string") b = encoder.encode(v);
  else if (v instanceof ArrayBuffer) b = new Uint8Array(v.slice(0));
  else if (ArrayBuffer.isView(v)) b = new Uint8Array(v.buffer, v.byteOffset, v.byteLength).slice();
  else throw new TypeError(`the ${what} must be a string or bytes: serialize it first, for example with JSON.stringify`);
  if (b.length > most) throw new RangeError(`the ${what} has ${b.length} bytes: the limit is ${most}`);
  return b;
}

// within returns a whole number that is in its range.
function within(what, v, least, most) {
  if (!(Number.isInteger(v) && v >= least && v <= most)) throw new RangeError(`the ${what} is ${v}: use an integer from ${least} to ${most}`);
  return v;
}

// frame builds a frame of fields: [size in bytes, number] or bytes that go in as they are.
function frame(op, ...fields) {
  const length = fields.reduce((n, f) => n + (f instanceof Uint8Array ? f.length : f[0]), 1);
  const out = new Uint8Array(4 + length);
  const view = new DataView(out.buffer);
  view.setUint32(0, length);
  view.setUint8(4, op);
  let at = 5;
  for (const f of fields) {
    if (f instanceof Uint8Array) out.set(f, at);
    else if (f[0] === 1) view.setUint8(at, f[1]);
    else if (f[0] === 2) view.setUint16(at, f[1]);
    else if (f[0] === 4) view.setUint32(at, f[1]);
    else view.setBigUint64(at, BigInt(f[1]));
    at += f instanceof Uint8Array ? f.length : f[0];
  }
  return out;
}

// Reader takes a payload apart.
class Reader {
  constructor(b) {
    this.b = b;
    this.view = new DataView(b.buffer, b.byteOffset, b.length);
    this.at = 0;
  }
  u8() { return this.view.getUint8((this.at += 1) - 1); }
  u16() { return this.view.getUint16((this.at += 2) - 2); }
  u32() { return this.view.getUint32((this.at += 4) - 4); }
  u64() { return this.view.getBigUint64((this.at += 8) - 8); }
  take(n) { return this.b.subarray(this.at, (this.at += n)); }
}

// Queue gives things back in their order. (An array's shift moves all that are behind.)
class Queue {
  constructor() {
    this.items = [];
    this.gone = 0;
  }
  get length() { return this.items.length - this.gone; }
  get first() { return this.items[this.gone]; }
  push(item) { this.items.push(item); }
  shift() {
    const item = this.items[this.gone];
    this.items[this.gone++] = undefined;
    if (this.gone > 1000 && this.gone > this.length) [this.items, this.gone] = [this.items.slice(this.gone), 0];
    return item;
  }
}

// every calls f again and again, and returns what ends that. The timers of a page that nobody looks at run once a minute, but not those of its workers.
function every(ms, f) {
  let timer, worker, url, ended = false;
  const begin = () => {
    if (!ended) timer = setInterval(f, ms);
  };
  try {
    url = URL.createObjectURL(new Blob([`setInterval(() => postMessage(0), ${ms})`], { type: "text/javascript" }));
    worker = new Worker(url);
    worker.onmessage = f;
    worker.onerror = begin; // the page's policy has no workers
  } catch {
    begin(); // there are none, as in Node.js
  }
  return () => {
    ended = true;
    worker?.terminate();
    clearInterval(timer);
    if (url) URL.revokeObjectURL(url); // a service worker has neither
  };
}

// soon waits for a promise, but not for long.
function soon(promise) {
  let timer;
  return Promise.race([promise, new Promise((done) => (timer = setTimeout(done, GIVE_UP)))]).finally(() => clearTimeout(timer));
}

/**
 * connect opens a connection to the broker, or to the leader of a cluster whose nodes' URLs are in a list, each node once. options: token; WebSocket, the class to use
 * where there is no global one.
 */
export async function connect(urls, { token = "", WebSocket: Socket = globalThis.WebSocket } = {}) {
  if (!Socket) throw new TypeError("WebSocket is not available: use Node.js 22 or newer, or pass a class as options.WebSocket");
  if (typeof urls === "string" || urls instanceof URL) {
    return Object.assign(await open(urls, token, Socket), { otherLeader: finder([urls], token, Socket, FIND), oneURL: true });
  }
  if (urls.length === 0) throw new RangeError("the list of URLs is empty");
  const each = Math.max(FIND / urls.length, BEAT); // a node that hangs leaves time for the others
  let err;
  for (const until = performance.now() + FIND; performance.now() < until; await new Promise((r) => setTimeout(r, 200))) {
    for (const url of urls) {
      try {
        const c = await open(url, token, Socket, true, each);
        c.otherLeader = finder(urls.length === 1 ? urls : urls.filter((other) => other !== url), token, Socket, each);
        c.oneURL = urls.length === 1;
        return c;
      } catch (e) {
        if (e.code === AUTH_FAILED || !(e instanceof BrokerError || e instanceof ConnectionError)) throw e;
        err = e;
      }
    }
  }
  throw err;
}

/**
 * finder returns a function that looks for a URL at which a new connection reaches a leader.
 * @param {ReadonlyArray<string | URL>} urls
 * @param {string | ArrayBuffer | ArrayBufferView} token
 * @param {typeof WebSocket} Socket
 * @param {number} limit milliseconds for each URL
 * @returns {() => Promise<string | URL | undefined>}
 */
function finder(urls, token, Socket, limit) {
  return async () => {
    for (const url of urls) {
      const c = await open(url, token, Socket, true, limit).catch(() => {});
      c?.close();
      if (c) return url;
    }
  };
}

// open connects to one node; if it has to lead, others are refused.
async function open(url, token, Socket, leads = false, limit = FIND) {
  const t = bytes("token", token, 0xffff);
  const socket = new Socket(url, "mortarmq");
  socket.binaryType = "arraybuffer";
  let c, late;
  try {
    await new Promise((resolve, reject) => {
      socket.onopen = resolve;
      socket.onerror = socket.onclose = () => reject(new ConnectionError(`${url} is unreachable or does not allow this origin (ws_origins)`));
      late = setTimeout(() => {
        const err = new ConnectionError(`${url} did not respond within ${Math.round(limit / 1000)} s`);
        if (c) c.giveUp(err);
        reject(err);
      }, limit);
    });
    c = new Connection(socket);
    await c.request(Op.CONNECT, frame(Op.CONNECT, [1, 1], [2, 0], [2, t.length], t, [4, 0]));
    if (leads) await c.leads();
    return c;
  } catch (e) {
    socket.close();
    c?.end(e);
    throw e;
  } finally {
    clearTimeout(late);
  }
}

class Connection {
  constructor(socket) {
    this.socket = socket;
    this.over = false;
    this.pieces = []; // of a frame that is not complete
    this.had = 0; // their bytes
    this.wants = 4; // how many there have to be before it is looked at again
    this.waiting = new Queue(); // requests without an answer
    this.topics = new Map();
    this.subscriptions = new Map();
    this.joining = 0; // SUBs without an answer, which may wait behind another request's
    this.early = new Map(); // what notices say to their members meanwhile
    /** closed settles with a ConnectionError, or the broker's last error, when the connection has ended. */
    this.closed = new Promise((resolve) => (this.ended = resolve));
    socket.onmessage = (e) => this.receive(new Uint8Array(e.data));
    socket.onerror = null;
    socket.onclose = (e) => this.end(new ConnectionError(`connection closed${e.reason ? ": " + e.reason : ""}`));
    this.heard = this.looked = this.beaten = performance.now();
    this.lookEvery(BEAT);
  }

  /** topic returns { id, partitions } of a topic that exists. */
  topic(name) {
    let t = this.topics.get(name);
    if (!t) { // all who ask before there is an answer get the same one, and go on in their order
      t = this.declare(name, 0, LOOKUP);
      this.topics.set(name, t);
      t.catch(() => this.forget(name, t));
    }
    return t;
  }

  forget(name, t) {
    if (this.topics.get(name) === t) this.topics.delete(name);
  }

  /** create makes a topic; one that exists with as many partitions is left as it is. 0: as many as it has, or the broker's default. */
  async create(name, partitions = 0) {
    const t = await this.declare(name, within("number of partitions", partitions, 0, 0xffff), 0);
    this.topics.set(name, Promise.resolve(t));
    return t;
  }

  // leads throws what the broker answers unless it leads and has a majority.
  async leads() {
    await this.declare(NO_TOPIC, 0, LOOKUP).catch((err) => {
      if (err.code !== UNKNOWN_TOPIC) throw err;
    });
  }

  // doubt ends the connection if its node leads no more, but another one does. If none does, what is stored can still be read here.
  async doubt() {
    if (this.doubting) return;
    this.doubting = true;
    const ask = () => this.leads().then(() => true, () => false);
    const answer = ask();
    const leads = await soon(answer); // undefined if the node is silent
    // A lone URL may be a load balancer, or always this node. Only a refusal here, before and after a leader was found there, tells them apart.
    if ((this.oneURL ? leads === false : !leads) && !this.over) {
      const leader = await this.otherLeader();
      // The answer may have come meanwhile: then this program was too busy to read it, and the other one is this node by another name.
      if (leader && (await (this.oneURL ? soon(ask()) : Promise.race([answer, false]))) === false) {
        this.giveUp(new ConnectionError(`this node is no longer the leader: reconnect to ${leader}`));
      }
    }
    this.doubting = false;
  }

  async declare(name, partitions, flags) {
    const n = bytes("topic name", name, MAX_KEY);
    const r = await this.request(Op.DECLARE, frame(Op.DECLARE, [2, n.length], n, [2, partitions], [2, flags]));
    return { id: r.u16(), partitions: r.u16() };
  }

  /**
   * publish stores a message (a string or bytes) and returns its { sequence }. options: key, which decides the partition; partition; delay, the
   * milliseconds, up to 40 days, for which groups don't get it.
   */
  async publish(topic, value, { key = "", partition = ANY_PARTITION, delay = 0 } = {}) {
    const [k, v] = [bytes("key", key, MAX_KEY), bytes("value", value, MAX_VALUE)];
    within("partition", partition, 0, ANY_PARTITION);
    const wait = within("delay in ms", Math.ceil(delay), 0, MAX_DELAY);
    const known = this.topic(topic);
    const t = await known;
    const f = frame(Op.PUB, [2, t.id], [2, partition], [8, 0], [8, 0], [2, wait > 0 ? DELAY : 0], [2, k.length], k, [4, v.length], v, ...(wait > 0 ? [[4, wait]] : []));
    try {
      return { sequence: (await this.request(Op.PUB, f)).u64() };
    } catch (err) {
      if (err.code === UNKNOWN_TOPIC) this.forget(topic, known); // one that was made anew has another id
      throw err;
    }
  }

  /**
   * subscribe joins a group, which begins at the oldest message if it is new. handler is called for each message, one after the other in each
   * partition. When it returns, or its promise is fulfilled, the message is acknowledged; when it throws, it comes again later. options: credit, how
   * many messages may be on their way or in handlers; latest: a new group begins with what is published from now on; lease, the group's in
   * milliseconds, if it isn't 30 s: what waits or is worked on is renewed in time; rejoin, the subscription that this program had on a connection that
   * has ended: its partitions come back at once, where they would wait some seconds for the member that was lost. A broker that ends the
   * subscription, since its topic or group was deleted for instance, ends the connection, and mq.closed says why. So it does where a handler
   * computes for 10 s without a pause: the broker hears nothing meanwhile, and gives the message to another member.
   */
  async subscribe(topic, group, handler, { credit = 64, latest = false, lease = 30000, rejoin } = {}) {
    if (typeof handler !== "function") throw new TypeError("the handler must be a function");
    within("credit", credit, 1, 0xffff);
    within("lease in ms", lease, 1000, 0xffffffff);
    const g = bytes("group name", group, MAX_KEY);
    const known = this.topic(topic);
    const t = await known;
    const sub = new Subscription(this, handler, lease);
    if (lease / 4 < this.pace) this.lookEvery(lease / 4);
    const join = (...member) => {
      const flags = STREAM | (member.length > 0 ? REJOIN : 0);
      const f = frame(Op.SUB, [2, g.length], g, [2, t.id], [2, ANY_PARTITION], [1, latest ? 1 : 0], [2, credit], [4, CREDIT_BYTES], [2, flags], ...member);
      return this.request(Op.SUB, f, (r) => { // at once: messages may follow in the same piece
        [sub.id, sub.member, sub.membership, sub.assignment] = [r.u16(), r.u64(), r.u32(), r.u32()];
        const early = this.early.get(sub.member);
        if (early) [sub.membership, sub.assignment, sub.lost] = [early.membership, early.assignment, early.lost];
        this.subscriptions.set(sub.id, sub);
      });
    };
    this.joining++;
    try {
      if (!rejoin) await join();
      else await join([8, rejoin.member]).catch((err) => {
        if (err.code !== UNKNOWN_MEMBER && err.code !== UNKNOWN_GROUP) throw err;
        return join(); // it was away for too long, or its group was deleted
      });
    } catch (err) {
      if (err.code === UNKNOWN_TOPIC) this.forget(topic, known);
      throw err;
    } finally {
      if (--this.joining === 0) this.early.clear();
    }
    queueMicrotask(() => queueMicrotask(sub.begin)); // behind whoever waits for sub
    return sub;
  }

  /** close ends the connection. Subscriptions should be closed before: messages whose handlers have not ended come again. */
  close() {
    for (const s of this.subscriptions.values()) { // what no handler has begun is for others, and has used up no attempt
      if (!s.leaving) this.request(Op.HEARTBEAT, s.heartbeat(1)).catch(() => {});
      s.leaving = true;
    }
    this.socket.close(1000);
    soon(this.closed).then(() => this.end(new ConnectionError("connection closed; the broker did not confirm the close")));
  }

  // request sends a frame and returns its answer's result; first is called with it before anything else is looked at.
  request(op, f, first = () => {}) {
    return new Promise((resolve, reject) => {
      if (this.over) throw new ConnectionError("connection closed");
      this.waiting.push({ op, resolve, reject, first });
      this.socket.send(f);
    });
  }

  // tell is request without anybody who needs the answer. What the broker has no room for is sent again. It settles when that is over.
  async tell(op, f) {
    for (;;) {
      try {
        await this.request(op, f);
        return;
      } catch (err) {
        if (!BUSY.has(err.code)) return;
      }
      await new Promise((r) => setTimeout(r, RETRY));
    }
  }

  lookEvery(ms) {
    if (this.over) return;
    this.stopLooking?.();
    this.pace = ms;
    this.stopLooking = every(ms, () => this.look());
  }

  // look does what has to be done in time: renew leases, show the broker that somebody is there, and see whether it is.
  look() {
    const now = performance.now();
    if (now - this.looked > 2 * BEAT) this.heard = now; // it was this program that stood still: what has arrived is yet to be read
    this.looked = now;
    if (this.waiting.length > 0 && now - this.heard > SILENCE) {
      this.giveUp(new ConnectionError(`the broker did not respond within ${SILENCE / 1000} s`));
      return;
    }
    for (const s of this.subscriptions.values()) s.renew(now);
    if (now - this.beaten < BEAT - this.pace / 2) return;
    this.beaten = now;
    if (this.otherLeader) this.doubt(); // also the keepalive
    for (const s of this.subscriptions.values()) {
      this.request(Op.HEARTBEAT, s.heartbeat(0)).catch((err) => {
        if (!BUSY.has(err.code) && !s.leaving) this.giveUp(err); // it is no member any more: others have its partitions
      });
    }
  }

  giveUp(err) {
    this.socket.close();
    this.end(err);
  }

  receive(piece) {
    this.heard = performance.now();
    this.pieces.push(piece);
    this.had += piece.length;
    if (this.had < this.wants) return;
    let b = this.pieces[0];
    if (this.pieces.length > 1) {
      b = new Uint8Array(this.had);
      let at = 0;
      for (const p of this.pieces) {
        b.set(p, at);
        at += p.length;
      }
    }
    const frames = [];
    let at = 0;
    this.wants = 4;
    while (b.length - at >= 4) {
      const length = new DataView(b.buffer, b.byteOffset + at).getUint32(0);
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

  frame(op, r) {
    if (this.over) return;
    switch (op) {
      case Op.OK: {
        r.u8();
        const w = this.waiting.shift();
        const result = new Reader(r.take(r.u32()));
        w.first(result);
        w.resolve(result);
        break;
      }
      case Op.ERR: {
        const [code, about] = [r.u16(), r.u8()];
        const err = new BrokerError(code, decoder.decode(r.take(r.u16())));
        if (about === Op.MSG) queueMicrotask(() => this.onerror(err)); // a subscription gets no further for now; it is no answer
        else if (this.waiting.first?.op === about) this.waiting.shift().reject(err);
        else this.last = err; // nobody has asked for it: the broker closes the connection
        if (code <= 0x0007 || code === 0x4007) this.last = err; // the broker closes behind these
        break;
      }
      case Op.MSG:
        this.subscriptions.get(r.u16())?.message(r);
        break;
      case Op.NOTICE:
        this.notice(r);
        break;
    }
  }

  /** onerror is called with what keeps a subscription from getting its next message; replace it. */
  onerror(err) { console.error(err); }

  async notice(r) {
    const [notice, kind, group, membership, assignment, ownership, /* topic */, partition, member] =
      [r.u64(), r.u8(), r.u16(), r.u32(), r.u32(), r.u64(), r.u16(), r.u16(), r.u64()];
    let sub = [...this.subscriptions.values()].find((s) => s.member === member) ?? this.early.get(member);
    if (!sub && this.joining > 0) this.early.set(member, (sub = { membership: 0, assignment: 0, lost: new Map(), partitions: new Map() }));
    if (sub) { // a notice that comes again has the epochs of its time
      [sub.membership, sub.assignment] = [Math.max(sub.membership, membership), Math.max(sub.assignment, assignment)];
    }
    if (kind === REVOKE && sub) {
      sub.lost.set(partition, ownership);
      await soon(sub.partitions.get(partition));
    }
    this.tell(Op.CONTROL_ACK, frame(Op.CONTROL_ACK, [8, notice], [1, kind], [2, group], [4, membership], [4, assignment], [8, ownership], [1, 0]));
  }

  end(err) {
    if (this.over) return;
    this.over = true;
    this.stopLooking();
    while (this.waiting.length > 0) this.waiting.shift().reject(err);
    this.ended(this.last ?? err);
  }
}

/** Message is what a handler gets, and may keep or change; attempt is 1 for the first one, value the bytes, keyBytes those of a key that is no text. */
class Message {
  constructor(partition, sequence, attempt, keyBytes, value) {
    Object.assign(this, { partition, sequence, attempt, key: decoder.decode(keyBytes), keyBytes, value });
  }
  text() { return decoder.decode(this.value); }
  json() { return JSON.parse(this.text()); }
}

class Subscription {
  constructor(connection, handler, lease) {
    this.connection = connection;
    this.handler = handler;
    this.lease = lease;
    this.partitions = new Map(); // the end of what is being handled, of each partition
    this.lost = new Map(); // the ownership epochs up to which partitions went to others
    this.open = new Set(); // messages whose end the broker doesn't know yet
    this.begun = new Promise((resolve) => (this.begin = resolve)); // handlers may use what subscribe returns
  }

  /** close leaves the group when the handlers have ended, or after 4 s, so that others take over at once. A handler that waits for it waits for itself. */
  async close() {
    this.leaving = true;
    await soon(Promise.all(this.partitions.values()));
    await this.connection.request(Op.HEARTBEAT, this.heartbeat(1)).catch((err) => {
      if (!(err instanceof BrokerError)) throw err; // it has left already, or is taken for gone when its heartbeats stay away
    });
    const all = this.connection.subscriptions;
    if (all.get(this.id) === this) all.delete(this.id); // the broker gives the number away at once
  }

  heartbeat(state) {
    return frame(Op.HEARTBEAT, [2, this.id], [8, this.member], [4, this.membership], [4, this.assignment], [1, state]);
  }

  // renew has the broker wait on for what isn't done yet.
  renew(now) {
    for (const o of this.open) {
      if (now - o.renewed < this.lease / 4) continue;
      o.renewed = now;
      this.connection.request(Op.ACK, frame(Op.ACK, ...o.ids, [2, PROGRESS])).catch(() => {}); // the next one comes anyway
    }
  }

  message(r) {
    const [topic, partition, sequence, delivery, attempt, ownership] = [r.u16(), r.u16(), r.u64(), r.u64(), r.u16(), r.u64()];
    r.take(8 + 8 + 2); // producer, its sequence, flags
    const key = r.take(r.u16());
    const value = r.take(r.u32());
    const size = key.length + value.length; // the message is the handler's, which may change it or transfer its bytes
    const m = new Message(partition, sequence, attempt, key.slice(), value.slice());
    const ids = [[2, this.id], [2, topic], [2, partition], [8, sequence], [8, delivery], [8, ownership]];
    const o = { ids, renewed: performance.now() };
    this.open.add(o);
    const mq = this.connection;
    const before = this.partitions.get(partition) ?? this.begun;
    this.partitions.set(partition, before.then(async () => {
      // What is skipped comes to another member, or to whoever connects next.
      if (this.leaving || mq.over || this.lost.get(partition) >= ownership) {
        this.open.delete(o);
      } else {
        let end;
        try {
          await this.handler(m);
          end = mq.tell(Op.ACK, frame(Op.ACK, ...ids, [2, 0]));
        } catch (err) {
          queueMicrotask(() => console.error(`partition ${partition} sequence ${sequence}, attempt ${attempt}:`, err)); // which may throw, too
          end = mq.tell(Op.NACK, frame(Op.NACK, ...ids, [1, 0], [2, 0]));
        }
        end.then(() => this.open.delete(o));
      }
      if (!this.leaving) mq.tell(Op.CREDIT, frame(Op.CREDIT, [2, this.id], [4, this.membership], [8, 0], [1, 1], [2, 1], [4, size], [4, 0]));
    }));
  }
}
