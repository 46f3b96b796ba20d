// Argument: URL of a broker with a topic "jobs" of one partition and its shared group "workers".
import assert from "node:assert/strict";
import { args, connect, faultyNetwork, until } from "./support.mjs";

const net = faultyNetwork();
const mq = await connect(args[0], { WebSocket: net.WebSocket, reconnect: true });
const publish = (from) => Array.from({ length: 20 }, (_, i) => mq.publish("jobs", String(from + i)));
let release;
const released = new Promise((resolve) => (release = resolve));
const [running, done] = [[0, 0], new Set()];
const worker = (i) => async (m) => {
  running[i]++;
  await released;
  done.add(m.json());
};

const published = publish(0); // responses to these are still due when the SUBs are sent
const subs = await Promise.all([mq.subscribe("jobs", "workers", worker(0)), mq.subscribe("jobs", "workers", worker(1), { credit: 3 })]);
await Promise.all(published);
await until(() => running[0] + running[1] >= 4);
assert.deepEqual(running, [1, 3]);
release();
await until(() => done.size === 20);

net.cut();
await Promise.all(publish(20));
await until(() => done.size === 40);
await Promise.all(subs.map((s) => s.close()));
mq.close();
