// node murmur2.mjs MODULE URL COUNT: checks that the keys of topic "keys" get the partitions that they have there.
import assert from "node:assert/strict";
import { args, connect, until } from "./support.mjs";

async function read(mq, topic) {
  const partitions = new Map();
  const sub = await mq.subscribe(topic, topic, (m) => partitions.set(m.key, m.partition));
  await until(() => partitions.size === Number(args[1]));
  await sub.close();
  return partitions;
}

let want;
for (const reconnect of [false, true]) {
  const mq = await connect(args[0], { reconnect });
  want ??= await read(mq, "keys");
  const copy = `copy-${reconnect}`;
  await mq.create(copy, (await mq.topic("keys")).partitions);
  await Promise.all([...want.keys()].map((key) => mq.publish(copy, "", { key, murmur2: true })));
  assert.deepEqual(await read(mq, copy), want);
  mq.close();
}
