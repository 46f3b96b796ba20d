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

/**
 * Is like time, with milliseconds.
 * @param {string} text
 */
export const preciseTime = (text) => `${time(text)}.${String(new Date(text).getMilliseconds()).padStart(3, "0")}`;

/**
 * Writes an amount in the largest unit that divides it, so that it can be read back exactly.
 * @param {number} n
 * @param {Record<string, number>} sizes largest first
 */
function exact(n, sizes) {
  const [unit, size] = Object.entries(sizes).find(([, size]) => n % size === 0) ?? ["", 1];
  return n / size + unit;
}

const durationUnits = { d: 86400e3, h: 3600e3, m: 60e3, s: 1e3, ms: 1 };
const byteUnits = { TiB: 2 ** 40, GiB: 2 ** 30, MiB: 2 ** 20, KiB: 2 ** 10, B: 1 };

/** @param {number} ms */
export const exactDuration = (ms) => exact(ms, durationUnits);

/** @param {number} n */
export const exactBytes = (n) => exact(n, byteUnits);

/**
 * Adds up amounts with units. A bare number is refused, because its unit would be a guess.
 * @param {string} text
 * @param {Record<string, number>} sizes
 * @param {string} usage
 */
function parse(text, sizes, usage) {
  let sum = 0;
  const rest = text.replace(/(\d+(?:\.\d+)?)\s*([A-Za-z]+)\s*/gy, (_, amount, unit) => {
    sum += Object.hasOwn(sizes, unit) ? amount * sizes[unit] : NaN;
    return "";
  });
  if (rest || !Number.isSafeInteger(Math.round(sum))) throw new Error(usage);
  return Math.round(sum);
}

/** @param {string} text */
export const parseDuration = (text) => parse(text, { ...durationUnits, min: 60e3 }, "use a time with a unit, such as 30s, 15m, 12h or 7d.");

/** @param {string} text */
export const parseBytes = (text) => parse(text, { ...byteUnits, TB: 1e12, GB: 1e9, MB: 1e6, KB: 1e3 }, "use a size with a unit, such as 500MiB or 10GiB.");

/** @param {number} perMinute */
export const exactRate = (perMinute) => exact(perMinute, { "/s": 60, "/m": 1 });

/**
 * Returns a rate per minute.
 * @param {string} text
 */
export function parseRate(text) {
  if (text === "0") return 0;
  const [, amount, unit] = /^(\d{1,9})\s*\/\s*(s|m|min)$/.exec(text) ?? [];
  if (!unit) throw new Error("use a whole number per second or per minute, such as 10/s or 90/m.");
  return Number(amount) * (unit === "s" ? 60 : 1);
}
