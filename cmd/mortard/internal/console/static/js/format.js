// Numbers, sizes and times as people read them.

/** @param {number} n */
export const count = (n) => n.toLocaleString("en-US", { maximumFractionDigits: Math.abs(n) < 10 ? 1 : 0 });

/** @param {number} n */
export const compact = (n) => n.toLocaleString("en-US", { notation: "compact", maximumSignificantDigits: 3 });

/**
 * @param {number} n
 * @param {string} noun
 */
export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;

/** @param {number} n */
export function bytes(n) {
  const power = Math.min(Math.floor(Math.log2(Math.max(n, 1)) / 10), 4);
  return `${count(n / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @type {[string, number][]} */
const units = [["d", 86400e3], ["h", 3600e3], ["min", 60e3], ["s", 1e3]];

/** @param {number} ms */
export function duration(ms) {
  const [unit, size] = units.find(([, size]) => ms >= size) ?? ["ms", 1];
  return `${count(ms / size)} ${unit}`;
}

/**
 * Formats an RFC 3339 time in the browser's zone.
 * @param {string} text
 */
export function time(text) {
  const date = new Date(text);
  return isNaN(date.getTime()) ? text : date.toLocaleString("sv-SE"); // ISO order with a 24-hour clock
}
