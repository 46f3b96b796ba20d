import { get, path, request, search } from "../api.js";
import { contentView, errorView, explain, messageRoute, preview } from "../content.js";
import { badge, button, card, empty, h, heading, link, muted, notice, row, table } from "../dom.js";
import { count, plural, time } from "../format.js";
import { dialog, field, form, input, select, submitButton } from "../forms.js";
import { live, pagedList, replicaGroupColumn, unreachableNotices } from "../live.js";
import { retention } from "./topics.js";

/** @import { DeadLetter, Redrive, Topic, Unreachable, Visit } from "../types.js" */
/** @import { Query } from "../api.js" */

const prefix = "$dlq.";

/** @param {Visit} visit */
export const letterTopicsPage = ({ signal }) => [
  heading("Dead letters", "Messages that a group rejected, or that used up their attempts."),
  pagedList(signal, { route: "/topics", query: { contains: prefix } }, (/** @type {{topics: Topic[], total: number}} */ page) => table(page.topics.filter((t) => t.name.startsWith(prefix)), {
    Group: (t) => link(path`/dead-letters/${t.name.slice(prefix.length)}`, t.name.slice(prefix.length)),
    Retention: retention,
    "#Stored, including redriven": (t) => count(t.stored),
  }, empty("No dead letters", "No group that you may see has given up on a message."))),
];

/** @param {Visit} visit */
export function lettersPage({ path: { group }, query, signal }) {
  const route = path`/dead-letters/${group}`;
  const filter = { sequence: query.get("sequence"), topic: query.get("topic"), key: query.get("key") };
  const topic = input({ value: filter.topic ?? "" });
  const key = input({ value: filter.key ?? "" });
  const state = select({ "": "Any", open: "Open", redriven: "Redriven" }, query.get("state"));
  const shown = { ...filter, state: query.get("state") };
  const list = live(signal, async () => {
    /** @type {{dead_letters: DeadLetter[], next?: number, next_replica_group?: string, open: number, unreachable?: Unreachable[]}} */
    const page = await get(route, signal, { ...shown, from: query.get("from"), from_replica_group: query.get("from_replica_group"), limit: 50 });
    return [
      ...unreachableNotices(page),
      table(page.dead_letters, {
        "#No.": (l) => l.sequence,
        ...replicaGroupColumn(page.dead_letters),
        Message: (l) => (l.source_sequence ? link(messageRoute(l.topic, l.partition, l.source_sequence), `${l.topic} ${l.partition}/${l.source_sequence}`) : l.topic),
        Key: (l) => preview(l.key, l.key_base64),
        Cause: (l) => h("span", { className: "wrap" }, `${plural(l.attempts, "attempt")}; ${explain(l.reason)}`, errorView(l.error, 120)),
        "Dead-lettered": (l) => time(l.ended),
        State: (l) => badge(l.state, l.state === "open" ? "bad" : "good"),
        Actions: (l) => row(
          button("View", () => dialog({ title: `Dead letter ${l.sequence}`, body: [errorView(l.error), ...contentView(l)] })),
          l.state === "open" && button("Redrive", () => redrive(group, { sequence: l.sequence, replica_group: l.replica_group }, list.refresh))),
      }, empty("No dead letters match", page.next ? "There are more to search." : "")),
      h("div", { className: "row pager" },
        muted(`${count(page.open)} open in all`),
        (filter.sequence || query.has("from")) && link(route, "Show all"),
        !!page.next && button("Next", () => (location.hash = route + search({ ...shown, from: page.next, from_replica_group: page.next_replica_group })))),
    ];
  }, { once: true });
  const apply = () => {
    const hash = "#" + route + search({ topic: topic.value, key: key.value, state: state.value });
    return hash === location.hash ? list.refresh() : (location.hash = hash);
  };
  return [
    heading(`Dead letters of ${group}`, "", button(Object.values(filter).some(Boolean) ? "Redrive matching" : "Redrive all", () => redrive(group, filter, list.refresh), "primary")),
    card("", form("row", apply, field("Source topic", topic), field("Key", key), field("State", state), Object.assign(submitButton("Filter"), { className: "" })), list),
  ];
}

/**
 * @param {string} group
 * @param {Query} filter
 * @param {() => unknown} done
 */
function redrive(group, filter, done) {
  const audience = select({ only: `Only ${group}`, all: "Every group of the topic" });
  const only = () => audience.value === "only";
  /** @param {Query} options */
  const send = (options) => /** @type {Promise<Redrive>} */ (request("POST", path`/dead-letters/${group}/redrive`, {
    query: { ...filter, only_this_group: only(), ...options },
  }));
  let limit = 0; // what the preview has promised
  const plan = live(new AbortController().signal, async () => {
    const { redriven, failed, error, unreachable } = await send({ dry_run: true });
    limit = redriven + failed;
    submit.disabled = redriven === 0;
    return [
      ...unreachableNotices({ unreachable }),
      h("p", {}, redriven
        ? `${plural(redriven, "message")} will be published again to the original topic.`
        : "There is nothing to redrive."),
      redriven > 0 && h("p", {}, only()
        ? "Other groups will skip the copy. Kafka consumers and readers without a group will see it."
        : "Every group of that topic will receive the copy, including groups that have already processed the message."),
      failed > 0 && notice("warn", `${plural(failed, "message")} cannot be redriven: ${error}`),
    ];
  }, { once: true });
  const submit = dialog({
    title: "Redrive dead letters?",
    body: [field("Deliver to", audience), plan],
    confirm: "Redrive",
    async action() {
      const { redriven, failed, error, unreachable } = await send({ limit }).finally(done);
      if (failed) throw new Error(`Redrove ${count(redriven)}, but ${plural(failed, "message")} failed and stayed: ${error}`);
      if (unreachable) throw new Error(`Redrove ${count(redriven)}. Unreachable, and so left out: ${unreachable.map((u) => u.replica_group).join(", ")}.`);
      return `Redrove ${plural(redriven, "message")}.`;
    },
  });
  submit.disabled = true;
  audience.onchange = () => {
    submit.disabled = true;
    plan.refresh();
  };
}
