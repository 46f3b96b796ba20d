// Shows messages' keys, values and properties.

import { path } from "./api.js";
import { facts, h, link, muted, table } from "./dom.js";
import { count, time } from "./format.js";

/** @import { Content, Message } from "./types.js" */

const previewLength = 120;
const valueLength = 200_000;

/** Why a delivery failed, by the broker's name for it. @type {Record<string, string>} */
const reasons = {
  nack: "the consumer reported a failure",
  expired: "the lease expired",
  connection: "the consumer's connection was lost",
  rejected: "the consumer rejected it",
  undecided: "its transaction was never decided",
};

/** @param {string} reason */
export const explain = (reason) => reasons[reason] ?? reason;

/**
 * Returns one line of text or binary data. Control and direction characters are shown as escapes.
 * @param {string | undefined} text
 * @param {string | undefined} base64
 * @param {number} [length]
 */
export function preview(text, base64, length = previewLength) {
  const shown = text ?? base64;
  if (!shown) return muted("–");
  const visible = shown.slice(0, length).replace(/[\p{Cc}\p{Bidi_Control}]/gu, (c) => (c === "\n" ? "\\n" : `\\u${c.charCodeAt(0).toString(16).padStart(4, "0")}`));
  return h("code", {}, base64 && muted("base64 "), visible, shown.length > length && "…");
}

/**
 * @param {string} topic
 * @param {number} partition
 * @param {number} sequence
 */
export const messageRoute = (topic, partition, sequence) => path`/topics/${topic}/partitions/${partition}/messages/${sequence}`;

/**
 * @param {string} topic
 * @param {Message[]} messages
 * @param {Node} ifEmpty
 */
export const messageTable = (topic, messages, ifEmpty) => table(messages, {
  "#Partition": (m) => m.partition,
  "#Sequence": (m) => link(messageRoute(topic, m.partition, m.sequence), m.sequence),
  Stored: (m) => time(m.stored_at),
  Key: (m) => preview(m.key, m.key_base64),
  Tag: (m) => preview(m.tag, undefined),
  Value: (m) => preview(original(m).value, original(m).value_base64),
}, ifEmpty);

/**
 * Returns the content of a message; for a dead letter, that of the message in it.
 * @param {Message} m
 * @returns {Content}
 */
export const original = (m) => m.dead_letter ?? m;

/**
 * Shows the reason that a consumer gave for a failure.
 * @param {string | undefined} error
 * @param {number} [length]
 */
export const errorView = (error, length = Infinity) => !!error && h("div", { className: "wrap" }, preview(error, undefined, length));

/** @param {Content} m */
export function contentView(m) {
  const value = m.value ?? m.value_base64 ?? "";
  return [
    facts("facts", { Key: preview(m.key, m.key_base64, Infinity), Id: m.id, Tag: m.tag, "Producer time": m.produced_at && time(m.produced_at) }),
    m.headers && table(m.headers, { Header: (header) => header.name, Value: (header) => h("span", { className: "wrap" }, preview(header.value, header.value_base64, Infinity)) }),
    m.value_base64 && muted("The value is not text, so it is shown in base64."),
    value ? h("pre", { tabIndex: 0, ariaLabel: "Value" }, value.slice(0, valueLength)) : muted(m.null_value ? "The value is null." : "The value is empty."),
    value.length > valueLength && muted(`Only the first ${count(valueLength)} characters are shown.`),
  ];
}
