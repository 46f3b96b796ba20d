// Finds the leader and negotiates the protocol version.

import { Connection } from "./connection.js";
import { BEAT, FIND, RETRY, after, sleep } from "./timers.js";
import { Tokens } from "./tokens.js";
import {
  AUTH_FAILED, BrokerError, ConnectionError, EXPIRED_TEXT, KEYS_UNAVAILABLE, Op, RENEWS_TOKENS, TAKES_NAMES,
  TOKEN_EXPIRED, UNSUPPORTED_VERSION, codeOf, frame,
} from "./wire.js";

const KEYS_RETRIES = 5; // of a CONNECT, while the node fetches an issuer's new keys

/** @typedef {{ token: Uint8Array | Tokens, name: Uint8Array }} Login */

/**
 * Connects to one URL, or to the leader among a list of them.
 * @param {string | URL | ReadonlyArray<string | URL>} urls
 * @param {Login} login
 * @param {typeof WebSocket} Socket
 * @param {number} patience milliseconds after which no further pass over the list begins
 */
export async function dial(urls, login, Socket, patience = FIND) {
  if (typeof urls === "string" || urls instanceof URL) {
    return Object.assign(await open(urls, login, Socket), { otherLeader: finder([urls], login, Socket, FIND), oneURL: true });
  }
  if (urls.length === 0) throw new RangeError("the list of URLs is empty");
  const each = Math.max(FIND / urls.length, BEAT); // a node that hangs leaves time for the others
  let err;
  for (const until = performance.now() + patience; ; await sleep(RETRY)) {
    for (const url of urls) {
      try {
        const c = await open(url, login, Socket, true, each);
        c.otherLeader = finder(urls.length === 1 ? urls : urls.filter((other) => other !== url), login, Socket, each);
        c.oneURL = urls.length === 1;
        return c;
      } catch (e) {
        if (codeOf(e) === AUTH_FAILED || !(e instanceof BrokerError || e instanceof ConnectionError)) throw e;
        err = e;
      }
    }
    if (performance.now() + RETRY >= until) throw err;
  }
}

/**
 * finder returns a function that looks for a URL at which a new connection reaches a leader.
 * @param {ReadonlyArray<string | URL>} urls
 * @param {Login} login
 * @param {typeof WebSocket} Socket
 * @param {number} limit milliseconds for each URL
 * @returns {() => Promise<string | URL | undefined>}
 */
function finder(urls, login, Socket, limit) {
  return async () => {
    for (const url of urls) {
      const c = await open(url, login, Socket, true, limit).catch(() => {});
      c?.close();
      if (c) return url;
    }
  };
}

/**
 * Lists the usual causes, since a WebSocket does not tell why it failed.
 * @param {string | URL} url
 */
function unreachable(url) {
  const trust = String(url).startsWith("wss:") ? ", or its certificate is not trusted (NODE_EXTRA_CA_CERTS)" : "";
  return new ConnectionError(`${url} is unreachable or does not allow this origin (ws_origins)${trust}`);
}

/**
 * open connects to one node; if it has to lead, others are refused.
 * @param {string | URL} url
 * @param {Login} login
 * @param {typeof WebSocket} Socket
 * @param {boolean} leads
 * @param {number} limit
 * @param {number} version
 * @param {number} retries
 * @returns {Promise<Connection>}
 */
async function open(url, login, Socket, leads = false, limit = FIND, version = 2, retries = KEYS_RETRIES) {
  const { token: given, name } = login;
  const [tokens, token] = given instanceof Tokens ? [given, await given.forConnect()] : [undefined, given];
  const socket = new Socket(url, "mortarmq");
  socket.binaryType = "arraybuffer";
  /** @type {Connection | undefined} */
  let c;
  let stopTimer = () => {};
  try {
    await new Promise((resolve, reject) => {
      socket.onopen = resolve;
      socket.onerror = socket.onclose = () => reject(unreachable(url));
      stopTimer = after(limit, () => {
        const err = new ConnectionError(`${url} did not respond within ${Math.round(limit / 1000)} s`);
        if (c) c.giveUp(err);
        reject(err);
      });
    });
    c = new Connection(socket);
    const result = await c.request(Op.CONNECT, frame(Op.CONNECT, [1, version], [2, 0], [2, token.length], token, [4, 0]));
    if (version > 1) [c.version, c.features] = [version, result.u32()];
    if (c.features & TAKES_NAMES && name.length > 0) socket.send(frame(Op.IDENTIFY, [1, name.length], name)); // no response
    if (c.features & RENEWS_TOKENS) await tokens?.follow(c, token);
    c.recount({ id: 0, partitions: 0 });
    if (leads) await c.leads();
    return c;
  } catch (e) {
    socket.close();
    c?.end(/** @type {Error} */ (e));
    if (version > 1 && codeOf(e) === UNSUPPORTED_VERSION) return open(url, login, Socket, leads, limit, 1);
    const retry = () => open(url, login, Socket, leads, limit, version, retries - 1);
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
  }
}
