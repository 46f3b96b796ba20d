import { get, path, search } from "../api.js";
import { messageTable } from "../content.js";
import { button, card, empty, heading, link, muted, notice, row, visit } from "../dom.js";
import { plural } from "../format.js";
import { field, form, input, select, submitButton, topicField } from "../forms.js";
import { live } from "../live.js";

/** @import { Message, Visit } from "../types.js" */

/** @param {Visit} visit */
export function findPage({ query, signal }) {
  const { element: topicChoice, control: topic } =
    topicField({ value: query.get("topic") ?? "", autofocus: !query.has("topic") }, signal);
  const by = select({ key: "Exact key", id: "Message id", text: "Text in the value" }, query.get("by"));
  const term = input({ required: true, value: query.get("term") ?? "", autofocus: query.has("topic") && !query.has("term") });
  const since = select({ "": "Any time", "15m": "Last 15 minutes", "1h": "Last hour", "24h": "Last 24 hours", "7d": "Last 7 days" }, query.get("since"));

  const submit = () => visit(by.value === "text"
    ? path`/topics/${topic.value}/messages` + search({ contains: term.value })
    : "/find" + search({ topic: topic.value, by: by.value, term: term.value, since: since.value }));
  const sinceField = field("Stored", since);
  by.onchange = () => (sinceField.hidden = by.value === "text");
  return [
    heading("Find", "Look a message up by its key, its id or a word in its value, then trace it through every group."),
    card("", form("row filters", submit, topicChoice, field("By", by), field("Look for", term), sinceField, submitButton("Find"))),
    query.has("term") && card("Results", results(signal, topic.value, { [by.value]: term.value, since: since.value })),
  ];
}

/**
 * @param {AbortSignal} signal
 * @param {string} topic
 * @param {Record<string, string>} query
 */
function results(signal, topic, query) {
  /** @type {Message[]} */
  const found = [];
  let token = "";
  let timerStore = false;
  const list = live(signal, async () => {
    const asked = token;
    /** @type {{messages: Message[], continue?: string, indexed: boolean, stale: boolean, timer_store?: boolean}} */
    const page = await get(path`/topics/${topic}/find`, signal, { ...query, continue: asked });
    if (asked === token) { // not a double click
      found.push(...page.messages);
      token = page.continue ?? "";
      timerStore ||= page.timer_store ?? false;
    }
    return [
      !page.indexed && notice("", "This topic has no index, so it is scanned. You can add one in ", link(path`/topics/${topic}`, "its settings"), "."),
      page.stale && notice("warn", "No leader responded, so the newest messages may be missing."),
      timerStore && notice("warn", "Delayed messages that retention has moved to the timer store are not searched. Groups still get them."),
      messageTable(topic, found, token ? empty("Nothing so far", "The search is not complete.") : empty("No message matches", "Keys and ids must match exactly.")),
      token ? row(button("Continue searching", list.refresh), muted(`${plural(found.length, "message")} so far; there may be more.`)) : found.length > 0 && muted(plural(found.length, "message")),
    ];
  }, { once: true });
  return list;
}
