// Finds the leader and logs in.

import { Connection } from "./connection.js";
import { readLeadership } from "./leadership.js";
import { BEAT, FIND, RETRY, after, sleep } from "./timers.js";
import { Tokens } from "./tokens.js";
import {
  AUTH_FAILED, BASE_FEATURES, BrokerError, ConnectionError, EXPIRED_TEXT, IS_CLUSTER_NODE, KEYS_UNAVAILABLE, Op,
  RENEWS_TOKENS, REPORTS_LEADERS, TOKEN_EXPIRED, UNSUPPORTED_VERSION, codeOf, frame,
} from "./wire.js";

const PROTOCOL_VERSION = 2;
const CLUSTER_ID_BYTES = 16;
const KEYS_RETRIES = 5; // of a CONNECT, while the node fetches an issuer's new keys
// An attempt that has not ended after FIRST_STAGGER ms gets company. Later delays double up to MAX_STAGGER, so that a
// node that is slow with handshakes does not get many more.
const [FIRST_STAGGER, MAX_STAGGER] = [200, 750];

/** @typedef {{ token: Uint8Array | Tokens, name: Uint8Array }} Login */

/**
 * @typedef {object} Dialer
 * @property {Login} login
 * @property {typeof WebSocket} Socket
 * @property {(url: string | URL, c: Connection) => void} onopen is called after each successful CONNECT, and throws to
 *   refuse the node
 * @property {(url: string | URL) => void} onunreachable is called after an attempt that did not get so far
 */

/**
 * Connects to one URL, or to the leader among a list of them.
 * @param {string | URL | ReadonlyArray<string | URL>} urls
 * @param {Dialer} dialer
 * @param {number} patience milliseconds after which no further pass over the list begins
 * @param {AbortSignal} [signal]
 */
export async function dial(urls, dialer, patience = FIND, signal) {
  if (typeof urls === "string" || urls instanceof URL) return withLeaderCheck(await open(urls, dialer), [urls], dialer);
  if (urls.length === 0) throw new RangeError("the list of URLs is empty");
  let err;
  for (const until = performance.now() + patience; ; await sleep(RETRY)) {
    let tooOldCount = 0;
    for (const url of urls) {
      try {
        return withLeaderCheck(await open(url, dialer, { leads: true, limit: limitForEach(urls), signal }), urls, dialer);
      } catch (e) {
        if (codeOf(e) === AUTH_FAILED || !(e instanceof BrokerError || e instanceof ConnectionError)) throw e;
        if (codeOf(e) === UNSUPPORTED_VERSION) tooOldCount++;
        err = e;
      }
    }
    if (tooOldCount === urls.length || performance.now() + RETRY >= until) throw err;
  }
}

/**
 * A node that hangs leaves time for the others.
 * @param {ReadonlyArray<string | URL>} urls
 */
function limitForEach(urls) { return Math.max(FIND / urls.length, BEAT); }

/**
 * Gives c the function with which it looks for a URL at which a new connection reaches a leader.
 * @param {Connection} c
 * @param {ReadonlyArray<string | URL>} urls
 * @param {Dialer} dialer
 */
export function withLeaderCheck(c, urls, dialer) {
  c.oneURL = urls.length === 1;
  c.otherLeader = async () => {
    for (const url of urls.filter((other) => c.oneURL || other !== c.url)) {
      const probe = await open(url, dialer, { leads: true, limit: limitForEach(urls) }).catch(() => {});
      probe?.close();
      if (probe) return url;
    }
  };
  return c;
}

/**
 * Returns the first connection that accept likes, if any. It tries the URLs in order, but does not wait long for one
 * before it also starts the next, because a host that has vanished never responds.
 * @param {ReadonlyArray<string | URL>} urls
 * @param {Dialer} dialer
 * @param {AbortSignal} signal
 * @param {(c: Connection) => boolean} accept
 * @param {number} pause milliseconds between an attempt that has failed and the next
 */
export async function openStaggered(urls, dialer, signal, accept, pause = 0) {
  /** @type {Connection | undefined} */
  let found;
  /** @type {AbortController[]} */
  const attempts = [];
  const stopAll = () => attempts.forEach((attempt) => attempt.abort());
  signal.addEventListener("abort", stopAll);
  const results = [];
  let stagger = FIRST_STAGGER;
  for (const url of urls) {
    if (found || signal.aborted) break;
    const attempt = new AbortController();
    attempts.push(attempt);
    const settle = (/** @type {Connection | void} */ c) => {
      if (c && !found && accept(c)) found = c;
      else c?.close();
      if (found) stopAll();
      attempt.abort();
    };
    results.push(open(url, dialer, { limit: BEAT, signal: attempt.signal }).then(settle, () => settle()));
    await sleep(stagger, attempt.signal);
    if (!attempt.signal.aborted) stagger = Math.min(2 * stagger, MAX_STAGGER);
    else if (!found && pause > 0) await sleep(pause, signal);
  }
  await Promise.all(results);
  signal.removeEventListener("abort", stopAll);
  return found;
}

/**
 * Lists the usual causes, since a WebSocket does not tell why it failed.
 * @param {string | URL} url
 */
function unreachable(url) {
  const trust = String(url).startsWith("wss:") ? ", or its certificate is not trusted (NODE_EXTRA_CA_CERTS)" : "";
  return new ConnectionError(`${url} is unreachable or does not allow this origin (ws_origins)${trust}`);
}

/** @param {string | URL} url */
function abandoned(url) { return new ConnectionError(`the attempt to connect to ${url} was abandoned`); }

/** @param {string | URL} url */
function tooOld(url) {
  const advice = "upgrade the brokers first, or use a client of their release";
  return new BrokerError(UNSUPPORTED_VERSION, `the broker at ${url} is older than 0.9.0: ${advice}`);
}

/**
 * Returns the id in hexadecimal, or "" for the zeros of a node that has none.
 * @param {Uint8Array} id
 */
function formatClusterId(id) {
  return id.some(Boolean) ? Array.from(id, (byte) => byte.toString(16).padStart(2, "0")).join("") : "";
}

/**
 * open connects to one node; if it has to lead, others are refused.
 * @param {string | URL} url
 * @param {Dialer} dialer
 * @param {{ leads?: boolean, limit?: number, signal?: AbortSignal | undefined, retries?: number }} options
 * @returns {Promise<Connection>}
 */
async function open(url, dialer, options = {}) {
  const { leads = false, limit = FIND, signal, retries = KEYS_RETRIES } = options;
  const { token: given, name } = dialer.login;
  const [tokens, token] = given instanceof Tokens ? [given, await given.forConnect()] : [undefined, given];
  if (signal?.aborted) throw abandoned(url);
  const socket = new dialer.Socket(url, "mortarmq");
  socket.binaryType = "arraybuffer";
  /** @type {Connection | undefined} */
  let c;
  let [stopTimer, abandon] = [() => {}, () => {}];
  try {
    await new Promise((resolve, reject) => {
      socket.onopen = resolve;
      socket.onerror = socket.onclose = () => reject(unreachable(url));
      const fail = (/** @type {Error} */ err) => {
        if (c) c.giveUp(err);
        reject(err);
      };
      stopTimer = after(limit, () => fail(new ConnectionError(`${url} did not respond within ${Math.round(limit / 1000)} s`)));
      abandon = () => fail(abandoned(url));
      signal?.addEventListener("abort", abandon);
    });
    c = new Connection(socket);
    c.url = url;
    const result = await c.request(Op.CONNECT, frame(Op.CONNECT, [1, PROTOCOL_VERSION], [2, 0], [2, token.length], token, [4, 0]));
    c.features = result.u32();
    const needed = BASE_FEATURES | (c.features & IS_CLUSTER_NODE ? REPORTS_LEADERS : 0);
    if ((c.features & needed) !== needed) throw tooOld(url);
    result.u16(); // the feature level
    c.clusterId = formatClusterId(result.take(CLUSTER_ID_BYTES));
    if (c.features & REPORTS_LEADERS) c.leadership = readLeadership(result);
    if (name.length > 0) c.outbox.add(frame(Op.IDENTIFY, [1, name.length], name)); // no response
    if (c.features & RENEWS_TOKENS) await tokens?.follow(c, token);
    c.recount({ id: 0, partitions: 0 });
    dialer.onopen(url, c);
    if (leads) await c.leads();
    if (c.over) throw c.cause; // its own report of an election has aborted the signal
    return c;
  } catch (e) {
    socket.close();
    if (!c?.clusterId) dialer.onunreachable(url);
    c?.end(/** @type {Error} */ (e));
    if (codeOf(e) === UNSUPPORTED_VERSION) throw tooOld(url);
    const retry = () => open(url, dialer, { ...options, retries: retries - 1 });
    if (codeOf(e) === KEYS_UNAVAILABLE && retries > 0) return retry();
    if (codeOf(e) === AUTH_FAILED && tokens?.accepted.length) {
      tokens.expires = 0;
      if (token === tokens.accepted) return retry(); // with a new token, in case its key was withdrawn
      // AUTH_FAILED would end a session, but that is to outlast an outage of the issuer.
      if (/** @type {Error} */ (e).message.startsWith(EXPIRED_TEXT)) throw new BrokerError(TOKEN_EXPIRED, EXPIRED_TEXT);
    }
    throw e;
  } finally {
    stopTimer();
    signal?.removeEventListener("abort", abandon);
  }
}
