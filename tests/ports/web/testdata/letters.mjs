// Argument: the URL of a broker with the users root and worker. The worker may not consume payroll.
import assert from "node:assert/strict";
import { Reject, args, connect, until } from "./support.mjs";

const ACCESS_DENIED = 0x0060;
const root = await connect(args[0], { token: "root" });
/** @type {bigint[]} */
const stored = [];
for (const topic of ["payroll", "orders"]) {
  await root.create(topic, 1);
  await root.publish(topic, topic);
  await root.subscribe(topic, "billing", () => { throw new Reject("bad"); });
  if (topic === "payroll") {
    while (!await root.topic("$dlq.billing").catch(() => undefined));
    await root.subscribe("$dlq.billing", "all", (m) => stored.push(m.sequence));
    await until(() => stored.length === 1);
  }
}
await until(() => stored.length === 2);
await root.createGroup("$dlq.billing", "worker-ordered", { ordered: true });
root.close();

const worker = await connect(args[0], { token: "worker" });
/** @type {bigint[]} */
const seen = [];
const sub = await worker.subscribe("$dlq.billing", "worker", (m) => seen.push(m.sequence));
await until(() => seen.length > 0);
await sub.close();
assert.deepEqual(seen, [2n]);

// An ordered group cannot pass over payroll's letter, so the client ends instead of rejoining forever.
await worker.subscribe("$dlq.billing", "worker-ordered", (m) => seen.push(m.sequence));
const cause = await worker.closed;
assert.equal(cause?.code, ACCESS_DENIED);
assert.deepEqual(seen, [2n]);
