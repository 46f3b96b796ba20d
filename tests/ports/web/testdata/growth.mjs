// Argument: URL. The topic "grows" gains a second partition once this has published to it.
import { setTimeout as sleep } from "node:timers/promises";
import { args, connect, until } from "./support.mjs";

const mq = await connect(args[0], { reconnect: true }); // so that the client chooses the partitions
const partitions = new Map();
const sub = await mq.subscribe("grows", "g", (m) => partitions.set(m.json(), m.partition));
let published = 0;
while (![...partitions.values()].includes(1)) {
  await mq.publish("grows", String(published), { key: String(published++) });
  await sleep(50);
}
await until(() => partitions.size === published);
await sub.close();
mq.close();
