// Arguments: URL, the lease in seconds, and the seconds for which each job blocks the thread.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { args, connect, until } from "./support.mjs";

const [url, lease, ...jobs] = args;
const problems = [];
console.error = (...parts) => problems.push(parts.join(" "));

const mq = await connect(url, { reconnect: true, retryTimeout: 10_000 });
mq.ondisconnect = (cause) => problems.push(cause);
await mq.create("jobs", 1);
await mq.create("progress", 1);
await mq.createGroup("jobs", "workers", { shared: true, lease: lease * 1000 });
for (const seconds of jobs) await mq.publish("jobs", seconds);

const runs = [];
const sub = await mq.subscribe("jobs", "workers", async (job) => {
  const published = mq.publish("progress", "started"); // its timeout passes while the thread is blocked
  execFileSync("sleep", [job.text()]);
  runs.push([Number(job.sequence), job.attempt]);
  await published;
}, { shared: true, credit: 8 });
await until(() => runs.length >= jobs.length);
await sub.close();
mq.close();
assert.deepEqual(problems, []);
assert.deepEqual(runs, jobs.map((_, i) => [i + 1, 1]));
