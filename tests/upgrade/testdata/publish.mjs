// node publish.mjs MODULE URL TOPIC: publishes each line of its input over one connection, and exits with 1 if a publish fails.
import { createInterface } from "node:readline";

const [module, url, topic] = process.argv.slice(2);
const { connect } = await import(module);

const mq = await connect(url);
try {
  for await (const line of createInterface({ input: process.stdin })) await mq.publish(topic, line);
} catch (err) {
  console.error(String(err));
  process.exitCode = 1;
}
mq.close();
