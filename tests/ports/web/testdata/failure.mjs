// Argument: URL of a broker with a topic "jobs" and its group "workers", which has 3 attempts and retries after a day.
import { RetryAfter, args, connect, until } from "./support.mjs";

console.error = () => {};
const mq = await connect(args[0]);
await mq.publish("jobs", "job");
let attempts = 0;
const sub = await mq.subscribe("jobs", "workers", (m) => {
  attempts = m.attempt;
  throw m.attempt < 3 ? new RetryAfter(m.attempt === 1 ? 20 : 0) : new Error("€".repeat(500));
});
await until(() => attempts === 3);
await sub.close();
mq.close();
