// Runs applications with the JavaScript client, whose module is the argument. programs_test.go describes the lines.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

/** @type {typeof import("../../../../../client/web/mortarmq.js")} */
const { connect } = await import(process.argv[2]);
const INTERVAL = 500;

/** @param {string} urls */
async function open(urls) {
  for (; ; await sleep(INTERVAL)) {
    try {
      return await connect(urls.split(","), { reconnect: true });
    } catch (error) {
      console.error(String(error));
    }
  }
}

/**
 * @param {string} name
 * @param {string} urls
 */
async function produce(name, urls) {
  const mq = await open(urls);
  for (; ; await sleep(INTERVAL)) {
    const value = `${name}@${Date.now()}`;
    mq.publish("output", value).then(
      () => console.log(name, "acked", value),
      (error) => console.log(name, "failed", String(error)),
    );
  }
}

/**
 * @param {string} name
 * @param {string} urls
 */
async function consume(name, urls) {
  const mq = await open(urls);
  await mq.subscribe("input", name, (m) => console.log(name, "got", m.text()));
}

for await (const line of createInterface({ input: process.stdin })) {
  const [name, urls] = line.split(" ");
  void produce(name, urls);
  void consume(name, urls);
}
process.exit(0);
