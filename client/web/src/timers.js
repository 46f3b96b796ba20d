// Timeouts and timers.

export const BEAT = 3000; // ms after which a member says again that it is there
export const GIVE_UP = 4000; // ms that a partition's messages may take to finish when it moves to another member; the broker waits for 5 s
export const FIND = 10000; // ms for finding a cluster's leader, and for a node to answer that is the only one
export const SILENCE = 30000; // ms without a word from the broker, which owes one, after which the connection is given up
export const RETRY = 200; // ms until what the broker had no room for is sent again
const LATE = 250; // ms by which a timer can miss its time without a blocked thread
// A request may wait for others and need several round trips, and a handler can block the thread before each.
const MAX_EXTENSIONS = 8;

/**
 * every calls f again and again, and returns what ends that. The timers of a page that nobody looks at run once a minute, but not those of its workers.
 * @param {number} ms
 * @param {() => void} f
 */
export function every(ms, f) {
  /** @type {Worker | undefined} */
  let worker;
  let timer = 0, url = "", ended = false;
  const begin = () => {
    if (!ended) timer = setInterval(f, ms);
  };
  try {
    url = URL.createObjectURL(new Blob([`setInterval(() => postMessage(0), ${ms})`], { type: "text/javascript" }));
    worker = new Worker(url);
    worker.onmessage = f;
    worker.onerror = begin; // the page's policy has no workers
  } catch {
    begin(); // there are none, as in Node.js
  }
  return () => {
    ended = true;
    worker?.terminate();
    clearInterval(timer);
    if (url) URL.revokeObjectURL(url); // a service worker has neither
  };
}

/**
 * Starts the timeout for a response, and returns what stops it. A timer that is late shows that the thread was blocked,
 * and the response may be waiting to be read, so it is extended, up to MAX_EXTENSIONS times.
 * @param {number} ms
 * @param {() => void} expire
 */
export function after(ms, expire) {
  let [due, extensions] = [performance.now() + ms, 0];
  const check = () => {
    const now = performance.now();
    if (now - due <= LATE || extensions++ === MAX_EXTENSIONS) return expire();
    due = now + BEAT;
    timer = setTimeout(check, BEAT);
  };
  let timer = setTimeout(check, ms);
  return () => clearTimeout(timer);
}

/**
 * soon waits for a promise, but not for long.
 * @param {Promise<unknown> | undefined} promise
 */
export function soon(promise) {
  let timer = 0;
  return Promise.race([promise, new Promise((done) => (timer = setTimeout(done, GIVE_UP)))]).finally(() => clearTimeout(timer));
}

/**
 * @param {number} ms
 * @param {AbortSignal} [signal] ends the sleep early
 * @returns {Promise<void>}
 */
export function sleep(ms, signal) {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve();
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, ms);
    signal?.addEventListener("abort", wake);
  });
}

/** @param {string} message */
export function timeoutError(message) { return Object.assign(new Error(message), { name: "TimeoutError" }); }
