// Arguments: the client's module, URL, topic, and then one of these:
//   publish DELAY TRACEPARENT TRACESTATE
//   consume GROUP
// A consumer prints each delivery as a line of JSON, and fails it unless the next line of its input is "true".
import { createInterface } from "node:readline";

/** @type {typeof import("../../../../client/web/mortarmq.js")} */
const { connect } = await import(process.argv[2]);
const [url, topic, command, ...args] = process.argv.slice(3);
const mq = await connect(url);

if (command === "publish") {
  const [delay, traceparent, tracestate] = args;
  await mq.publish(topic, "job", { delay: Number(delay), headers: { traceparent, tracestate } });
  mq.close();
} else {
  const verdicts = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
  await mq.subscribe(topic, args[0], async (m) => {
    console.log(JSON.stringify({ traceparent: m.header("traceparent"), tracestate: m.header("tracestate") }));
    if ((await verdicts.next()).value !== "true") throw new Error("failed on purpose");
  });
}
