import { get, path, search } from "../api.js";
import { contentView, errorView, explain, messageTable, original } from "../content.js";
import { badge, button, card, empty, h, heading, link, notice, row, table } from "../dom.js";
import { duration, plural, time } from "../format.js";
import { field, form, input, submitButton } from "../forms.js";
import { live } from "../live.js";

/** @import { GroupTrace, MessagePage, Visit } from "../types.js" */
/** @import { Tone } from "../dom.js" */

const pageSize = 50;

/** @param {Visit} visit */
export function browsePage({ path: { topic }, query, signal }) {
  const partition = input({ type: "number", min: "0", required: true, value: query.get("partition") ?? "0" });
  const from = input({ value: query.get("from") ?? "", placeholder: "earliest, 1200 or 15m" });
  const route = path`/topics/${topic}/partitions/${partition.value}/messages`;
  /** @param {string | number} start */
  const go = (start) => {
    const hash = "#" + path`/topics/${topic}/messages` + search({ partition: partition.value, from: start });
    return hash === location.hash ? list.refresh() : (location.hash = hash);
  };
  /** @param {string | number} start */
  const read = (start) => /** @type {Promise<MessagePage>} */ (get(route, signal, { from: start, limit: pageSize }));
  const list = live(signal, async () => {
    const page = await read(query.get("from") ?? Math.max((await read("latest")).last - pageSize + 1, 1));
    const first = page.messages[0]?.sequence ?? page.next;
    return [
      messageTable(topic, page.messages, empty("No messages here", "Try another partition or an earlier position.")),
      h("div", { className: "row pager" },
        Object.assign(button("Older", () => go(Math.max(first - pageSize, 1))), { disabled: first <= 1 }),
        Object.assign(button("Newer", () => go(page.next)), { disabled: page.next > page.last })),
    ];
  }, { once: true });
  return [
    heading("Browse", h("span", {}, "Messages of ", link(path`/topics/${topic}`, topic), ". Reading them here does not affect any group.")),
    card("", form("row", () => go(from.value.trim()), field("Partition", partition), field("From (default: the newest)", from), submitButton("Show")), list),
  ];
}

/** @type {Record<string, Tone>} */
const tones = { acknowledged: "good", retrying: "warn", "dead-lettering": "bad", "dead-lettered": "bad", dropped: "bad" };

/** @param {GroupTrace} g */
function story(g) {
  const parts = [
    g.member && `With member ${g.member}${g.addr ? ` at ${g.addr}` : ""}.`,
    g.failures && `Failed ${plural(g.failures, "time")}${g.last_failure ? `: ${explain(g.last_failure)}` : ""}.`,
    g.at && `${{ "in-flight": "The lease ends", retrying: "The next attempt is", delayed: "Due" }[g.state] ?? "Ended"} at ${time(g.at)}.`,
    g.behind && "An earlier message of its key is unfinished.",
    g.for_others && "It was redriven for another group only.",
    g.too_old && g.state !== "acknowledged" && "It is now beyond the group's maximum age.",
  ];
  return h("span", { className: "wrap" }, parts.filter(Boolean).join(" "), " ",
    !!g.dead_letter && link(path`/dead-letters/${g.group}` + search({ sequence: g.dead_letter }), "Open the dead letter"),
    errorView(g.error));
}

/** @param {Visit} visit */
export function messagePage({ path: { topic, partition, sequence }, signal }) {
  const route = path`/topics/${topic}/partitions/${partition}/messages`;
  const content = live(signal, async () => {
    /** @type {MessagePage} */
    const { messages: [m] } = await get(route, signal, { from: sequence, limit: 1 });
    if (m?.sequence !== Number(sequence)) return [empty("This message is not stored", "Retention has removed it, or it has not been published yet.")];
    const letter = m.dead_letter;
    return [
      row(`Stored at ${time(m.stored_at)}`, !!m.delay_ms && badge(`delayed by ${duration(m.delay_ms)}`), m.redriven && badge("redriven", "warn")),
      letter && h("p", {}, "A dead letter from ", link(path`/topics/${letter.topic}`, letter.topic), ` after ${plural(letter.attempts, "attempt")}; ${explain(letter.reason)}.`),
      errorView(letter?.error),
      ...contentView(original(m)),
    ];
  }, { once: true });
  const trace = live(signal, async () => {
    /** @type {{groups: GroupTrace[], omitted?: number}} */
    const { groups, omitted } = await get(route + path`/${sequence}/trace`, signal);
    return [
      table(groups, {
        Group: (g) => link(path`/groups/${topic}/${g.group}`, g.group),
        State: (g) => row(badge(g.state, tones[g.state]), g.paused && badge("paused", "warn"), g.redriven && badge("redriven", "good")),
        Details: story,
      }, empty("No group reads this topic", "The message waits for the first one.")),
      !!omitted && notice("warn", `${plural(omitted, "more group")} are not shown.`),
    ];
  });
  return [
    heading(`Message ${sequence}`, h("span", {}, `Partition ${partition} of `, link(path`/topics/${topic}`, topic))),
    card("Trace", trace),
    card("Content", content),
  ];
}
