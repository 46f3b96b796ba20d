// The samples that the broker keeps for charts.

import { get } from "./api.js";
import { count, duration } from "./format.js";

/** @import { Sample } from "./types.js" */

const spanMs = 15 * 60e3;

/** The history of everything, of a topic or of a group. It fires "change" when it has new samples. */
export class History extends EventTarget {
  /** @type {Sample[]} */
  samples = [];

  /**
   * @param {AbortSignal} signal
   * @param {{topic?: string, group?: string}} [of]
   */
  constructor(signal, of = {}) {
    super();
    this.signal = signal;
    this.of = of;
  }

  /** Fetches the samples that are new. */
  async refresh() {
    const after = this.samples.at(-1)?.time;
    /** @type {{samples: Sample[]}} */
    const { samples } = await get("/history", this.signal, { ...this.of, after });
    const newest = samples.at(-1);
    if (!newest || after !== this.samples.at(-1)?.time) return;
    this.samples = [...this.samples, ...samples].filter((s) => Date.parse(newest.time) - Date.parse(s.time) <= spanMs);
    this.dispatchEvent(new Event("change"));
  }

  /**
   * Returns the newest rate as text.
   * @param {"published_per_s" | "acknowledged_per_s"} field
   */
  rate(field) {
    const s = this.samples.at(-1);
    return !s || (s.partial && this.of.topic) ? "–" : count(s[field]) + (s.partial ? "+" : "");
  }

  /** Returns the newest 99th percentile of the publish latency as text. */
  publishP99() {
    const ms = this.samples.at(-1)?.publish_latency?.p99_ms;
    return ms === undefined ? "–" : ms < 1 ? `${count(ms * 1000)} µs` : duration(ms);
  }
}
