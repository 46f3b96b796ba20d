// node delayedjobs.mjs MODULE SERVERS CODEC... is the KafkaJS producer of delay_interop_test.go, which describes it.
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

const [module, servers, ...codecs] = process.argv.slice(2);
/** @type {typeof import("kafkajs")} */
const { Kafka, CompressionTypes, logLevel } = (await import(module)).default;
const compressions = new Map(Object.entries(CompressionTypes).map(([name, type]) => [name.toLowerCase(), type]));

let stopped = false;
void once(process.stdin, "data").then(() => (stopped = true));

/**
 * @param {string} key
 * @param {number} n
 */
function job(key, n) {
  const delay = 200 + ((n * 37) % 1000);
  const due = Date.now() + delay;
  const headers = n % 2 ? { "mortarmq-deliver-at-ms": String(due) } : { "mortarmq-delay-ms": String(delay) };
  return { partition: 0, key, timestamp: String(1000 + n), value: `${due} ${"x".repeat(100)}`, headers };
}

/** @param {string} codec */
async function produce(codec) {
  const retry = { retries: Number.MAX_SAFE_INTEGER, maxRetryTime: 500 };
  const kafka = new Kafka({ brokers: servers.split(","), logLevel: logLevel.NOTHING, retry });
  const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1, retry });
  const key = `kafkajs-${codec}`;
  await producer.connect();
  for (let first = 0; !stopped; first += 20) {
    const messages = Array.from({ length: 20 }, (_, i) => job(key, first + i));
    const [stored] = await producer.send({ topic: "jobs", compression: compressions.get(codec), messages });
    messages.forEach((_, i) => console.log(key, first + i, Number(stored.baseOffset) + i));
    await sleep(100);
  }
  await producer.disconnect();
}

await Promise.all(codecs.map(produce));
process.stdin.destroy();
