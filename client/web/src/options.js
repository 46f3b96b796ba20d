// Refuses unknown options. JavaScript would ignore them, and a job with a misspelled delay would run at once.

export const CONNECT_OPTIONS = ["token", "name", "WebSocket", "reconnect", "retryTimeout"];
export const PUBLISH_OPTIONS = ["key", "murmur2", "partition", "delay", "headers", "tag", "id", "dedup", "time"];
export const SUBSCRIBE_OPTIONS = ["shared", "ordered", "credit", "latest", "lease", "maxProcessing", "rejoin"];
/** The options and the result of a publish both name its message. */
export const CANCEL_OPTIONS = [...PUBLISH_OPTIONS, "sequence", "duplicate"];

/** Begins the names that other queues have for a delay or a due time. */
const MEANS_DELAY = /^(deliver|due|schedul|visible|countdown|eta|runat|notbefore)/;

/** @param {string} name */
const simplify = (name) => name.toLowerCase().replace(/[-_]/g, "");

/** @param {string} name */
const letters = (name) => [...new Set(simplify(name))].sort().join("");

/**
 * Returns the option that was probably meant.
 * @param {string} name
 * @param {readonly string[]} known
 */
function likelyOption(name, known) {
  const given = MEANS_DELAY.test(simplify(name)) ? "delay" : simplify(name);
  return known.find((option) => given.startsWith(simplify(option)) || letters(given) === letters(option))
    ?? known.find((option) => simplify(option).startsWith(given));
}

/**
 * Throws unless options is absent, or an object whose defined properties are all known.
 * @param {string} owner what the options belong to, for the error
 * @param {unknown} options
 * @param {readonly string[]} known
 */
export function checkOptions(owner, options, known) {
  if (options === undefined || options === null) return;
  if (typeof options !== "object" || options instanceof Date) {
    throw new TypeError(`the options of ${owner} must be an object: use ${known.join(", ")}`);
  }
  for (const name in options) {
    if (known.includes(name) || Reflect.get(options, name) === undefined) continue;
    const likely = likelyOption(name, known);
    const advice = likely ? `did you mean ${likely}?` : `use ${known.join(", ")}`;
    throw new TypeError(`${owner} has no option ${name}: ${advice}`);
  }
}
