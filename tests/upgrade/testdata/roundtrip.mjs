// node roundtrip.mjs MODULE URL: publishes to topic events and consumes the messages as group web, using the released API.
import assert from "node:assert/strict";

const [module, url] = process.argv.slice(2);
const { connect, BrokerError } = await import(module);

const mq = await connect(url);
await assert.rejects(mq.publish("missing", "x"), (/** @type {{code: number}} */ err) => err instanceof BrokerError && err.code === 0x0008);
const values = ["delayed", "grüße", "retried"];
for (const value of values) await mq.publish("events", value, { key: "k", delay: value === "delayed" ? 50 : 0 });

/** @type {string[]} */
const received = [];
/** @type {(value?: unknown) => void} */
let finish;
const finished = new Promise((resolve) => (finish = resolve));
const subscription = await mq.subscribe("events", "web", (/** @type {{text(): string, attempt: number}} */ m) => {
  if (m.text() === "retried" && m.attempt === 1) throw new Error("the first attempt fails");
  if (received.push(m.text()) === values.length) finish();
});
await finished;
await subscription.close();
mq.close();
assert.deepEqual(received.sort(), values);
