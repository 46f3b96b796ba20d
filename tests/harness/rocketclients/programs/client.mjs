// Drives Apache's Node.js client. The Go package rocketclients describes the lines.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { ConsumeResult, Producer, PushConsumer, SimpleConsumer } from "rocketmq-client-nodejs";

/** @typedef {import("rocketmq-client-nodejs").MessageView} MessageView */

const NONE = "-";
const COMMIT = 1; // the package does not export TransactionResolution
const [endpoints, token] = process.argv.slice(2);
const options = {
  endpoints,
  namespace: "",
  sessionCredentials: token ? { accessKey: token, accessSecret: "unused" } : undefined,
};

/** @type {Producer} */
let producer;

/** @param {unknown[]} fields */
function say(...fields) {
  console.log(fields.map((f) => f || NONE).join(" "));
}

/**
 * Reports a delivery, and returns whether it succeeds.
 * @param {string} group
 * @param {string} behavior
 * @param {MessageView} m
 */
function handle(group, behavior, m) {
  const [body, attempt] = [m.body.toString(), m.deliveryAttempt ?? 0];
  say("got", group, body, m.messageId, attempt, m.tag, m.keys.join(), m.messageGroup, m.properties.get("p"), m.bornHost);
  return behavior === "sound" || !body.startsWith("fail") || attempt > Number(body[4]);
}

/**
 * @param {SimpleConsumer} consumer
 * @param {(m: MessageView) => boolean} succeeds
 */
async function poll(consumer, succeeds) {
  for (;;) {
    try {
      for (const m of await consumer.receive(16, 30_000)) {
        await (succeeds(m) ? consumer.ack(m) : consumer.changeInvisibleDuration(m, 1000));
      }
    } catch (e) {
      console.error(e);
      await sleep(200);
    }
  }
}

/** @type {Record<string, (fields: string[]) => Promise<string | void>>} */
const commands = {
  async producer(topic) {
    const check = async (/** @type {MessageView} */ m) => (say("checked", m.body.toString()), COMMIT);
    producer = new Producer({ ...options, topic, checker: { check } });
    await producer.startup();
  },
  async send([topic, body, ...optional]) {
    const [tag, key, messageGroup, due, decision] = optional.map((f) => (f === NONE ? undefined : f));
    const transaction = decision ? producer.beginTransaction() : undefined;
    const message = {
      topic,
      body: Buffer.from(body),
      tag,
      messageGroup,
      keys: key ? [key] : [],
      properties: new Map([["p", body]]),
      deliveryTimestamp: due ? new Date(Number(due)) : undefined,
    };
    const receipt = await producer.send(message, transaction);
    if (decision === "commit" || decision === "rollback") await transaction?.[decision]();
    return receipt.messageId;
  },
  async push([topic, consumerGroup, filter, behavior]) {
    const consume = (/** @type {MessageView} */ m) =>
      handle(consumerGroup, behavior, m) ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE;
    const subscriptions = new Map([[topic, filter]]);
    await new PushConsumer({ ...options, consumerGroup, subscriptions, messageListener: { consume } }).startup();
  },
  async simple([topic, consumerGroup, filter, behavior]) {
    const consumer = new SimpleConsumer({ ...options, consumerGroup, subscriptions: new Map([[topic, filter]]) });
    await consumer.startup();
    void poll(consumer, (m) => handle(consumerGroup, behavior, m));
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [command, ...fields] = line.split(" ");
  try {
    say("ok", await commands[command](fields));
  } catch (e) {
    say("error", String(e).replaceAll("\n", " "));
  }
}
process.exit(0);
