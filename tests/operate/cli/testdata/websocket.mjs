// node websocket.mjs MODULE URL TOKEN: uses client/web against a broker.
import assert from "node:assert/strict";

const [module, url, token] = process.argv.slice(2);
const { connect, BrokerError, ConnectionError } = await import(module);
const connectOnce = () => connect(url, { token, reconnect: false });

await assert.rejects(connect(url, { token: "wrong" }), (e) => e instanceof BrokerError && e.code === 0x0006);
await assert.rejects(connect("ws://127.0.0.1:1", { reconnect: false }), ConnectionError);

const mq = await connect(["ws://127.0.0.1:1", url], { token }); // one of the nodes is gone
await assert.rejects(connect([url], { token: "wrong" }), (e) => e.code === 0x0006);
await assert.rejects(mq.publish("nowhere", "x"), (e) => e.code === 0x0008 && /topics create/.test(e.message));
assert.equal((await mq.create("orders", 3)).partitions, 3);

// What is no message is refused, and others keep their order and content also where the topic is yet to be looked up.
await assert.rejects(mq.publish("orders", { id: 1 }), TypeError);
await assert.rejects(mq.publish("orders", "x", { partition: 65536 }), RangeError);
await mq.create("queue", 1);
const fresh = await connect(url, { token });
const word = new Uint16Array(1);
const sequences = await Promise.all(Array.from({ length: 20 }, (_, i) => {
  word[0] = 1000 + i;
  return fresh.publish("queue", word).then((r) => Number(r.sequence));
}));
assert.deepEqual(sequences, Array.from({ length: 20 }, (_, i) => i + 1));
const words = [];
await fresh.subscribe("queue", "readers", (m) => words.push(new Uint16Array(m.value.buffer)[0]));
while (words.length < 20) await new Promise((r) => setTimeout(r, 10));
assert.deepEqual(words, sequences.map((n) => 999 + n));
fresh.close();

// What takes longer than a lease is renewed, and not delivered twice.
const chores = await connect(url, { token });
await chores.publish("chores", "long");
let tries = 0;
const chore = new Promise((resolve) => chores.subscribe("chores", "slow", async () => {
  tries++;
  await new Promise((r) => setTimeout(r, 9000));
  resolve();
}, { lease: 4000 }));

// Who is slow to hand partitions over when one member comes after the other is a member all the same, and what it did counts.
const moves = (async () => {
  const members = [];
  const handled = [];
  let lost;
  for (let i = 0; i < 3; i++) {
    const m = await connectOnce();
    members.push(m);
    if (i === 0) {
      m.closed.then((why) => (lost ??= why));
      await m.create("moving", 6);
      for (const partition of [3, 4, 5]) await m.publish("moving", "x", { partition });
    }
    await m.subscribe("moving", "slow", async (msg) => {
      handled.push([msg.partition, msg.attempt]);
      await new Promise((r) => setTimeout(r, 3500));
    });
    await new Promise((r) => setTimeout(r, 500));
  }
  await new Promise((r) => setTimeout(r, 7000));
  assert.equal(lost, undefined);
  assert.deepEqual(handled.sort(), [[3, 1], [4, 1], [5, 1]]);
  for (const m of members) m.close();
})();

// The answer to a subscription may wait behind another request's, its notices don't. And a handler may do to a message what it likes.
const late = await connectOnce();
await late.create("late", 1);
let lateEnded, answer;
late.closed.then((why) => (lateEnded = why));
const pass = late.frame.bind(late);
late.frame = (op, r) => {
  if (op === 9 && r.b[0] === 4) return void (answer = r); // OK of SUB
  pass(op, r);
  if (op === 13 && answer) pass(9, answer); // NOTICE
  if (op === 13) answer = undefined;
};
const kept = [];
await late.subscribe("late", "readers", (m) => {
  assert.deepEqual(m.keyBytes, new Uint8Array([0xff, 1]));
  kept.push(m.text());
  m.value = undefined;
});
for (const text of ["one", "two"]) await late.publish("late", text, { key: new Uint8Array([0xff, 1]) });

// Who ends the connection in a handler gets no more, and the group gets what was on its way for the first time. Messages may be in the same piece as
// the answer to the subscription, and handlers use what that returned.
const ending = await connectOnce();
await ending.create("ending", 1);
for (let i = 0; i < 10; i++) await ending.publish("ending", String(i));
const give = ending.frame.bind(ending);
let answers = [];
ending.frame = (op, r) => {
  if (op === 9 && (answers.length > 0 || r.b[0] === 4)) return void answers.push(r); // OK of SUB, and what follows
  if (op === 10 || op === 17) { // MSG, MSG_BATCH
    for (const a of answers) give(9, a);
    answers = [];
    ending.frame = give;
  }
  give(op, r);
};
const begun = [];
const leaver = await ending.subscribe("ending", "readers", (m) => {
  assert.ok(leaver.id >= 0);
  begun.push(m.text());
  if (begun.length === 3) ending.close();
});
await ending.closed;
const rest = [];
const taker = await connect(url, { token });
await taker.subscribe("ending", "readers", (m) => rest.push(`${m.text()} ${m.attempt}`));
while (rest.length < 8) await new Promise((r) => setTimeout(r, 10));
assert.deepEqual(begun, ["0", "1", "2"]);
assert.deepEqual(rest, ["2 1", "3 1", "4 1", "5 1", "6 1", "7 1", "8 1", "9 1"]);
taker.close();

// A member that lost its connection is the same one again, with what it had not finished; one that has left isn't.
let cut = await connectOnce();
await cut.create("cut", 1);
let member = await cut.subscribe("cut", "readers", () => cut.giveUp(new Error("lost")));
await cut.publish("cut", "x").catch(() => {});
await cut.closed;
cut = await connectOnce();
const back = await new Promise((resolve) => {
  const it = cut.subscribe("cut", "readers", async (m) => resolve([m.text(), await it]), { rejoin: member });
});
assert.equal(back[0], "x");
assert.equal(back[1].member, member.member);
await back[1].close();
member = await cut.subscribe("cut", "readers", () => {}, { rejoin: back[1] });
assert.notEqual(member.member, back[1].member);
await cut.subscribe("cut", "no-more", () => {}, { rejoin: member }); // a group that is gone is recreated
cut.close();

const messages = 600;
const stored = await Promise.all(Array.from({ length: messages }, (_, i) => mq.publish("orders", JSON.stringify({ i }), { key: `customer-${i % 50}` })));
assert.equal(stored.length, messages);
const large = new Uint8Array(3 << 20).fill(7);
await mq.publish("orders", large, { partition: 0 });

// Two members of a group, of which one joins later, get everything, in order, and what fails once again.
const seen = new Map(); // key -> last i
const got = new Set();
let failures = 0, size = 0;
let all;
const done = new Promise((resolve) => (all = resolve));
const handle = async (m) => {
  if (m.value.length > 1 << 20) {
    size = m.value.length;
    assert.deepEqual(m.value, large);
  } else {
    const { i } = m.json();
    if (i === 300 && m.attempt === 1) {
      failures++;
      throw new Error("a failure on purpose");
    }
    assert.equal(m.key, `customer-${i % 50}`);
    if (m.attempt === 1) {
      assert.ok(!(seen.get(m.key) > i), `${i} comes behind ${seen.get(m.key)}`);
      seen.set(m.key, i);
    }
    got.add(i);
  }
  if (got.size === messages && size > 0) all();
};
console.error = () => {}; // the failure is reported there
const first = await mq.subscribe("orders", "billing", handle, { credit: 16 });
const other = await connect(url, { token });
const second = await other.subscribe("orders", "billing", handle);
await done;
assert.equal(failures, 1);
await first.close();
await second.close();

// The group goes on where it left off.
const again = [];
const third = await other.subscribe("orders", "billing", (m) => again.push(m.sequence));
const began = Date.now();
await mq.publish("orders", "the last", { partition: 1, delay: 700 });
while (again.length === 0) await new Promise((r) => setTimeout(r, 10));
assert.ok(Date.now() - began >= 700, "a delayed message comes early");
await third.close();
assert.equal(again.length, 1);

await chore;
await new Promise((r) => setTimeout(r, 1000)); // a second delivery would begin behind the first one
assert.equal(tries, 1);
chores.close();
assert.equal(lateEnded, undefined);
assert.deepEqual(kept, ["one", "two"]);
late.close();
await moves;

// What is hardly a delay is none.
await assert.rejects(mq.publish("orders", "x", { delay: -1 }), RangeError);
await mq.publish("queue", "x", { delay: -0.3 });

mq.close();
assert.ok((await mq.closed) instanceof ConnectionError);
await assert.rejects(mq.publish("orders", "x"), ConnectionError);
other.close();
await other.closed;
console.log("all is well");
