// The name under which operators see a connection.

import { runtime } from "./runtime.js";
import { MAX_NAME, bytes } from "./wire.js";

/**
 * Returns a name as it is sent.
 * @param {string | undefined} name undefined for the default
 */
export function encodeName(name) {
  if (name !== undefined) return bytes("name", name, MAX_NAME);
  const encoded = new Uint8Array(MAX_NAME);
  return encoded.subarray(0, new TextEncoder().encodeInto(defaultName(), encoded).written);
}

/** Returns "script@host" under Node.js, and "browser@site" in a page. */
function defaultName() {
  const { location, process } = runtime;
  if (location?.host) return `browser@${location.host}`;
  const script = process?.argv?.[1]?.split(/[/\\]/).pop() || "javascript";
  try {
    const host = process?.getBuiltinModule?.("node:os").hostname();
    return host ? `${script}@${host}` : script;
  } catch { // a sandbox may deny the host name
    return script;
  }
}
