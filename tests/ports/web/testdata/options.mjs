// Argument: the WebSocket URL.
import assert from "node:assert/strict";
import { args, connect } from "./support.mjs";

/**
 * @param {Promise<unknown>} call
 * @param {RegExp} message
 */
const refused = (call, message) => assert.rejects(call, { name: "TypeError", message });

await refused(connect(args[0], { reconect: true }), /no option reconect: did you mean reconnect/);
for (const reconnect of [false, true]) {
  const mq = await connect(args[0], { reconnect });
  const topic = `jobs-${reconnect}`;
  await mq.create(topic, 1);
  for (const name of ["delayMs", "delay_ms", "deliver_at", "deliverAt", "dealy"]) {
    await refused(mq.publish(topic, "job", { [name]: 60000 }), new RegExp(`no option ${name}: did you mean delay`));
  }
  await refused(mq.publish(topic, "job", { priority: 1 }), /no option priority: use key, /);
  await refused(mq.publish(topic, "job", 60000), /must be an object/);
  for (const due of [Date.now() + 60000, Math.floor(Date.now() / 1000) + 60]) {
    const headers = { "mortarmq-due-ms": String(due) };
    await assert.rejects(mq.publish(topic, "job", { headers }), /in the future.*use the delay option/);
  }
  await refused(mq.createGroup(topic, "g", { max_attempts: 3 }), /did you mean maxAttempts/);
  await refused(mq.subscribe(topic, "g", () => {}, { share: true }), /did you mean shared/);
  await refused(mq.cancel(topic, { id: "a", kye: "k" }), /did you mean key/);
  await refused(mq.running(topic, "g", { limt: 1 }), /did you mean limit/);

  const headers = { "mortarmq-due-ms": String(Date.now() + 60000) };
  const options = { id: "a", dedup: 60000, delay: 60000, headers, unused: undefined };
  const stored = await mq.publish(topic, "job", options);
  assert.equal(stored.sequence, 1n);
  await mq.cancel(topic, options);
  await mq.cancel(topic, stored);
  const subscription = await mq.subscribe(topic, "g", () => {});
  await refused(subscription.close({ timeoutMs: 1 }), /did you mean timeout/);
  await subscription.close();
  mq.close();
}
