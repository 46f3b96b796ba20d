// A group's unfinished jobs: their contents, lists of them, and the oldest one.

import { get, path, Refusal } from "./api.js";
import { messageButton, messageRoute, preview } from "./content.js";
import { button, card, empty, h, link, muted, notice, table } from "./dom.js";
import { count, duration, time } from "./format.js";
import { live } from "./live.js";

/** @import { Child } from "./dom.js" */
/** @import { JobPage, Message, MessagePage, OldestDue, Position, RunningPage } from "./types.js" */

const pageSize = 10;
const valueBytes = 4096;
const maxCached = 100;

/** A job that has been due for this long is pointed out. */
export const notableAgeMs = 10_000;

/**
 * @param {string} topic
 * @param {Position} at
 */
export const jobLink = (topic, { partition, sequence }) => Object.assign(
  link(messageRoute(topic, partition, sequence), `${partition}/${sequence}`), { title: "Partition/sequence" });

/** Reads the keys and values of a topic's jobs with the user's own grants. */
export class JobContents {
  /** @type {Map<string, Message | undefined>} the least recently used first */
  #cache = new Map();
  #denied = false;

  /**
   * @param {string} topic
   * @param {AbortSignal} signal
   */
  constructor(topic, signal) {
    this.topic = topic;
    this.signal = signal;
  }

  /**
   * Returns the message at a position, or undefined if it cannot be read.
   * @param {Position} at
   */
  async read({ partition, sequence }) {
    if (this.#denied) return undefined; // each attempt would add to the audit log
    const name = `${partition}/${sequence}`;
    let message = this.#cache.get(name);
    if (!this.#cache.delete(name)) {
      try {
        /** @type {MessagePage} */
        const { messages } = await get(path`/topics/${this.topic}/partitions/${partition}/messages`, this.signal,
          { from: sequence, limit: 1, value_bytes: valueBytes });
        message = messages.find((m) => m.sequence === sequence);
      } catch (error) {
        this.#denied ||= error instanceof Refusal && error.status === 403;
        return undefined;
      }
    }
    this.#cache.set(name, message);
    if (this.#cache.size > maxCached) this.#cache.delete([...this.#cache.keys()][0]);
    return message;
  }

  /**
   * Returns a table column with the key and value of each job.
   * @param {Position[]} jobs
   */
  async column(jobs) {
    /** @type {Map<Position, Message | undefined>} */
    const messages = new Map();
    for (const job of jobs) messages.set(job, await this.read(job)); // in turn, as the broker reserves a page for each
    return (/** @type {Position} */ job) => {
      const m = messages.get(job);
      if (!m) return muted(this.#denied ? "Needs the consume grant" : "–");
      return h("span", { className: "lines" },
        messageButton(this.topic, m), !!(m.key || m.key_base64) && muted("key ", preview(m.key, m.key_base64)));
    };
  }
}

/**
 * Returns a live, paged list of jobs, which is absent while there are none.
 * @template {JobPage} Page
 * @param {string} route
 * @param {AbortSignal} signal
 * @param {(page: Page, pager: Child[]) => Promise<Child>} show
 */
export function jobList(route, signal, show) {
  /** @type {{from_partition?: number, from?: number}} */
  let start = {};
  /** @param {typeof start} to */
  const turnTo = (to) => {
    start = to;
    return list.refresh();
  };
  const list = live(signal, async () => {
    /** @type {Page | undefined} */
    const page = await get(route, signal, { ...start, limit: pageSize }).catch((error) => {
      // With 404, the page reports that the group is gone.
      if (!(error instanceof Refusal) || error.status !== 404) throw error;
    });
    if (!page?.total) {
      start = {};
      return [];
    }
    const next = { from_partition: page.next_partition ?? 0, from: page.next };
    return [await show(page,
      [!!start.from && button("First", () => turnTo({})), !!page.next && button("Next", () => turnTo(next))])];
  });
  return list;
}

export const emptyPage = () => empty("This page is empty now", "The others are on earlier pages.");

/**
 * Lists the jobs that a group's workers have.
 * @param {string} group
 * @param {JobContents} contents
 */
export function runningList(group, contents) {
  const { topic, signal } = contents;
  /**
   * @param {RunningPage} page
   * @param {Child[]} pager
   */
  const show = async (page, pager) => card(`Running: ${count(page.total)}`, table(page.running, {
    Message: (job) => jobLink(topic, job),
    Value: await contents.column(page.running),
    Client: (job) => job.client || (job.member ? `member ${job.member}` : muted("disconnected")),
    Attempt: (job) => job.attempt,
    "Lease until": (job) => time(job.lease_until),
  }, emptyPage(), "cards jobs"), h("div", { className: "row pager" }, ...pager));
  return jobList(path`/topics/${topic}/groups/${group}/running`, signal, show);
}

/**
 * Points out an old job that a worker has, since it may hang, and the list may have it on any page.
 * @param {OldestDue | undefined} job
 * @param {JobContents} contents
 */
export async function oldJobNotice(job, contents) {
  if (!job?.running || job.age_ms < notableAgeMs) return false;
  const m = await contents.read(job);
  return notice("", "A worker has the oldest job, ", jobLink(contents.topic, job),
    !!(m?.key || m?.key_base64) && h("span", {}, " with the key ", preview(m.key, m.key_base64)),
    `, which has been due for ${duration(job.age_ms)}. If it hangs, open it to see its worker or to dead-letter it.`);
}
