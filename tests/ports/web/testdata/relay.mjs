// Arguments: URL, count. Copies count messages from topic "in" to topic "out".
import assert from "node:assert/strict";
import { args, connect, until } from "./support.mjs";

const mq = await connect(args[0]);
// The small window gets batches of one, and the large one whole batches.
const [small, large] = await Promise.all([8, 256].map(async (credit) => {
  const messages = [];
  const sub = await mq.subscribe("in", `credit-${credit}`, (m) => messages.push(m), { credit });
  await until(() => messages.length === Number(args[1]));
  await sub.close();
  return messages;
}));
assert.deepEqual(small, large);
await Promise.all(large.map((m) => mq.publish("out", m.nullValue ? null : m.value,
  { key: m.nullKey ? undefined : m.keyBytes, headers: m.headers, tag: m.tag, id: m.id, time: m.time })));
mq.close();
