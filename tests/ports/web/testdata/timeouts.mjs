// Checks the client's timeouts on a simulated clock. One long step of it is a blocked thread.
import assert from "node:assert/strict";
import { mock } from "node:test";
import { BEAT, after } from "../../../../client/web/src/timers.js";

const [TIMEOUT, BLOCK] = [10_000, 50_000];
let now = 0;
mock.timers.enable({ apis: ["setTimeout"] });
mock.method(performance, "now", () => now);

/** Returns after how many of the steps a timeout expires, or 0 if it does not. */
function stepsUntilExpiry(steps) {
  let expired = false;
  const stop = after(TIMEOUT, () => (expired = true));
  const last = steps.findIndex((ms) => {
    now += ms;
    mock.timers.tick(ms);
    return expired;
  });
  stop();
  return last + 1;
}

assert.equal(stepsUntilExpiry([TIMEOUT - 1, 1]), 2, "a free thread gets no extension");
assert.equal(stepsUntilExpiry([BLOCK, BLOCK, BLOCK, BEAT - 1, 1]), 5, "the thread is free for a while first");
assert.equal(stepsUntilExpiry(Array(20).fill(BLOCK)), 9, "the extensions are limited");
