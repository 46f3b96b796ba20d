// Spreads handlers over turns of the event loop. Those that block the thread would otherwise run back to back, with
// nothing sent or received between them.

import { runtime } from "./runtime.js";

const TURN_LENGTH = 5; // ms for which the handlers of one partition may share a turn

const setImmediate = runtime.process?.getBuiltinModule?.("node:timers").setImmediate;
/** @type {MessageChannel | undefined} */
let channel;
/** @type {Promise<void>} shared by all connections, as the thread is */
let lastTurn = Promise.resolve();
/** @type {{ lane: string | undefined, end: number }} */
let current = { lane: undefined, end: 0 };

/**
 * Waits for a new turn of the event loop, unless the lane has the current one and time is left in it.
 * @param {string | undefined} lane names handlers that run one after another
 * @param {() => boolean} prepare precedes a new turn, and reports whether it sent anything
 */
export function takeTurn(lane, prepare) {
  if (lane && lane === current.lane && performance.now() < current.end) return;
  lastTurn = lastTurn.then(async () => {
    await new Promise(schedule);
    if (prepare()) await new Promise(schedule);
    current = { lane, end: performance.now() + TURN_LENGTH };
  });
  return lastTurn;
}

/**
 * A timer is the last resort, since it takes at least 1 ms, and up to a minute in a hidden page.
 * @param {(_?: unknown) => void} task
 */
function schedule(task) {
  if (setImmediate) {
    setImmediate(task);
  } else if (typeof MessageChannel === "function") {
    const { port1, port2 } = (channel ??= new MessageChannel());
    port1.onmessage = () => {
      port1.onmessage = null; // a listener can keep a process alive
      task();
    };
    port2.postMessage(0);
  } else {
    setTimeout(task);
  }
}
