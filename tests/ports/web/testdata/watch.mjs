// No arguments. The client runs against a fake cluster, on a simulated clock.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as settle } from "node:timers/promises";
import { connect, framesOf } from "./support.mjs";
import { BASE_FEATURES, FENCED_TEXT, NOT_LEADER, Op, REPORTS_LEADERS, Reader, UNKNOWN_TOPIC, frame, pack } from "../../../../client/web/src/wire.js";

const NODES = ["ws://a", "ws://b", "ws://c"];
const BALANCER = "ws://balancer";
const STEP = 25; // ms of the simulated clock

/** @typedef {import("node:test").TestContext} TestContext */

/**
 * Replaces the timers for one test, and returns a function that lets milliseconds pass.
 * @param {TestContext} t
 */
function simulateClock(t) {
  let now = 0;
  /** @type {Set<{ due: number, period?: number, f: () => void }>} */
  const timers = new Set();
  const add = (timer) => timers.add(timer) && timer;
  const real = { setTimeout, setInterval, clearTimeout, clearInterval };
  Object.assign(globalThis, {
    setTimeout: (f, ms) => add({ due: now + ms, f }),
    setInterval: (f, period) => add({ due: now + period, period, f }),
    clearTimeout: (timer) => timers.delete(timer),
    clearInterval: (timer) => timers.delete(timer),
  });
  performance.now = () => now;
  t.after(() => Object.assign(globalThis, real) && delete performance.now);
  return async (/** @type {number} */ ms) => {
    for (const end = now + ms; now < end;) {
      await settle();
      now += STEP;
      for (const timer of [...timers].filter(({ due }) => due <= now)) {
        if (!timers.has(timer)) continue;
        if (timer.period) timer.due += timer.period;
        else timers.delete(timer);
        timer.f();
      }
    }
    await settle();
  };
}

/** Three nodes and a load balancer. Node 0 leads in epoch 1. */
function fakeCluster({ standalone = false, id: clusterId = 1, features = BASE_FEATURES } = {}) {
  const nodes = NODES.map((_, id) => ({ id, epoch: 1, leader: 0, silent: false, killed: false, sockets: new Set() }));
  const cluster = { dials: 0, turn: 0, balanced: [0, 1, 2], nodes, fenced: false, elsewhere: new Map() };
  const report = (n) => [[2, n.id], [4, n.epoch], [2, n.leader], [2, 0], [4, 1000], [2, 0]];

  class Socket {
    /** @param {string} url */
    constructor(url) {
      cluster.dials++;
      if (cluster.elsewhere.has(url)) return cluster.elsewhere.get(url)();
      this.node = nodes[url === BALANCER ? cluster.balanced[cluster.turn++ % cluster.balanced.length] : NODES.indexOf(url)];
      const { silent, killed, sockets } = this.node;
      if (!silent && !killed) sockets.add(this);
      if (!silent) queueMicrotask(() => (killed ? this.onclose({}) : this.onopen()));
    }
    /** @param {Uint8Array} message */
    send(message) { framesOf(message).forEach((f) => this.handle(f)); }
    /** @param {Uint8Array} f */
    handle(f) {
      const [op, r, n] = [f[4], new Reader(f.subarray(5)), this.node];
      if (op === Op.IDENTIFY) return; // it has no response
      if (op === Op.CONNECT) {
        this.ok(op, [[4, features | (standalone ? 0 : REPORTS_LEADERS)], [2, 6], new Uint8Array(16).fill(clusterId), ...(standalone ? [] : report(n))]);
      } else if (op === Op.WATCH) {
        const [epoch, wait] = [r.u32(), r.u32()];
        this.isWatcher = r.u16() === 1;
        this.watch = setTimeout(() => this.endWatch(), wait);
        if (epoch !== n.epoch) this.endWatch();
      } else if (n.leader === n.id && cluster.fenced) {
        this.reply(frame(Op.ERR, [2, 0x6002], [1, op], [2, FENCED_TEXT.length], Buffer.from(FENCED_TEXT)));
      } else if (n.leader !== n.id || Buffer.from(f).includes("$none")) {
        this.reply(frame(Op.ERR, [2, n.leader === n.id ? UNKNOWN_TOPIC : NOT_LEADER], [1, op], [2, 0]));
      } else {
        this.ok(op, op === Op.DECLARE ? [[2, 1], [2, 1]] : [[8, n.id]]); // a publish's sequence tells who stored it
      }
    }
    endWatch() {
      if (!this.watch) return;
      clearTimeout(this.watch);
      this.watch = undefined;
      this.ok(Op.WATCH, report(this.node));
    }
    ok(op, fields) { this.reply(frame(Op.OK, [1, op], [4, pack(fields).length], ...fields)); }
    reply(f) { queueMicrotask(() => this.node.sockets.has(this) && !this.node.silent && this.onmessage({ data: f.buffer })); }
    close() { if (this.node.sockets.delete(this) && !this.node.silent) queueMicrotask(() => this.onclose({})); }
  }

  return Object.assign(cluster, {
    Socket,
    /** Makes a URL lead to a node of another cluster. */
    giveAway(url, other, node) { cluster.elsewhere.set(url, () => new other.Socket(NODES[node])); },
    silence(id) { nodes[id].silent = true; },
    kill(id) {
      nodes[id].killed = true;
      nodes[id].sockets.forEach((s) => s.close());
    },
    /** Its earlier connections stay silent. */
    restart(id) { Object.assign(nodes[id], { silent: false, killed: false, sockets: new Set() }); },
    announce(leader, epoch, ...to) {
      for (const id of to) Object.assign(nodes[id], { leader, epoch }).sockets.forEach((s) => s.endWatch());
    },
    watched() { return nodes.filter((n) => !n.silent).flatMap((n) => [...n.sockets].filter((s) => s.isWatcher).map(() => n.id)); },
  });
}

/**
 * @param {TestContext} t
 * @param {string[]} urls
 */
async function start(t, urls, { reconnect = true, standalone = false } = {}) {
  const [pass, cluster] = [simulateClock(t), fakeCluster({ standalone })];
  const mq = await connect(urls, { reconnect, WebSocket: cluster.Socket });
  await pass(500);
  return { pass, cluster, mq };
}

for (const [name, urls, limit] of [["three URLs", NODES, 2 * STEP], ["a load balancer", [BALANCER], 200 + 2 * STEP]]) {
  for (const fault of ["silence", "kill"]) {
    test(`a publish follows each election: ${name}, ${fault}`, async (t) => {
      const { pass, cluster, mq } = await start(t, urls);
      for (let [epoch, leader] = [2, 0]; epoch < 8; epoch++) {
        await pass(1000);
        assert.equal(cluster.watched().length, 1);
        assert.notEqual(cluster.watched()[0], leader);
        const [failed, winner] = [leader, (leader + (epoch < 5 ? 1 : 2)) % 3];
        cluster[fault](failed);
        let storedAt;
        mq.publish("t", "x").then(({ sequence }) => (storedAt = Number(sequence)));
        await pass(1000);
        cluster.announce(winner, epoch, 3 - failed - winner);
        await pass(STEP); // the winner serves a little later
        cluster.announce(winner, epoch, winner, failed);
        setTimeout(() => (cluster.balanced = [winner, 3 - failed - winner]), 100); // too late for the first attempts
        await pass(limit);
        assert.equal(storedAt, winner, `in epoch ${epoch}`);
        cluster.restart(failed);
        await pass(100);
        [leader, cluster.balanced] = [winner, [0, 1, 2]];
      }
      mq.close();
      await pass(STEP);
      assert.deepEqual(cluster.nodes.map((n) => n.sockets.size), [0, 0, 0]);
    });
  }
}

test("an idle connection without the option reconnect ends with the election", async (t) => {
  const { pass, cluster, mq } = await start(t, NODES, { reconnect: false });
  let cause;
  mq.closed.then((err) => (cause = err));
  cluster.silence(0);
  cluster.announce(2, 2, 1, 2);
  await pass(2 * STEP);
  assert.match(String(cause), /node 2 has been elected leader/);
  assert.deepEqual(cluster.watched(), []);
});

for (const [name, disturb] of Object.entries({
  "the leader is silent": (cluster) => cluster.silence(0),
  "the followers are silent": (cluster) => [1, 2].forEach(cluster.silence),
  "the leader wins again": (cluster) => cluster.announce(0, 2, 0, 1, 2),
})) {
  test(`nobody leaves a leader without a successor: ${name}`, async (t) => {
    const { pass, cluster, mq } = await start(t, NODES);
    const { connection } = mq;
    disturb(cluster);
    await pass(20000);
    assert.equal(connection.cause, undefined);
    mq.close();
  });
}

test("the watch moves when its node vanishes", async (t) => {
  const { pass, cluster, mq } = await start(t, NODES);
  const [vanished] = cluster.watched();
  cluster.silence(vanished);
  await pass(3500);
  assert.deepEqual(cluster.watched(), [3 - vanished]);
  mq.close();
});

test("a broker from before 0.9.0 is refused", async () => {
  const [jobLists, transfer] = [1 << 30, 1 << 8];
  for (const features of [BASE_FEATURES & ~jobLists, BASE_FEATURES | transfer]) { // 0.6.0, and a node of 0.8.0
    const cluster = fakeCluster({ standalone: true, features });
    await assert.rejects(connect(NODES[0], { WebSocket: cluster.Socket }), { code: 4, message: /older than 0.9.0: upgrade/ });
    assert.equal(cluster.dials, 1);
  }
});

test("standalone brokers are not watched", async (t) => {
  const { pass, cluster, mq } = await start(t, NODES, { standalone: true });
  await pass(10000);
  assert.equal(cluster.dials, 1);
  mq.close();
});

/** Starts a client whose third URL leads to the leader of another cluster. */
async function startWithStaleURL(/** @type {TestContext} */ t) {
  const [pass, cluster, other] = [simulateClock(t), fakeCluster(), fakeCluster({ id: 2 })];
  other.announce(2, 2, 0, 1, 2);
  cluster.giveAway(NODES[2], other, 2);
  const mq = await connect(NODES, { reconnect: true, WebSocket: cluster.Socket });
  await pass(500);
  return { pass, cluster, other, mq };
}

for (let round = 0; round < 8; round++) { // the watch tries the URLs in random order
  test("another cluster is not watched, and its election ends no connection", async (t) => {
    const { pass, cluster, other, mq } = await startWithStaleURL(t);
    const { connection } = mq;
    other.announce(1, 3, 0, 1, 2);
    await pass(1000);
    assert.equal(connection.cause, undefined);
    assert.deepEqual([cluster.watched(), other.watched()], [[1], []]);
    mq.close();
  });
}

test("a publish waits for its own cluster", async (t) => {
  const { pass, cluster, mq } = await startWithStaleURL(t);
  [0, 1].forEach(cluster.kill);
  let storedAt;
  mq.publish("t", "x").then(({ sequence }) => (storedAt = Number(sequence)));
  await pass(20000);
  assert.equal(storedAt, undefined);
  cluster.restart(0);
  await pass(5000);
  assert.equal(storedAt, 0);
  mq.close();
});

const NEW_NODES = ["ws://x", "ws://y", "ws://z"];
for (const [name, urls, moved, leave] of [
  ["a restore in place", NODES, NODES, (cluster) => [0, 1, 2].forEach(cluster.kill)],
  ["a final backup", [...NODES, ...NEW_NODES], NEW_NODES, (cluster) => (cluster.fenced = true)],
]) {
  test(`after ${name}, the new cluster is watched`, async (t) => {
    const [pass, old, restored] = [simulateClock(t), fakeCluster(), fakeCluster({ id: 2 })];
    restored.announce(1, 1, 0, 1, 2);
    [0, 1, 2].forEach(restored.kill);
    NEW_NODES.forEach((url, node) => old.giveAway(url, restored, node));
    const mq = await connect(urls, { reconnect: true, WebSocket: old.Socket });
    await pass(1000);
    moved.forEach((url, node) => old.giveAway(url, restored, node));
    [0, 1, 2].forEach(restored.restart);
    leave(old);
    await pass(10000);
    assert.equal((await mq.publish("t", "x")).sequence, 1n);
    assert.deepEqual([old.watched().length, restored.watched().length], [0, 1]);
    mq.close();
  });
}
