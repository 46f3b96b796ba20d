// Live line charts of the last five minutes.

import uPlot from "../vendor/uplot.js";
import { card, h } from "./dom.js";
import { compact } from "./format.js";

const spanSeconds = 300;
const minSpanSeconds = 60;
const height = 170;

// These read well on both themes.
const colors = ["#e0693a", "#3d8be0"];
const ink = "#858b94";
const grid = { stroke: "#858b9430", width: 1 };

/** Samples of a few series. It can outlive the charts that show it. */
export class History extends EventTarget {
  /** @param {string[]} labels */
  constructor(...labels) {
    super();
    this.labels = labels;
    /** @type {[number[], ...(number | null)[][]]} */
    this.data = [[], ...labels.map(() => [])];
    /** @type {{at: number, counters: number[]} | undefined} */
    this.previous = undefined;
  }

  /**
   * @param {number} at Unix milliseconds
   * @param {...(number | null)} values
   */
  add(at, ...values) {
    const [times, ...series] = this.data;
    if (at / 1000 <= (times.at(-1) ?? 0)) return;
    times.push(at / 1000);
    series.forEach((samples, i) => samples.push(values[i]));
    while (times[0] < at / 1000 - spanSeconds) this.data.forEach((samples) => samples.shift());
    this.dispatchEvent(new Event("change"));
  }

  /**
   * Adds the rates per second of counters. A counter that fell was reset, which leaves a gap.
   * @param {number} at Unix milliseconds
   * @param {...number} counters
   */
  addCounters(at, ...counters) {
    const before = this.previous;
    this.previous = { at, counters };
    if (before) this.add(at, ...counters.map((n, i) => (n < before.counters[i] ? null : ((n - before.counters[i]) * 1000) / (at - before.at))));
  }

  /** @param {number} series */
  latest(series) {
    return this.data[series + 1].at(-1);
  }
}

/** @param {number} seconds */
const clock = (seconds) => new Date(seconds * 1000).toLocaleTimeString("sv-SE");

/**
 * @param {AbortSignal} signal
 * @param {string} title
 * @param {History} history
 */
export function chart(signal, title, history) {
  const holder = h("div", { role: "img", ariaLabel: `Chart: ${title}` });
  const plot = new uPlot({
    width: 280,
    height,
    padding: [8, 24, 0, 0],
    cursor: { y: false, drag: { x: false } },
    scales: {
      x: { range: () => timeRange(history.data[0]) },
      y: { range: (_, __, max) => [0, max > 0 ? max * 1.15 : 1] },
    },
    axes: [
      { stroke: ink, grid: { show: false }, ticks: grid, size: 30, space: 80, values: (_, ticks) => ticks.map(clock) },
      { stroke: ink, grid, ticks: { show: false }, size: 46, values: (_, ticks) => ticks.map(compact) },
    ],
    series: [{}, ...history.labels.map((label, i) => ({
      label, stroke: colors[i], fill: colors[i] + "1a", width: 1.75, points: { show: false },
      /** @type {uPlot.Series.Value} */
      value: (_, value, __, hovered) => {
        const shown = hovered === null ? history.latest(i) : value;
        return shown == null ? "–" : compact(shown);
      },
    }))],
  }, history.data, holder);
  history.addEventListener("change", () => {
    plot.setData(history.data);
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
 * @param {number[]} times
 * @returns {[number, number]}
 */
function timeRange(times) {
  const end = times.at(-1) ?? Date.now() / 1000;
  return [Math.min(times[0] ?? end, end - minSpanSeconds), end];
}
