// Runs a job of ../scripts.go with the JavaScript client. Arguments: the client's module, the broker's URL and the job.

/** @type {typeof import("mortarmq")} */
const { connect } = await import(process.argv[2]);
/** @type {{kind: string, topic: string, size: number, callers: number, count: number, seconds: number}} */
const job = JSON.parse(process.argv[4]);
const mq = await connect(process.argv[3]);

/**
 * @param {number} messages
 * @param {number} total
 * @param {number} began
 */
function report(messages, total, began) {
  console.log(JSON.stringify({ messages, total, seconds: (performance.now() - began) / 1000 }));
}

/**
 * Has each caller publish one message at a time, and returns how many were acknowledged.
 * @param {number} seconds
 */
async function publishFor(seconds) {
  const value = new Uint8Array(job.size);
  const end = performance.now() + seconds * 1000;
  let acknowledged = 0;
  async function caller() {
    do {
      await mq.publish(job.topic, value);
      acknowledged++;
    } while (performance.now() < end);
  }
  await Promise.all(Array.from({ length: job.callers }, caller));
  return acknowledged;
}

async function publish() {
  const untimed = await publishFor(job.seconds / 2);
  const began = performance.now();
  const timed = await publishFor(job.seconds / 2);
  report(timed, untimed + timed, began);
}

async function drain() {
  const untimed = Math.floor(job.count / 2);
  let done = 0;
  let began = 0;
  /** @type {(value?: unknown) => void} */
  let finish = () => {};
  const finished = new Promise((resolve) => (finish = resolve));
  function handle() {
    done++;
    if (done === untimed) began = performance.now();
    if (done === job.count) finish();
  }
  const subscription = await mq.subscribe(job.topic, job.topic, handle, { shared: true, credit: job.callers });
  await finished;
  await subscription.close();
  report(done - untimed, done, began);
}

await (job.kind === "drain" ? drain() : publish());
mq.close();
