// tests/ports/transport compiles this against the installed package and runs it against a broker, which checks the declared types against
// the real values.
import { BrokerError, ConnectionError, Reject, connect, type Message } from "mortarmq";

function equal<T>(got: T, want: NoInfer<T>): void {
  if (got !== want) throw new Error(`got ${typeof got} ${got}, want ${typeof want} ${want}`);
}

export async function run(url: string): Promise<string> {
  const mq = await connect([new URL(url)], { token: "", WebSocket });
  const topic = await mq.create("orders", 2);
  equal(topic.partitions, 2);
  equal((await mq.topic("orders")).id, topic.id);
  equal(await mq.topic("missing").catch((err) => err instanceof BrokerError && err.code), 0x0008);
  // @ts-expect-error An object is not a message value.
  equal(await mq.publish("orders", { id: 7 }).catch((err) => err instanceof TypeError), true);
  equal((await mq.publish("orders", "42", { key: Uint8Array.of(107), partition: 1, delay: 1 })).sequence, 1n);

  equal(await mq.createGroup("orders", "billing", { shared: true, maxAttempts: 3, retry: [10, 100] }), true);
  equal(new Reject("invalid", { cause: 7 }).cause, 7);

  let deliver: (m: Message) => void;
  const delivered = new Promise<Message>((resolve, reject) => ([deliver, mq.onerror] = [resolve, reject]));
  const sub = await mq.subscribe("orders", "billing", (m) => deliver(m), {
    shared: true, credit: 1, latest: false, lease: 30000,
  });
  const m = await delivered;
  equal(typeof sub.member, "bigint");
  equal(m.partition, 1);
  equal(m.sequence, 1n);
  equal(m.attempt, 1);
  equal(m.key, "k");
  equal(m.keyBytes[0], 107);
  equal(m.value.byteLength, 2);
  equal(m.json(), 42);
  equal(m.signal.aborted, false);

  await sub.close({ timeout: 60000 });
  mq.close();
  equal((await mq.closed) instanceof ConnectionError, true);
  return m.text();
}
