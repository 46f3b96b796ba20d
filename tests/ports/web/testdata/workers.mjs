// Argument: URL of a broker with the topics "slow", "busy" and "drain", each with a shared group "workers".
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { args, connect, faultyNetwork, until } from "./support.mjs";

const other = await connect(args[0]);
const publish = (topic, n) => Promise.all(Array.from({ length: n }, (_, i) => other.publish(topic, String(i))));

/** Starts a worker whose handlers run until finish is called, and waits until it has one job. */
async function blocked(mq, topic, credit) {
  const w = { started: 0 };
  const finished = new Promise((resolve) => (w.finish = resolve));
  w.sub = await mq.subscribe(topic, "workers", () => (w.started++, finished), { credit });
  await publish(topic, 1);
  await until(() => w.started === 1);
  return w;
}

/** Has another worker do n jobs. */
async function takeOver(topic, n) {
  let done = 0;
  const sub = await other.subscribe(topic, "workers", () => done++);
  await until(() => done === n);
  await sub.close();
}

async function outlastTheLease() {
  const w = await blocked(other, "slow", 1);
  await sleep(3000);
  w.finish();
  await w.sub.close();
}

async function reconnectWhileBusy() {
  const net = faultyNetwork();
  const mq = await connect(args[0], { WebSocket: net.WebSocket, reconnect: true });
  const w = await blocked(mq, "busy", 1);
  const before = w.sub.connection;
  net.cut();
  await until(() => w.sub.connection !== before);
  await publish("busy", 4);
  await takeOver("busy", 5);
  assert.equal(w.started, 1);
  w.finish();
  await publish("busy", 1);
  await until(() => w.started === 2);
  await w.sub.close();
  mq.close();
}

async function drain() {
  const w = await blocked(other, "drain", 4);
  const closed = w.sub.close();
  await publish("drain", 8);
  let done = 0;
  const sub = await other.subscribe("drain", "workers", (m) => m.sequence > 1n && done++);
  await until(() => done === 8);
  assert.equal(w.sub.open.size, 1);
  w.finish();
  await Promise.all([closed, sub.close()]);
}

await Promise.all([outlastTheLease(), reconnectWhileBusy(), drain()]);
other.close();
