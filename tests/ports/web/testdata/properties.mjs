// Argument: URL.
import assert from "node:assert/strict";
import { test } from "node:test";
import { args, connect, faultyNetwork, until } from "./support.mjs";

/**
 * @param {import("node:test").TestContext} t
 * @param {string} topic
 */
async function open(t, topic, net = faultyNetwork()) {
  const mq = await connect(args[0], { WebSocket: net.WebSocket, reconnect: false });
  t.after(() => mq.close());
  await mq.create(topic, 1);
  return mq;
}

test("invalid properties are refused before sending, and the limits themselves are accepted", async (t) => {
  const mq = await open(t, "limits");
  for (const options of [{ headers: "a=b" }, { headers: ["ab"] }, { headers: { a: 1 } }, { tag: 1 }, { time: 5 }, { time: new Date(NaN) }]) {
    await assert.rejects(mq.publish("limits", "x", options), TypeError);
  }
  const many = (n) => ({ headers: Array(n).fill(["a", "b"]) });
  const large = (n) => ({ headers: { a: "x".repeat(n) } });
  for (const options of [{ tag: "é".repeat(128) }, { id: "x".repeat(256) }, { headers: { "mortarmq-id": "x" } }, many(1025), large(65531)]) {
    await assert.rejects(mq.publish("limits", "x", options), RangeError);
  }
  await assert.rejects(mq.publish("limits", new Uint8Array(16776192), { id: "x" }), RangeError);
  await assert.rejects(mq.publish("limits", undefined), TypeError);
  for (const [i, options] of [{ tag: "x".repeat(255), id: "x".repeat(255) }, many(1024), large(65530)].entries()) {
    assert.equal((await mq.publish("limits", "x", options)).sequence, BigInt(i + 1));
  }
});

test("properties survive a delay and a retry", async (t) => {
  const mq = await open(t, "retry");
  t.mock.method(console, "error", () => {});
  const before = new Date();
  await mq.publish("retry", "x", { headers: [["a", "1"], ["a", "2"], ["n", null]], tag: "t", id: "i", delay: 10 });
  let got;
  await mq.subscribe("retry", "g", (m) => {
    if (m.attempt === 1) throw new Error("first attempt");
    got = m;
  });
  await until(() => got);
  assert.deepEqual([got.header("a"), got.header("n"), got.header("b"), got.tag, got.id, got.time], ["2", null, undefined, "t", "i", undefined]);
  assert.ok(got.storedAt >= before && got.storedAt <= new Date());
});

test("a corrupt delivery never reaches the handler", async (t) => {
  const net = faultyNetwork();
  const mq = await open(t, "corrupt", net);
  await mq.publish("corrupt", "intact");
  net.receiving = (data) => data.includes("intact") && data[data.indexOf("intact")]++;
  const handler = t.mock.fn(() => mq.close());
  await mq.subscribe("corrupt", "g", handler);
  assert.match((await mq.closed).message, /checksum mismatch/);
  assert.equal(handler.mock.callCount(), 0);
});

test("a broker that refuses protocol version 2 is reported as too old", async (t) => {
  const net = faultyNetwork();
  net.sending = (frame) => {
    if (frame[4] === 1 && frame[5] === 2) frame[5] = 99; // the broker refuses this CONNECT version
  };
  await assert.rejects(open(t, "old", net), { code: 4, message: /older than 0.9.0: upgrade/ });
});
