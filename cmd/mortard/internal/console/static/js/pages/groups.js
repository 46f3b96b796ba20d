import { path } from "../api.js";
import { badge, empty, h, heading, link, muted, table } from "../dom.js";
import { count } from "../format.js";
import { pagedList } from "../live.js";

/** @import { Group, KafkaGroup, Visit } from "../types.js" */

/** @param {Group} g */
export const groupState = (g) =>
  g.settings.paused ? badge("paused", "warn") : badge(g.state, g.state === "stable" ? "good" : g.state === "empty" ? "" : "warn");

/** @param {Group} g */
export const lettersLink = (g) => (g.dlq ? link(path`/dead-letters/${g.group}`, count(g.dlq)) : "0");

/**
 * @param {{groups: Group[], total: number}} page
 * @param {boolean} [oneTopic] leaves out the topic's column
 */
export const groupTable = (page, oneTopic) => table(page.groups, {
  Group: (g) => link(path`/groups/${g.topic}/${g.group}`, g.group),
  ...(!oneTopic && { Topic: (/** @type {Group} */ g) => link(path`/topics/${g.topic}`, g.topic) }),
  State: groupState,
  "#Members": (g) => count(g.member_count ?? 0),
  "#Due": (g) => count(g.due),
  "#Lag": (g) => count(g.lag),
  "#In flight": (g) => count(g.in_flight),
  "#Acknowledged": (g) => count(g.acknowledged),
  "#Dead-lettered": lettersLink,
}, empty("No consumer groups", "The first consumer creates its group: ", h("code", {}, "mortarmq sub TOPIC --group NAME")));

const orders = { name: "By name", due: "By due" };

/** @param {Visit} visit */
export const groupsPage = ({ signal }) => [
  heading("Consumer groups", ""),
  pagedList(signal, { route: "/groups", filter: "Group or topic", choice: { name: "sort", label: "Order", options: orders } }, groupTable),
  pagedList(signal, { route: "/kafka-groups", title: "Kafka groups" }, (/** @type {{groups: KafkaGroup[], total: number}} */ page) => table(page.groups, {
    Group: (g) => g.group,
    Topic: (g) => link(path`/topics/${g.topic}`, g.topic),
    State: (g) => badge(g.state, g.state === "stable" ? "good" : ""),
    "#Members": (g) => count(g.member_count),
    "#Lag": (g) => count(g.lag),
  }, muted("None. Groups of Kafka clients appear here."))),
];
