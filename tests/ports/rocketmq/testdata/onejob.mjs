// Runs one job of the work queue "workers" on the topic "jobs".
// Arguments: the client module, a directory, and the URLs of the nodes.
// The job adds its value to the file "started" in the directory, and ends when the file "finish" exists.
import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

const [module, dir, ...urls] = process.argv.slice(2);
/** @type {typeof import("../../../../client/web/mortarmq.js")} */
const { connect } = await import(module);

/** A Node.js that is still starting may miss the timeout of connect on a busy machine. */
async function findLeader() {
  for (;; await sleep(100)) {
    try {
      return await connect(urls, { reconnect: true });
    } catch (err) {
      console.error(err);
    }
  }
}

const mq = await findLeader();
/** @type {(value?: unknown) => void} */
let finish = () => {};
const sub = await mq.subscribe("jobs", "workers", (m) => {
  appendFileSync(`${dir}/started`, m.text());
  return new Promise((resolve) => (finish = resolve));
});
while (!existsSync(`${dir}/finish`)) await sleep(20);
const closed = sub.close({ timeout: 600_000 });
finish();
await closed;
mq.close();
