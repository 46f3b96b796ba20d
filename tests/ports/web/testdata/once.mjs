// Argument: URL of a broker whose topic "grown" holds the ids 0 to 19 from before it gained partitions,
// and likewise keyed-0 to keyed-19 with the keys 0 to 19.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Op } from "../../../../client/web/src/wire.js";
import { ConnectionError, args, connect, faultyNetwork, until } from "./support.mjs";

const dedup = 3_600_000;
const range = (n) => Array.from({ length: n }, (_, i) => i);

async function open(t, topic, partitions, options) {
  const mq = await connect(args[0], { reconnect: false, ...options });
  t.after(() => mq.close());
  await mq.create(topic, partitions);
  return mq;
}

/** Cuts the connection in place of the next response to a PUB_ONCE. */
function loseResponse(net, then = () => {}) {
  net.receiving = (data) => {
    if (!data.includes(Buffer.of(Op.OK, Op.PUB_ONCE))) return;
    net.receiving = () => {};
    net.cut();
    then();
  };
}

test("ids are routed as in Go", async (t) => {
  const mq = await open(t, "grown");
  for (const i of range(20)) assert.ok((await mq.publish("grown", "", { id: String(i), dedup })).duplicate);
});

test("a cancel finds a job whose key has moved to an added partition", async (t) => {
  const mq = await open(t, "grown");
  for (const i of range(20)) await mq.cancel("grown", { id: `keyed-${i}`, key: String(i) });
  await assert.rejects(mq.cancel("grown", { id: "absent", key: "k" }), { code: 0x003a });
});

test("racing publishers store each id once", async (t) => {
  const clients = [await open(t, "race", 3), await open(t, "race", 3, { reconnect: true })];
  const [first, second] = await Promise.all(clients.map((mq) => Promise.all(range(1200).map((i) =>
    mq.publish("race", "x".repeat(i % 400 ? 1 : 600_000), { id: `job-${i}`, key: i % 2 ? `k${i}` : "", dedup })))));
  assert.deepEqual(first, second.map((result) => ({ ...result, duplicate: !result.duplicate })));
  assert.equal(new Set(first.map((r) => `${r.partition}/${r.sequence}`)).size, 1200);
});

test("a resend keeps the order, and ends with half of the window", async (t) => {
  const net = faultyNetwork();
  const mq = await open(t, "resend", 1, { reconnect: true, WebSocket: net.WebSocket });
  loseResponse(net);
  const results = await Promise.all(range(1100).map((i) => mq.publish("resend", "", { id: `job-${i}`, dedup })));
  assert.deepEqual(results.map((r) => [Number(r.sequence), r.duplicate]), range(1100).map((i) => [i + 1, i < 1000]));

  loseResponse(net, () => {
    net.down = true;
    setTimeout(() => (net.down = false), 600);
  });
  await assert.rejects(mq.publish("resend", "", { id: "brief", dedup: 1000 }), ConnectionError);
});

test("bad input says what is allowed, and fails no other call", async (t) => {
  const mq = await open(t, "bad", 1);
  await assert.rejects(mq.publish("bad", "", { dedup }), /needs an id/);
  for (const window of [0, 999, 7e9, "10m", true, null]) {
    await assert.rejects(mq.publish("bad", "", { id: "a", dedup: window }), /from 1000 to 604800000/);
  }
  await assert.rejects(mq.publish("bad", new Uint8Array(1 << 20), { id: "a", dedup }), /to 1048576/);
  await assert.rejects(mq.publish("missing", "", { id: "a", dedup }), { code: 0x0008 });
  const publishTo = (partition) => mq.publish("bad", "", { id: "a", dedup, partition });
  const both = await Promise.allSettled([7, 0].map(publishTo));
  assert.deepEqual(both.map((result) => result.status), ["rejected", "fulfilled"]);
  for (const target of [undefined, "a", {}, { sequence: 1n }, { partition: 0 }]) {
    await assert.rejects(mq.cancel("bad", target), /give { id }/);
  }
  await assert.rejects(mq.cancel("bad", { partition: 0, sequence: 0 }), /positive integer/);
  await assert.rejects(mq.running("bad", "g", { limit: 0 }), /from 1 to 1000/);
  await assert.rejects(mq.createGroup("bad", "g", { maxInFlight: 1 }), /work queue/);
  await assert.rejects(mq.createGroup("bad", "g", { shared: true, maxRatePerMinute: -1 }), /use 1 to 6000000/);
});

test("a limited queue lists its running jobs, and skips cancelled ones", async (t) => {
  const mq = await open(t, "mail", 3, { reconnect: true, name: "mailer" });
  await mq.createGroup("mail", "senders", { shared: true, maxInFlight: 2, maxRatePerMinute: 60_000 });
  const publish = (id) => mq.publish("mail", id, { id, key: "k", dedup });
  const [{ partition }] = await Promise.all(["a", "b", "c", "d", "e"].map(publish));
  const started = [];
  let finish;
  const finished = new Promise((resolve) => (finish = resolve));
  const options = { shared: true, credit: 8 };
  const sub = await mq.subscribe("mail", "senders", (job) => (started.push(job.id), finished), options);
  await until(() => started.length === 2);

  const { total, next, jobs: [{ leaseUntil, ...job }] } = await mq.running("mail", "senders", { limit: 1 });
  assert.deepEqual([total, job], [2, { partition, sequence: 1n, attempt: 1, member: sub.member, client: "mailer" }]);
  assert.ok(leaseUntil > new Date());
  const rest = await mq.running("mail", "senders", { from: next });
  assert.deepEqual([rest.jobs.map((j) => j.sequence), rest.next], [[2n], undefined]);

  await assert.rejects(mq.cancel("mail", { id: "a", key: "k" }), { code: 0x0038 });
  await assert.rejects(mq.cancel("mail", { id: "z" }), { code: 0x003a });
  assert.deepEqual(await mq.cancel("mail", { id: "c", key: "k" }), { partition, sequence: 3n });
  await mq.cancel("mail", { partition, sequence: 4 });
  assert.equal((await publish("c")).duplicate, false);
  finish();
  await until(() => started.length === 4);
  await sub.close();
  assert.deepEqual(started, ["a", "b", "e", "c"]);
  await assert.rejects(mq.cancel("mail", { id: "a", key: "k" }), { code: 0x003b });
});
