// Line charts of a History.

import uPlot from "../vendor/uplot.js";
import { card, h } from "./dom.js";
import { compact } from "./format.js";

/** @import { History } from "./history.js" */
/** @import { Sample } from "./types.js" */

const minSpanSeconds = 60;
/** The least that the vertical axis reaches, so that an idle chart has no fractions of a message. */
const minTop = 4;
const minTopMs = 0.2;
const height = 170;

// These read well on both themes.
const colors = ["#e0693a", "#3d8be0", "#2fa37c", "#a673d9", "#c9a227"];
const ink = "#858b94";
const grid = { stroke: "#858b9430", width: 1 };

/**
 * Labels the time axis, with seconds only if they are needed.
 * @param {number[]} ticks in seconds
 */
function clock(ticks) {
  const timeStyle = ticks.some((t) => t % 60) ? "medium" : "short";
  return ticks.map((t) => new Date(t * 1000).toLocaleTimeString("sv-SE", { timeStyle }));
}

/**
 * @param {AbortSignal} signal
 * @param {string} title
 * @param {History} history
 * @param {Record<string, (sample: Sample) => number | undefined>} series by label
 * @param {number} [top] the least that the vertical axis reaches
 */
function chart(signal, title, history, series, top = minTop) {
  /** @returns {[number[], ...(number | null)[][]]} */
  const read = () => [
    history.samples.map((s) => Date.parse(s.time) / 1000),
    ...Object.values(series).map((value) => history.samples.map((s) => (s.partial && history.of.topic ? null : value(s) ?? null))),
  ];
  let data = read();
  const holder = h("div", { role: "img", ariaLabel: `Chart: ${title}` });
  const plot = new uPlot({
    width: 280,
    height,
    padding: [8, 20, 0, 0],
    cursor: { y: false, drag: { x: false } },
    scales: {
      x: { range: () => timeRange(data[0]) },
      y: { range: (_, __, max) => [0, Math.max((max ?? 0) * 1.15, top)] },
    },
    axes: [
      { stroke: ink, grid: { show: false }, ticks: grid, size: 30, space: 70, values: (_, ticks) => clock(ticks) },
      { stroke: ink, grid, ticks: { show: false }, size: 42, values: (_, ticks) => ticks.map(compact) },
    ],
    series: [{}, ...Object.keys(series).map((label, i) => ({
      // The first line is wider, so that it still shows where the second one has the same values.
      label, stroke: colors[i], fill: i ? undefined : colors[i] + "1a", width: i ? 1.5 : 2.5,
      points: { show: false, filter: () => isolated(data[i + 1]) },
      /** @type {uPlot.Series.Value} */
      value: (_, value, __, hovered) => {
        const shown = hovered === null ? data[i + 1].at(-1) : value;
        return shown == null ? "–" : compact(shown);
      },
    }))],
  }, data, holder);
  history.addEventListener("change", () => {
    plot.setData((data = read()));
    plot.setLegend({ idx: plot.legend.idx ?? undefined });
  }, { signal });
  const resize = new ResizeObserver(() => holder.clientWidth && plot.setSize({ width: holder.clientWidth, height }));
  resize.observe(holder);
  signal.addEventListener("abort", () => {
    resize.disconnect();
    plot.destroy();
  });
  return card(title, holder);
}

/**
 * Returns the indexes of the values that have no neighbor. No line reaches them, so they are drawn as points.
 * @param {(number | null)[]} values
 */
const isolated = (values) =>
  [...values.keys()].filter((i) => values[i] != null && values[i - 1] == null && values[i + 1] == null);

/** @typedef {(signal: AbortSignal, history: History) => HTMLElement} Chart */

/** @type {Chart} */
export const rateChart = (signal, history) =>
  chart(signal, "Messages per second", history, { Published: (s) => s.published_per_s, Acknowledged: (s) => s.acknowledged_per_s });

/** @type {Chart} */
export const dueChart = (signal, history) => chart(signal, "Due messages", history, { Due: (s) => s.due });

/** @type {Chart} */
export const publishChart = (signal, history) => chart(signal, "Publish latency, ms", history, {
  p99: (s) => s.publish_latency?.p99_ms, p50: (s) => s.publish_latency?.p50_ms,
}, minTopMs);

/** @type {Chart} */
export const stageChart = (signal, history) => chart(signal, "Publish stages, p99 in ms", history, {
  "Slowest flush": (s) => s.publish_latency?.flush_max_ms,
  Flush: (s) => s.publish_latency?.flush_p99_ms, Quorum: (s) => s.publish_latency?.quorum_p99_ms,
  Queue: (s) => s.publish_latency?.queue_p99_ms, Response: (s) => s.publish_latency?.response_p99_ms,
}, minTopMs);

/** @type {Chart} */
export const latencyChart = (signal, history) =>
  chart(signal, "Publish to consumer ACK, ms", history, { p99: (s) => s.latency?.p99_ms, p50: (s) => s.latency?.p50_ms });

/**
 * @param {number[]} times
 * @returns {[number, number]}
 */
function timeRange(times) {
  const end = times.at(-1) ?? Date.now() / 1000;
  return [Math.min(times[0] ?? end, end - minSpanSeconds), end];
}
