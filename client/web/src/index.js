// The entry point. mortarmq.d.ts documents the API.

import { dial } from "./dial.js";
import { Session } from "./session.js";
import { bytes, within } from "./wire.js";

export { RetryAfter } from "./failure.js";
export { BrokerError, ConnectionError } from "./wire.js";

/** @type {typeof import("../mortarmq.js").connect} */
export async function connect(urls, { token = "", WebSocket: socketClass = globalThis.WebSocket, reconnect = false, retryTimeout = 120000 } = {}) {
  if (!socketClass) throw new TypeError("WebSocket is not available: use Node.js 22 or newer, or pass a class as options.WebSocket");
  const Socket = /** @type {typeof WebSocket} */ (socketClass);
  if (!reconnect) return dial(urls, token, Socket);

  within("retryTimeout in ms", retryTimeout, 1, 2 ** 31 - 1);
  const list = typeof urls === "string" || urls instanceof URL ? [urls] : [...urls];
  const secret = bytes("token", token, 0xffff);
  return new Session(await dial(list, secret, Socket), () => dial(list, secret, Socket, 0), retryTimeout);
}
