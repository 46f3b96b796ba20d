// Arguments: URL, and then the partitions among 7 that Kafka's clients give to key-0, key-1 and so on.
import assert from "node:assert/strict";
import { test } from "node:test";
import { args, connect, until } from "./support.mjs";
import { declareTopic } from "../../../../client/web/src/topics.js";

const DELETE = 1; // flag of DECLARE
const [url, ...partitions] = args;
const wanted = new Map(partitions.map((partition, i) => [`key-${i}`, Number(partition)]));

for (const reconnect of [false, true]) {
  test(`a recreated topic is written with its own hash (reconnect: ${reconnect})`, async (t) => {
    const [mq, admin] = [await connect(url, { reconnect }), await connect(url, { reconnect: false })];
    t.after(() => [mq, admin].forEach((c) => c.close()));
    const topic = `keys-${reconnect}`;
    assert.equal((await mq.create(topic, 7)).keyHash, "fnv1a");
    await mq.publish(topic, "", { key: "key-0" });
    await declareTopic(admin, topic, 0, DELETE);
    assert.equal((await admin.create(topic, 7, { keyHash: "murmur2" })).keyHash, "murmur2");
    await assert.rejects(mq.publish(topic, "", { key: "key-0", tag: "stale" }), { code: 0x0008 });
    await assert.rejects(mq.create(topic, 7, { keyHash: "fnv1a" }), /cannot change/);

    for (const [key, partition] of wanted) {
      const job = { key, id: key, dedup: 60_000, delay: 60_000 };
      await Promise.all([{ key }, { key, tag: "batch" }, job].map((options) => mq.publish(topic, "", options)));
      assert.equal((await mq.cancel(topic, { key, id: key })).partition, partition);
    }
    const got = [];
    const sub = await mq.subscribe(topic, "g", (m) => got.push(m));
    await until(() => got.length === 2 * wanted.size);
    await sub.close();
    for (const m of got) assert.equal(m.partition, wanted.get(m.key), m.key);
  });
}
