// Argument: URL of a broker whose topic "revoked" has two partitions, and a group "revoked" with a long handover time.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Reject, args, connect, faultyNetwork, until } from "./support.mjs";

const GIVE_UP = 4000; // ms after which close returns to a handler
const QUEUE = { shared: true, ordered: true };
console.error = () => {};

/** Creates a topic with jobs of one key. */
async function open(t, topic, values, options = {}) {
  const mq = await connect(args[0], options);
  t.after(() => mq.close());
  await mq.create(topic, 1);
  for (const value of values) await mq.publish(topic, value, { key: "k" });
  return mq;
}

/** Starts a worker that records its jobs. */
async function record(mq, topic, options = {}) {
  const jobs = [];
  await mq.subscribe(topic, topic, (m) => jobs.push(`${m.text()}.${m.attempt}`), options);
  return jobs;
}

/** Starts a worker, and waits until it is in a job that lasts until finish is called. */
async function block(mq, topic, options) {
  const w = { closed: false };
  const finished = new Promise((resolve) => (w.finish = resolve));
  w.sub = await mq.subscribe(topic, topic, (m) => ((w.message = m), finished), options);
  await until(() => w.message);
  return w;
}

describe("jobs", { concurrency: true }, () => {
  test("a worker that came first follows its group into the declared queue", async (t) => {
    const mq = await open(t, "early", ["before"], { reconnect: true });
    const jobs = await record(mq, "early");
    await until(() => jobs.length === 1);
    assert.equal(await mq.createGroup("early", "early", QUEUE), false);
    await mq.publish("early", "after", { key: "k" });
    await until(() => jobs.length > 1);
    assert.deepEqual(jobs, ["before.1", "after.1"]);
  });

  test("a worker asks for a queue", async (t) => {
    const mq = await open(t, "asks", []);
    const ask = (group, options) => mq.subscribe("asks", group, () => {}, options);
    await ask("new", QUEUE);
    assert.equal(await mq.createGroup("asks", "new", QUEUE), false);

    const tuned = { ...QUEUE, maxAttempts: 2, retry: [10], lease: 60000, maxAge: 60000, idleExpiry: 1e6, maxMembers: 5 };
    assert.equal(await mq.createGroup("asks", "tuned", { ...tuned, tags: ["a"], latest: true }), true);
    await ask("tuned", QUEUE);
    await ask("tuned", { shared: true });
    await assert.rejects(mq.createGroup("asks", "tuned", QUEUE), { code: 0x2002, message: /groups update/ });

    await mq.createGroup("asks", "partitioned", { maxAttempts: 2 });
    await assert.rejects(ask("partitioned", { shared: true }), { code: 0x2002, message: /cannot become a work queue/ });
    await ask("unordered", { shared: true });
    await assert.rejects(ask("unordered", QUEUE), { code: 0x2002, message: /add --convert/ });

    await assert.rejects(ask("g", { ordered: true }), TypeError);
    await assert.rejects(mq.createGroup("asks", "g", { attempts: 3 }), /no option attempts/);
    await assert.rejects(mq.createGroup("asks", "g", { maxAttempts: NaN }), RangeError);
    await assert.rejects(mq.createGroup("asks", "g", { maxAttempts: 0 }), /at least 1 attempt/);
    await assert.rejects(mq.createGroup("asks", ""), RangeError);
    await assert.rejects(mq.createGroup("missing", "g"), { code: 0x0008 });
  });

  test("a rejected job is not retried", async (t) => {
    const mq = await open(t, "rejects", ["1", "2"]);
    const jobs = [];
    const sub = await mq.subscribe("rejects", "rejects", (m) => {
      if (jobs.push(m.text()) === 1) throw new Reject("no such address");
    }, QUEUE);
    await until(() => jobs.length === 2);
    assert.deepEqual(jobs, ["1", "2"]);
    await sub.close();
  });

  for (const [topic, kind] of [["key", QUEUE], ["partition", {}]]) {
    test(`close waits for a long job, which keeps its ${topic}`, async (t) => {
      const mq = await open(t, topic, ["1", "2"]);
      const w = await block(mq, topic, kind);
      const closed = w.sub.close().then(() => (w.closed = true));
      const jobs = await record(mq, topic);
      await sleep(GIVE_UP + 500);
      assert.deepEqual([w.closed, jobs], [false, []]);
      w.finish();
      await closed;
      await until(() => jobs.length > 0);
      assert.deepEqual(jobs, ["2.1"]);
    });
  }

  test("a closing worker keeps a revoked partition until its job ends", async (t) => {
    const mq = await connect(args[0]);
    t.after(() => mq.close());
    const publish = (value) => Promise.all([0, 1].map((partition) => mq.publish("revoked", value, { partition })));
    await publish("1");
    const w = await block(mq, "revoked", {});
    await until(() => w.sub.handlers.jobs.size === 2);
    const closed = w.sub.close();
    await publish("2");
    const jobs = await record(mq, "revoked");
    await until(() => w.sub.lost.size > 0);
    await sleep(GIVE_UP + 500);
    assert.deepEqual(jobs, []);
    w.finish();
    await closed;
    await until(() => jobs.length === 2);
    assert.deepEqual(jobs, ["2.1", "2.1"]);
  });

  test("close returns to a handler, which keeps its key", async (t) => {
    const mq = await open(t, "inside", ["1", "2"]);
    let jobs, seen;
    const sub = await mq.subscribe("inside", "inside", async () => {
      jobs = await record(mq, "inside");
      await sub.close();
      await mq.publish("inside", "no key");
      await until(() => jobs.length > 0);
      seen = [...jobs];
    }, QUEUE);
    await until(() => jobs?.length === 2);
    assert.deepEqual([seen, jobs], [["no key.1"], ["no key.1", "2.1"]]);
    await sub.close();
  });

  test("the timeout of close aborts a job and fails its attempt", async (t) => {
    const mq = await open(t, "expires", ["1", "2"]);
    await mq.createGroup("expires", "expires", { ...QUEUE, maxAttempts: 1 });
    const w = await block(mq, "expires", QUEUE);
    await assert.rejects(w.sub.close({ timeout: -1 }), RangeError);
    assert.equal(w.message.signal.aborted, false);
    await assert.rejects(w.sub.close({ timeout: 0 }), { name: "TimeoutError" });
    assert.equal(w.message.signal.aborted, true);
    w.finish();
    const jobs = await record(mq, "expires");
    await until(() => jobs.length > 0);
    assert.deepEqual(jobs, ["2.1"]);
  });

  test("a closing worker rejoins, but takes no job", async (t) => {
    const net = faultyNetwork();
    const mq = await open(t, "rejoins", ["1"], { WebSocket: net.WebSocket, reconnect: true });
    const w = await block(mq, "rejoins", { ...QUEUE, credit: 4 });
    const [closed, before] = [w.sub.close(), w.sub.connection];
    net.cut();
    await until(() => w.sub.connection !== before);
    await mq.publish("rejoins", "no key");
    const jobs = await record(mq, "rejoins");
    await until(() => jobs.includes("no key.1"));
    w.finish();
    await closed;
    assert.equal(w.message.text(), "1");
  });
});
