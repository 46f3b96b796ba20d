// Tokens that expire: asking the application's function, and renewing them on an open connection.

import { every } from "./timers.js";
import { ConnectionError, KEYS_UNAVAILABLE, Op, bytes, codeOf, frame } from "./wire.js";
/** @import { Connection } from "./connection.js" */

const MIN_PAUSE = 500; // ms between two attempts to renew
const SOURCE_TIMEOUT = 30000; // ms

export class Tokens {
  /** @param {() => unknown} source */
  constructor(source) {
    this.source = source;
    /** @type {Uint8Array} the last token that a broker accepted */
    this.accepted = new Uint8Array(0);
    this.expires = 0; // of that token, on the clock of Date.now, which also runs while the machine sleeps
  }

  /** Returns the token for a new connection. While the last one is valid, an issuer that is down delays nothing. */
  forConnect() { return this.expires - Date.now() > 1000 ? this.accepted : this.next(); }

  async next() {
    let timer = 0;
    const late = new Promise((_, reject) => {
      const err = new ConnectionError(`the token function did not return within ${SOURCE_TIMEOUT / 1000} s`);
      timer = setTimeout(reject, SOURCE_TIMEOUT, err);
    });
    try {
      return bytes("token", await Promise.race([this.source(), late]), 0xffff);
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * Keeps a new connection's token current until the connection ends. It tries whenever half of the remaining time
   * has passed.
   * @param {Connection} c
   * @param {Uint8Array} token the one in its CONNECT
   */
  async follow(c, token) {
    let expires = await reauth(c, new Uint8Array(0));
    [this.accepted, this.expires] = [token, expires];
    let due = (Date.now() + expires) / 2;
    let failing = false;
    c.closed.then(every(MIN_PAUSE, async () => {
      if (Date.now() < due) return;
      due = Infinity;
      try {
        const fresh = await this.next();
        expires = await reauth(c, fresh);
        [this.accepted, this.expires, failing] = [fresh, expires, false];
      } catch (err) {
        if (!failing && !c.over && codeOf(err) !== KEYS_UNAVAILABLE) {
          failing = true;
          console.warn("mortarmq: cannot renew the token; retrying:", String(err));
        }
      }
      due = Math.max((Date.now() + expires) / 2, Date.now() + (failing ? MIN_PAUSE : 0));
    }));
  }
}

/**
 * Sends REAUTH, and returns when the connection's token expires.
 * @param {Connection} c
 * @param {Uint8Array} token
 */
async function reauth(c, token) {
  const sent = Date.now();
  const result = await c.request(Op.REAUTH, frame(Op.REAUTH, [2, token.length], token));
  return sent + Number(result.u64());
}
