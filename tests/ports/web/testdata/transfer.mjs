// Arguments: a URL that transfers the leadership when it is fetched, and those of the nodes.
// The topic "jobs" has the group "workers", with order per key.
import assert from "node:assert/strict";
import { ConnectionError, args, connect, until } from "./support.mjs";

const [transfer, ...urls] = args;
const NOT_LEADER = 0x6005;

/** connect gives each node about 3 s, which a Node.js that is still starting may need itself on a busy machine. */
async function findLeader(reconnect) {
  for (;;) {
    try {
      return await connect(urls, { reconnect });
    } catch (err) {
      if (!(err instanceof ConnectionError) && err.code !== NOT_LEADER) throw err;
    }
  }
}

const [automatic, manual, idle] = await Promise.all([true, false, true].map(findLeader));
const started = [];
const held = {};

/** The first attempt at each key's first job runs until the script ends it. */
function handle(m) {
  started.push(`${m.key} ${m.text()}.${m.attempt}`);
  if (m.text() === "1" && !held[m.key]) return new Promise((resolve, reject) => (held[m.key] = { resolve, reject }));
}

async function hold(key) {
  for (const value of ["1", "2"]) await idle.publish("jobs", value, { key });
  await until(() => held[key]);
}

await automatic.subscribe("jobs", "workers", handle, { credit: 3 });
for (const key of ["runs", "succeeds", "fails"]) await hold(key);
automatic.ondisconnect = () => {
  held.succeeds.resolve();
  held.fails.reject("failed between two leaders");
};
const rejoin = await manual.subscribe("jobs", "workers", handle);
await hold("rejoins");
const rejoined = manual.closed.then(async () => {
  const mq = await findLeader(false);
  await mq.subscribe("jobs", "workers", handle, { rejoin });
  return mq;
});
await idle.subscribe("jobs", "workers", handle, { credit: 8 });

await fetch(transfer);
const jobsOf = (key) => started.filter((job) => job.startsWith(key)).map((job) => job.split(" ")[1]);
const finished = (...keys) => until(() => keys.every((key) => jobsOf(key).includes("2.1")));
await finished("succeeds", "fails");
for (const key of ["runs", "rejoins"]) {
  assert.deepEqual(jobsOf(key), ["1.1"], key);
  held[key].resolve();
}
await finished("runs", "rejoins");
for (const key of ["runs", "rejoins", "succeeds"]) assert.deepEqual(jobsOf(key), ["1.1", "2.1"], key);
assert.deepEqual(jobsOf("fails"), ["1.1", "1.2", "2.1"]);
for (const mq of [automatic, await rejoined, idle]) mq.close();
