import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

/** @type {typeof import("../../../../client/web/mortarmq.js")} */
export const { connect, ConnectionError, Reject, RetryAfter } = await import(process.argv[2]);
export const args = process.argv.slice(3);

/** @param {() => unknown} done */
export async function until(done) {
  while (!done()) await sleep(5);
}

/**
 * Returns views of the frames in a WebSocket message of the client.
 * @param {Uint8Array} message
 */
export function framesOf(message) {
  const frames = [];
  for (let at = 0; at < message.length; at += frames.at(-1).length) {
    frames.push(message.subarray(at, at + 4 + new DataView(message.buffer, message.byteOffset).getUint32(at)));
  }
  return frames;
}

/** Returns a WebSocket class together with the hooks through which a test disturbs its connections. */
export function faultyNetwork() {
  const net = {
    down: false,
    /** @type {(frame: Uint8Array) => void} may change what is sent */
    sending() {},
    /** @type {(data: Buffer) => void} may change what is received */
    receiving() {},
    /** @type {Set<{ cut(): void }>} */
    sockets: new Set(),
    cut() { net.sockets.forEach((s) => s.cut()); },
    WebSocket: class {
      /**
       * @param {string} url
       * @param {string} protocol
       */
      constructor(url, protocol) {
        this.real = Object.assign(new WebSocket(url, protocol), { binaryType: "arraybuffer" });
        this.real.onopen = () => (net.sockets.add(this) && net.down ? this.cut() : this.onopen());
        this.real.onerror = this.real.onclose = () => this.onclose({});
        this.real.onmessage = (e) => {
          if (net.sockets.has(this)) net.receiving(Buffer.from(e.data));
          if (net.sockets.has(this)) this.onmessage(e);
        };
      }
      /** @param {Uint8Array} message */
      send(message) {
        for (const frame of framesOf(message)) {
          if (net.sockets.has(this)) net.sending(frame);
          if (net.sockets.has(this)) this.real.send(frame);
        }
      }
      close() { this.real.close(); }
      cut() {
        net.sockets.delete(this);
        this.close();
      }
    },
  };
  return net;
}

/**
 * Publishes and consumes count messages, half of them with properties, and checks that each is stored once and in order.
 * @param {import("../../../../client/web/mortarmq.js").Connection} mq
 * @param {number} count
 */
export async function stream(mq, count) {
  await mq.create("stream", 2);
  const values = Array.from({ length: count }, (_, i) => i);
  const sequenceOf = (i) => BigInt((i >> 1) + 1);
  const received = new Map();
  const sub = await mq.subscribe("stream", "g", (m) => received.set(m.json(), m.sequence));
  await Promise.all(values.map(async (i) => {
    const { sequence } = await mq.publish("stream", String(i), { partition: i % 2, tag: i % 4 < 2 ? "t" : "" });
    assert.equal(sequence, sequenceOf(i));
  }));
  await until(() => received.size === count);
  assert.deepEqual(values.map((i) => received.get(i)), values.map(sequenceOf));
  await sub.close();
}
