// Why a group is not moving.

import { get, path } from "./api.js";
import { messageRoute, preview } from "./content.js";
import { badge, h, link, notice } from "./dom.js";
import { duration, plural } from "./format.js";

/** @import { MessagePage, Stall } from "./types.js" */

/** These reasons also occur in a healthy group with long jobs. */
const ordinary = new Set(["no_credit", "in_flight", "retries", "delayed"]);

/** @param {Stall} s */
const tone = (s) => (ordinary.has(s.reason) ? "" : "warn");

/** @param {Stall} s */
export const stallBadge = (s) => Object.assign(badge(s.reason.replaceAll("_", " "), tone(s)), { title: s.detail ?? "" });

/**
 * @param {Stall} s
 * @param {Node} [text] from stallText
 * @param {Node | false} [actions]
 */
export const stallNotice = (s, text, actions) => notice(tone(s), text ?? `Not moving: ${s.detail}.`,
  ` That holds up ${plural(s.messages, "message")} in ${plural(s.partitions, "partition")}. ${s.remedy}`, actions);

/**
 * Returns a function that describes the stalls of a topic's groups. It reads the message of a stuck key once, so the
 * key appears only if the user may consume the topic.
 * @param {string} topic
 * @param {AbortSignal} signal
 */
export function stallText(topic, signal) {
  /** @type {Map<string, Promise<{key?: string, key_base64?: string} | undefined>>} */
  const keys = new Map();
  /** @param {Stall} s */
  async function readKey(s) {
    /** @type {MessagePage} */
    const { messages: [m] } = await get(path`/topics/${topic}/partitions/${s.partition}/messages`, signal, { from: s.sequence, limit: 1 });
    return m?.sequence === s.sequence ? { key: m.key, key_base64: m.key_base64 } : undefined;
  }
  return async (/** @type {Stall} */ s) => {
    const position = `${s.partition}/${s.sequence}`;
    if (s.reason === "stuck_key" && !keys.has(position)) keys.set(position, readKey(s).catch(() => undefined));
    const m = await keys.get(position);
    return h("span", {}, `Not moving: ${s.detail}.`, !!s.sequence && h("span", {},
      " The group waits for ", link(messageRoute(topic, s.partition, s.sequence), `message ${position}`),
      m && h("span", {}, " with the key ", preview(m.key, m.key_base64)),
      !!s.failures && `, which has failed ${plural(s.failures, "time")}`, ".",
      !!s.retry_in_ms && ` Its next attempt is in ${duration(s.retry_in_ms)}.`));
  };
}
