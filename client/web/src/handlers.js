// The running handlers of a subscription.

import { nackFields } from "./failure.js";
import { controllerOf } from "./incoming.js";
import { runtime } from "./runtime.js";
import { timeoutError } from "./timers.js";
import { Op } from "./wire.js";
/** @import { Message } from "../mortarmq.js" */
/** @import { Lease } from "./lease.js" */
/** @import { AsyncStorage } from "./runtime.js" */

/** @typedef {{ lease: Lease, message: Message, running: boolean }} Job */

const hooks = runtime.process?.getBuiltinModule?.("node:async_hooks");
/** @type {AsyncStorage<Job> | undefined} the job whose handler started the current code */
const currentJob = hooks && new hooks.AsyncLocalStorage();

/** Reports whether the caller was started by a handler that is still running. A browser cannot tell: undefined. */
export function insideHandler() { return currentJob && (currentJob.getStore()?.running ?? false); }

/**
 * Waits for a handler. When the limit passes, it rejects and aborts the message's signal.
 * @param {number} limit in ms
 * @param {() => unknown} call
 * @param {Message} message
 */
async function callWithin(limit, call, message) {
  let timer = 0;
  const overdue = new Promise((_, reject) => {
    timer = setTimeout(() => {
      const reason = timeoutError(`the handler exceeded maxProcessing of ${limit} ms`);
      reject(reason);
      controllerOf(message).abort(reason);
    }, limit);
    Object(timer).unref?.(); // Node.js may exit once the connection is closed
  });
  try {
    await Promise.race([overdue, call()]);
  } finally {
    clearTimeout(timer);
  }
}

export class Handlers {
  constructor() {
    /** @type {Set<Job>} */
    this.jobs = new Set();
    /** @type {((_?: unknown) => void)[]} */
    this.waiters = [];
  }

  /**
   * Calls the handler, and sends its ACK or NACK.
   * @param {() => unknown} handle
   * @param {Message} message
   * @param {Lease} lease
   * @param {number} [limit] the option maxProcessing
   */
  async run(handle, message, lease, limit) {
    const { partition, sequence, attempt } = message; // the handler may change the message
    /** @param {unknown} what */
    const report = (what) => console.error(`partition ${partition} sequence ${sequence}, attempt ${attempt}:`, what);
    const job = { lease, message, running: true };
    this.jobs.add(job);
    lease.resumable = true;
    lease.onlost = (cause) => report(`the lease was lost, so the message may be delivered again: ${cause}`);
    const call = () => (currentJob ? currentJob.run(job, handle) : handle());
    try {
      await (limit === undefined ? call() : callWithin(limit, call, message));
      this.end(job, Op.ACK, [[2, 0]]);
    } catch (err) {
      // Printing the error may throw, too.
      queueMicrotask(() => report(err));
      this.fail(job, err);
    }
  }

  /** Resolves when no handler is running. */
  async idle() {
    if (this.jobs.size > 0) await new Promise((resolve) => this.waiters.push(resolve));
  }

  /**
   * Stops waiting for the running handlers. Their attempts fail, because leaving the group would use none, and a
   * message that no handler ever finishes would circulate forever.
   * @param {Error} reason
   */
  abandon(reason) {
    for (const job of this.jobs) {
      controllerOf(job.message).abort(reason);
      this.fail(job, reason);
    }
  }

  /**
   * @param {Job} job
   * @param {unknown} err
   */
  fail(job, err) {
    this.end(job, Op.NACK, nackFields(err));
  }

  /**
   * @param {Job} job
   * @param {number} op
   * @param {import("./wire.js").Field[]} fields
   */
  end(job, op, fields) {
    if (!this.jobs.delete(job)) return; // it was abandoned
    job.running = false;
    job.lease.finish(op, fields);
    if (this.jobs.size === 0) this.waiters.splice(0).forEach((resolve) => resolve());
  }
}
