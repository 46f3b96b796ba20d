// node app.mjs MODULE SPEC: the JavaScript application of package clientapp. MODULE is the client, and SPEC is JSON.
import { createInterface } from "node:readline";

/** @type {typeof import("mortarmq")} */
const client = await import(process.argv[2]);
/** @type {{ role: string, addrs: string[], topic: string, group: string, key: string, caFile: string }} */
const spec = JSON.parse(process.argv[3]);

const scheme = spec.caFile ? "wss" : "ws";
const mq = await client.connect(spec.addrs.map((addr) => `${scheme}://${addr}`), { reconnect: true });
mq.ondisconnect = (/** @type {Error} */ cause) => console.error(`connection lost: ${cause.message}`);

async function produce() {
  const results = [];
  for await (const line of createInterface({ input: process.stdin })) {
    results.push(mq.publish(spec.topic, line, { key: spec.key || undefined }));
  }
  await Promise.all(results);
}

// The group decides whether it is a work queue.
async function consume() {
  await mq.subscribe(spec.topic, spec.group, (m) => console.log(`${m.partition} ${m.sequence} ${m.text()}`));
  throw await mq.closed;
}

async function administer() {
  for await (const topic of createInterface({ input: process.stdin })) {
    await mq.create(topic, 1);
    console.log(topic);
  }
}

/** @type {Record<string, () => Promise<void>>} */
const roles = { producer: produce, consumer: consume, worker: consume, administrator: administer };
await roles[spec.role]();
mq.close();
process.exit(); // a WebSocket to a silent node never finishes closing
