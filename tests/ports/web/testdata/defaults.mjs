// Arguments: a URL that kills the leader when it is fetched, and those of the nodes. The client gets no options.
import assert from "node:assert/strict";
import { args, connect, until } from "./support.mjs";

const [crash, ...urls] = args;
const mq = await connect(urls.length === 1 ? urls[0] : urls);
let reconnects = 0;
mq.onreconnect = () => reconnects++;
await mq.create("orders", 1);
const received = new Map();
const sub = await mq.subscribe("orders", "billing", (m) => received.set(m.sequence, m.json()));

let sent = 0;
async function publishUntil(done) {
  while (!done()) {
    const value = ++sent;
    assert.equal((await mq.publish("orders", String(value))).sequence, BigInt(value));
  }
}
/** Keeps 16 publishes in flight. */
const stream = (done) => Promise.all(Array.from({ length: 16 }, () => publishUntil(done)));

await stream(() => received.size > 0);
await Promise.all([fetch(crash), stream(() => reconnects > 0)]);
const last = sent + 100;
await stream(() => sent >= last);
await until(() => received.size >= sent);
for (const [sequence, value] of received) assert.equal(sequence, BigInt(value));
await sub.close();
mq.close();
