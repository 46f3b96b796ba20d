// What a NACK says about a handler's failure.

import { MAX_NACK_DELAY, MAX_NACK_ERROR, Nack, NackReason, within } from "./wire.js";
/** @import { Field } from "./wire.js" */

/** A handler throws it to have its message retried after a delay of its own. */
export class RetryAfter extends Error {
  /**
   * @param {number} delay in ms
   * @param {string} [message]
   * @param {ErrorOptions} [options]
   */
  constructor(delay, message = `retry after ${delay} ms`, options = undefined) {
    super(message, options);
    this.name = "RetryAfter";
    this.delay = within("delay in ms", delay, 0, MAX_NACK_DELAY);
  }
}

/** A handler throws it to have its message dead-lettered at once. */
export class Reject extends Error {
  /**
   * @param {string} [message]
   * @param {ErrorOptions} [options]
   */
  constructor(message = undefined, options = undefined) {
    super(message, options);
    this.name = "Reject";
  }
}

/**
 * Returns the start of a thrown value's text, cut between characters.
 * @param {unknown} err
 */
function errorText(err) {
  const text = new Uint8Array(MAX_NACK_ERROR);
  try {
    return text.subarray(0, new TextEncoder().encodeInto(String(err), text).written);
  } catch {
    return text.subarray(0, 0); // not every value can be converted
  }
}

/**
 * Returns the fields of a NACK from its reason on.
 * @param {unknown} err what the handler threw
 * @returns {Field[]}
 */
export function nackFields(err) {
  const delay = err instanceof RetryAfter ? Math.min(Math.ceil(err.delay), MAX_NACK_DELAY) : undefined;
  /** @type {Field[]} */
  const details = [];
  let flags = 0;
  if (delay !== undefined && delay > 0) {
    flags |= Nack.DELAY;
    details.push([4, delay]);
  }
  const text = errorText(err);
  if (text.length > 0) {
    flags |= Nack.ERROR;
    details.push([2, text.length], text);
  }
  const retry = delay === 0 ? NackReason.NOW : NackReason.LATER;
  return [[1, err instanceof Reject ? NackReason.REJECT : retry], [2, flags], ...details];
}
