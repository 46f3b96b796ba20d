import { request } from "../api.js";
import { card, muted, notice, table } from "../dom.js";
import { count, duration } from "../format.js";
import { live } from "../live.js";

/** @import { LatencyReport, Percentiles } from "../types.js" */

/** The first measurement is short, so that the page is soon complete. */
const firstMs = 1000;
const laterMs = 5000;

/**
 * Returns a card that keeps measuring a topic's latency, and shows the broker's diagnosis.
 * @param {AbortSignal} signal
 * @param {string} topic
 */
export function latencyCard(signal, topic) {
  let durationMs = firstMs;
  return card("Latency", live(signal, async () => {
    /** @type {LatencyReport} */
    const report = await request("GET", "/latency", { signal, query: { topic, duration_ms: durationMs } });
    durationMs = laterMs;
    return [
      report.cause !== "none" && notice("warn", `Cause: ${report.cause}. ${report.summary} ${report.remedy}`),
      ...(report.warnings ?? []).map((warning) => notice("warn", `${warning.summary} ${warning.remedy}`)),
      percentileTable(report),
      report.cause === "none" && muted(report.summary),
      ...report.waits.map((wait) => notice("warn", `${wait.summary} ${wait.remedy}`)),
      ...report.missing.map((node) => muted(`Not measured: ${node.reason}.`)),
    ];
  }));
}

/**
 * @param {Percentiles} events
 * @param {number} ms
 */
const latency = (events, ms) =>
  (events.count ? `${ms.toLocaleString("en-US", { maximumSignificantDigits: 2 })} ms` : "–");

/** @param {LatencyReport} report */
function percentileTable(report) {
  const rows = [{ name: "Request to response", ...report.publish }, { name: "Commit to delivery", ...report.delivery }];
  return table(rows, {
    [`Last ${duration(report.duration_ms)}`]: (r) => r.name,
    "#Count": (r) => count(r.count),
    "#p50": (r) => latency(r, r.p50_ms),
    "#p99": (r) => latency(r, r.p99_ms),
    "#Max": (r) => latency(r, r.max_ms),
  }, undefined, "grid");
}
