// Argument: URL.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { args, connect, until } from "./support.mjs";
import { declareTopic } from "../../../../client/web/src/topics.js";

const GROW = 256; // flag of DECLARE
const BACKPRESSURE = 0x4001;

const [mq, admin] = [await connect(args[0]), await connect(args[0], { reconnect: false })];
await admin.create("paused", 1);
await admin.createGroup("paused", "g", { ordered: true });
const got = [];
const sub = await admin.subscribe("paused", "g", (m) => got.push(m));
await mq.publish("paused", "before", { key: "alice" });
await until(() => got.length === 1);
await sub.close();

// The broker first watches the topic for active producers.
for (;; await sleep(50)) {
  try {
    await declareTopic(admin, "paused", 7, GROW);
    break;
  } catch (err) {
    if (err.code !== BACKPRESSURE) throw err;
  }
}

const fresh = await connect(args[0]);
await mq.publish("paused", "after", { key: "alice" });
await fresh.publish("paused", "from a new client", { key: "alice" });
const again = await fresh.subscribe("paused", "g", (m) => got.push(m));
await until(() => got.length === 3);
await again.close();
assert.notEqual(got[2].partition, 0);
assert.equal(got[1].partition, got[2].partition);
for (const client of [mq, admin, fresh]) client.close();
