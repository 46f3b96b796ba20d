// node slow.mjs MODULE URL RUNTIME: handlers that block the thread, hang or lose their leases.
import assert from "node:assert/strict";
import { Op, PROGRESS } from "../../../../client/web/src/wire.js";

if (process.argv[4] === "browser") delete process.getBuiltinModule;
const { args, connect, faultyNetwork, framesOf, until } = await import("./support.mjs");

const logged = [];
console.error = (...parts) => logged.push(parts.join(" "));
const losses = () => logged.filter((line) => line.includes("the lease was lost"));

// To the client, a jump of its clock within a handler is a blocked thread.
const realNow = performance.now.bind(performance);
let blocked = 0;
performance.now = () => realNow() + blocked;

/** Connects, and creates a topic and a group of that name with jobs in two partitions. */
async function prepare(name, jobs, settings) {
  const net = faultyNetwork();
  const mq = await connect(args[0], { WebSocket: net.WebSocket, reconnect: true });
  await mq.create(name, 2);
  await mq.createGroup(name, name, { retry: [10], ...settings });
  for (let i = 0; i < jobs; i++) await mq.publish(name, "job", { partition: i % 2 });
  logged.length = 0;
  return { mq, net };
}

/** Creates a work queue with two jobs that one frame delivers. */
async function preparePair(name) {
  const { mq, net } = await prepare(name, 0, { shared: true, lease: 600_000 });
  await Promise.all(["a", "b"].map((job) => mq.publish(name, job, { partition: 0 })));
  return { mq, net };
}

async function sendsBetweenBlockingHandlers(name, shared) {
  const { mq, net } = await prepare(name, 4, { shared });
  const sentAfter = []; // for each handler, until the next one
  net.sending = (frame) => {
    if (frame[4] === Op.HEARTBEAT) sentAfter.at(-1)?.add("heartbeat");
    if (frame[4] === Op.ACK && frame.at(-1) !== PROGRESS) sentAfter.at(-1)?.add("ack");
  };
  const sub = await mq.subscribe(name, name, async () => {
    await Promise.resolve();
    sentAfter.push(new Set());
    blocked += 8000;
  }, { credit: 4 });
  await until(() => sentAfter.length >= 4);
  await sub.close();
  mq.close();
  assert.deepEqual(sentAfter, Array(4).fill(new Set(["ack", "heartbeat"])));
  assert.deepEqual(logged, []);
}

async function joinsAckAndCredit(name, shared) {
  const { mq, net } = await prepare(name, 3, { shared });
  const { send } = net.WebSocket.prototype;
  const events = [];
  net.WebSocket.prototype.send = function (message) {
    const ops = framesOf(message).map((frame) => frame[4]);
    if (ops.includes(Op.ACK)) events.push(ops.includes(Op.CREDIT) ? "ack+credit" : "ack");
    send.call(this, message);
  };
  const sub = await mq.subscribe(name, name, () => void events.push("start"), { credit: 3 });
  await until(() => events.length >= 6);
  await sub.close();
  mq.close();
  assert.deepEqual(events, Array(3).fill(["start", "ack+credit"]).flat());
}

async function renewsWaitingJobs() {
  const { mq, net } = await preparePair("waiting");
  const events = [];
  net.sending = (frame) => frame[4] === Op.ACK && frame.at(-1) === PROGRESS && events.push("renewal");
  const sub = await mq.subscribe("waiting", "waiting", () => {
    events.push("start");
    blocked += 100_000; // less than the time between regular renewals
  }, { credit: 2 });
  await until(() => events.lastIndexOf("start") > 0);
  await sub.close();
  mq.close();
  assert.match(events.join(), /^start(,renewal)+,start/);
}

async function skipsJobLostWhileWaiting() {
  const { mq, net } = await preparePair("lost");
  let [runs, credits] = [0, 0];
  const sub = await mq.subscribe("lost", "lost", () => {
    runs++;
    blocked += 700_000;
    spoilAcks(net);
    const spoil = net.sending;
    net.sending = (frame) => (frame[4] === Op.CREDIT ? credits++ : spoil(frame));
  }, { credit: 2 });
  await until(() => credits >= 2);
  await sub.close();
  mq.close();
  assert.equal(runs, 1);
}

async function abandonsHungHandler() {
  const { mq } = await prepare("hung", 1, { shared: true });
  await assert.rejects(mq.subscribe("hung", "hung", () => {}, { maxProcessing: 0 }), /maxProcessing/);
  const runs = [];
  const sub = await mq.subscribe("hung", "hung", async (job) => {
    if (runs.push(job) === 1) await new Promise(() => {});
  }, { maxProcessing: 20 });
  await until(() => runs.length === 2);
  await sub.close();
  mq.close();
  assert.deepEqual(runs.map((job) => [job.attempt, job.signal.reason?.name]), [[1, "TimeoutError"], [2, undefined]]);
  assert.match(logged.join(), /exceeded maxProcessing of 20 ms/);
}

async function reportsLostLease(name, shared, disturb) {
  const { mq, net } = await prepare(name, 1, { shared });
  let started = false;
  const sub = await mq.subscribe(name, name, async () => {
    if (started) return;
    started = true;
    await disturb(net);
  });
  await until(() => losses().length > 0);
  await sub.close();
  mq.close();
  assert.equal(losses().length, 1);
  assert.match(losses()[0], /^partition 0 sequence 1, attempt 1:/);
}

/** Makes ACKs and renewals name a message that the broker has not leased. */
function spoilAcks(net) {
  const sequenceAt = 11;
  net.sending = (frame) => {
    if (frame[4] === Op.ACK) frame[sequenceAt + 6] = 1;
  };
}

await sendsBetweenBlockingHandlers("queue", true);
await sendsBetweenBlockingHandlers("partitioned", false);
await joinsAckAndCredit("joined-queue", true);
await joinsAckAndCredit("joined-partitioned", false);
await renewsWaitingJobs();
await skipsJobLostWhileWaiting();
await abandonsHungHandler();
await reportsLostLease("ack", true, spoilAcks);
await reportsLostLease("renewal", true, (net) => {
  spoilAcks(net);
  blocked += 8000;
  return until(() => losses().length > 0);
});
await reportsLostLease("cut", false, (net) => net.cut());
