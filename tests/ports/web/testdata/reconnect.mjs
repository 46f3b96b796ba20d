// Argument: URL.
import assert from "node:assert/strict";
import { test } from "node:test";
import { ConnectionError, args, connect, faultyNetwork, stream, until } from "./support.mjs";
import { declareTopic } from "../../../../client/web/src/topics.js";
import { Op, frame } from "../../../../client/web/src/wire.js";

const [DELETE, GROUP] = [1, 8]; // flags of DECLARE

/**
 * @param {import("node:test").TestContext} t
 * @param {string} topic
 */
async function open(t, topic, options = {}) {
  const net = faultyNetwork();
  const mq = await connect(args[0], { WebSocket: net.WebSocket, ...options });
  const admin = await connect(args[0], { reconnect: false });
  t.after(() => [mq, admin].forEach((c) => c.close()));
  await mq.create(topic, 2);
  const publish = async (value, more) => (await mq.publish(topic, value, { partition: 0, ...more })).sequence;
  /** Goes offline just before the response to the next PUB arrives. */
  const loseResponse = () => {
    net.receiving = (data) => {
      if (!data.includes(Buffer.of(Op.OK, Op.PUB))) return;
      [net.down, net.receiving] = [true, () => {}];
      net.cut();
    };
    return until(() => net.down);
  };
  return { net, mq, admin, publish, loseResponse };
}

test("cuts in a pipeline lose, duplicate and reorder nothing", async (t) => {
  const { net, mq } = await open(t, "stream");
  let sent = 0, lost = 0, regained = 0;
  [mq.ondisconnect, mq.onreconnect] = [() => lost++, () => regained++];
  net.sending = (f) => f[4] === Op.PUB && [100, 700, 1500].includes(++sent) && net.cut();
  await stream(mq, 3000);
  assert.ok(lost >= 3 && regained === lost, `${lost} disconnects, ${regained} reconnects`);
});

test("a stored message whose response was lost is not stored again", async (t) => {
  const { net, publish, loseResponse } = await open(t, "lost");
  loseResponse().then(() => (net.down = false));
  assert.deepEqual([await publish("a"), await publish("b")], [1n, 2n]);
});

test("a refused message does not take later ones with it", async (t) => {
  const { net, mq, publish } = await open(t, "refused");
  net.sending = (f) => f[4] === Op.PUB_BATCH && f[f.length - 1]++;
  const results = await Promise.all([publish("a"), publish("b", { id: "x" }).catch((err) => err.code), publish("c"), publish("d")]);
  assert.deepEqual([...results, await publish("e")], [1n, 0x0015, 2n, 3n, 4n]);
  await assert.rejects(publish("x", { partition: 2 }), { code: 0x0009 });
  await assert.rejects(mq.publish("missing", "x"), { code: 0x0008 });
});

test("nothing overtakes a message that met backpressure", async (t) => {
  const { net, publish } = await open(t, "busy");
  let refusals = 2;
  // The broker refuses a corrupted batch, and the client is shown BACKPRESSURE as the reason.
  net.sending = (f) => f[4] === Op.PUB_BATCH && refusals-- > 0 && f[f.length - 1]++;
  net.receiving = (data) => {
    const at = data.indexOf(Buffer.of(Op.ERR, 0x00, 0x15, Op.PUB_BATCH));
    if (at >= 0) data.writeUInt16BE(0x4001, at + 1);
  };
  assert.deepEqual(await Promise.all([publish("a"), publish("b", { id: "x" }), publish("c")]), [1n, 2n, 3n]);
});

test("a resend does not go to a recreated topic", async (t) => {
  const { net, admin, publish, loseResponse } = await open(t, "recreated");
  const refused = assert.rejects(publish("old"), /deleted and recreated/);
  await loseResponse();
  await declareTopic(admin, "recreated", 0, DELETE);
  await admin.create("recreated", 2);
  net.down = false;
  await refused;
  assert.equal(await publish("new"), 1n);
});

test("calls time out while offline and are not sent later", async (t) => {
  const { net, mq, admin, publish } = await open(t, "timeout", { retryTimeout: 50 });
  net.down = true;
  net.cut();
  await assert.rejects(publish("late"), { name: "ConnectionError", message: /within 50 ms/ });
  await assert.rejects(mq.create("other"), ConnectionError);
  net.down = false;
  await new Promise((resolve) => (mq.onreconnect = resolve));
  await until(() => !mq.producers.get("timeout").running);
  assert.equal((await admin.publish("timeout", "x", { partition: 0 })).sequence, 1n);
});

test("the offline buffer is bounded, and close rejects what is in it", async (t) => {
  const { net, mq, publish } = await open(t, "bounded");
  const sub = await mq.subscribe("bounded", "g", () => {});
  net.down = true;
  net.cut();
  await new Promise((resolve) => (mq.ondisconnect = resolve));
  const value = new Uint8Array(15 << 20);
  const pending = Array.from({ length: 17 }, () => assert.rejects(publish(value), ConnectionError));
  await assert.rejects(publish(value), RangeError);
  await sub.close();
  mq.close();
  await Promise.all([...pending, mq.closed, assert.rejects(publish("x"), ConnectionError)]);
});

test("a redelivery waits for the handler of the lost connection", async (t) => {
  const { net, mq, publish } = await open(t, "overlap");
  await publish("slow job");
  const events = [];
  await mq.subscribe("overlap", "g", async () => {
    if (events.push("start") === 1) {
      net.cut();
      await new Promise((resolve) => (net.receiving = (data) => data.includes("slow job") && setImmediate(resolve)));
    }
    events.push("end");
  });
  await until(() => events.length === 4);
  assert.deepEqual(events, ["start", "end", "start", "end"]);
});

test("a deleted group ends the client instead of replaying the topic", async (t) => {
  const { net, mq, admin } = await open(t, "d");
  await mq.subscribe("d", "g", () => {});
  await admin.request(Op.DECLARE, frame(Op.DECLARE, [2, 1], Buffer.from("d"), [2, 0], [2, DELETE | GROUP], [2, 1], Buffer.from("g"), [1, 0]));
  net.cut();
  assert.equal((await mq.closed).code, 0x2005);
});

test("a long outage is logged, unless the program watches for outages itself", async (t) => {
  const [quiet, watching] = [await open(t, "logged"), await open(t, "logged")];
  const log = t.mock.method(console, "error", () => {});
  watching.mq.ondisconnect = () => {};
  for (const { net } of [watching, quiet]) {
    net.down = true;
    net.cut();
  }
  await until(() => log.mock.callCount() > 0);
  for (const { net } of [watching, quiet]) net.down = false;
  await Promise.all([watching.publish("x"), quiet.publish("x")]);
  assert.equal(log.mock.callCount(), 1);
  assert.match(log.mock.calls[0].arguments[0], /connection to the broker was lost/);
});

test("a burst need not be awaited in parts", async (t) => {
  const { publish } = await open(t, "burst");
  const sequences = await Promise.all(Array.from({ length: 40_000 }, () => publish("")));
  assert.ok(sequences.every((sequence, i) => sequence === BigInt(i + 1)));
});
