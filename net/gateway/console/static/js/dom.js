// Building blocks of the pages. Strings only ever become text nodes or attribute values, so users' data cannot turn into markup.

import { search, session } from "./api.js";

/** @typedef {Node | string | number | false | null | undefined} Child */

/**
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {Partial<HTMLElementTagNameMap[K]>} properties
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[K]}
 */
export function h(tag, properties, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...nodes(children));
  return element;
}

/** @param {Child[]} children */
const nodes = (children) => children.flatMap((child) => (child === false || child == null || child === "" ? [] : [typeof child === "number" ? String(child) : child]));

/** The longest that a pressed button or selected text delays an update. */
const holdMs = 5000;
let pressedAt = 0;
let selectedAt = 0;
addEventListener("pointerdown", () => (pressedAt = Date.now()));
document.addEventListener("selectionchange", () => (selectedAt = Date.now()));

/**
 * Reports whether replacing the element's children now would lose a click, or text that is about to be copied.
 * @param {HTMLElement} element
 */
function inUse(element) {
  const selection = getSelection();
  return (Date.now() - pressedAt < holdMs && element.matches(":active"))
    || (Date.now() - selectedAt < holdMs && selection?.type === "Range" && element.contains(selection.anchorNode));
}

/** The timers of delayed updates. @type {WeakMap<HTMLElement, number>} */
const delayed = new WeakMap();

/** The names of the properties that hold event handlers. */
const handlerNames = Object.keys(HTMLElement.prototype).filter((name) => name.startsWith("on"));

/**
 * Gives the descendants of an element the handlers of their counterparts in a tree with the same markup.
 * @param {HTMLElement} from
 * @param {HTMLElement} to
 */
function copyHandlers(from, to) {
  const targets = to.querySelectorAll("*");
  from.querySelectorAll("*").forEach((source, i) => {
    for (const name of handlerNames) {
      const handler = Reflect.get(source, name);
      if (handler !== Reflect.get(targets[i], name)) Reflect.set(targets[i], name, handler);
    }
  });
}

let statefulCount = 0;

/**
 * Marks an element that its own handlers or timers change, so that render never keeps an older one in its place.
 * @template {HTMLElement} T
 * @param {T} element
 */
export function stateful(element) {
  element.dataset.instance = String(++statefulCount);
  return element;
}

/**
 * Replaces an element's children, and keeps the keyboard focus and the scroll positions. If the markup is unchanged,
 * it keeps the children and replaces only their handlers, which may refer to data that the markup does not show.
 * @param {HTMLElement} element
 * @param {...Child} children
 */
export function render(element, ...children) {
  clearTimeout(delayed.get(element));
  if (inUse(element)) {
    delayed.set(element, setTimeout(() => render(element, ...children), 100));
    return;
  }
  const next = h("div", {}, ...children);
  if (next.innerHTML === element.innerHTML) {
    copyHandlers(next, element);
    return;
  }
  const controls = () => [.../** @type {NodeListOf<HTMLElement>} */ (element.querySelectorAll("a, button, input, select"))];
  const focused = controls().findIndex((control) => control === document.activeElement);
  const scrolled = [...element.querySelectorAll(".scroll")].map((area) => [area.scrollLeft, area.scrollTop]);
  element.replaceChildren(...next.childNodes);
  element.querySelectorAll(".scroll").forEach((area, i) => scrolled[i] && area.scrollTo(scrolled[i][0], scrolled[i][1]));
  controls()[focused]?.focus({ preventScroll: true });
}

/** @param {...Child} children */
export const stack = (...children) => h("div", { className: "stack" }, ...children);

/** @param {...Child} children */
export const row = (...children) => h("div", { className: "row" }, ...children);

/** @param {...Child} children */
export const columns = (...children) => h("div", { className: "columns" }, ...children);

/** @param {...Child} children */
export const muted = (...children) => h("span", { className: "muted" }, ...children);

/**
 * @param {string} route
 * @param {Child} label
 */
export const link = (route, label) => h("a", { href: "#" + route }, label);

/**
 * Opens a page, or loads it again if it is the current one.
 * @param {string} route
 */
export function visit(route) {
  const before = location.hash;
  location.hash = route;
  if (location.hash === before) dispatchEvent(new Event("hashchange"));
}

/**
 * Changes the address without loading the page again, so that Back and Reload return to what is shown.
 * @param {Record<string, string>} changes query parameters; an empty one is removed
 */
export function remember(changes) {
  const [route, query] = location.hash.split("?");
  history.replaceState(null, "", route + search({ ...Object.fromEntries(new URLSearchParams(query)), ...changes }));
}

/**
 * @param {string} label
 * @param {() => unknown} onclick
 * @param {string} [className]
 */
export const button = (label, onclick, className = "") => h("button", { type: "button", onclick, className }, label);

/** @typedef {"good" | "warn" | "bad" | ""} Tone */

/**
 * @param {string} text
 * @param {Tone} [tone]
 */
export const badge = (text, tone = "") => h("span", { className: "badge " + tone }, text);

/**
 * @param {Tone} tone
 * @param {...Child} children
 */
export const notice = (tone, ...children) => h("p", { className: "notice " + tone, role: tone === "bad" ? "alert" : "note" }, ...children);

/** @param {unknown} error */
export const failure = (error) => notice("bad", error instanceof Error ? error.message : String(error));

/**
 * @param {string} title
 * @param {...Child} hint
 */
export const empty = (title, ...hint) => h("div", { className: "empty" }, h("strong", {}, title), muted(...hint));

/**
 * Is like empty, for a list from which the broker omits what the user may not see.
 * @param {string} title
 * @param {...Child} hint
 */
export const noneVisible = (title, ...hint) =>
  empty(title, ...hint, session.token() && h("div", {}, "Only what your grants cover is listed."));

/**
 * @param {string} title
 * @param {...Child} children
 */
export const card = (title, ...children) => h("section", { className: "card" }, title && h("h2", {}, title), ...children);

/**
 * Returns a page's heading, and names the browser tab after it.
 * @param {string} title
 * @param {Child} context
 * @param {...Child} actions
 */
export function heading(title, context, ...actions) {
  document.title = `${title} · MortarMQ`;
  return h("header", {}, h("div", {}, h("h1", {}, title), muted(context)), row(...actions));
}

/**
 * @param {Record<string, string>} routes by label
 * @param {string} current
 */
export const tabs = (routes, current) => h("div", { className: "tabs" },
  ...Object.entries(routes).map(([label, route]) => Object.assign(link(route, label), { ariaCurrent: label === current ? "page" : null })));

/**
 * Returns a figure with a bar that shows it as a part of the largest one.
 * @param {string} text
 * @param {number} fraction
 */
export function share(text, fraction) {
  const element = h("span", { className: "share" }, text);
  element.style.setProperty("--share", `${Math.round((fraction || 0) * 100)}%`);
  return element;
}

/** Explains the labels that are easy to confuse. */
export const terms = new Map([
  ["Due", "The work that is waiting: unacknowledged messages whose delay, if any, has passed."],
  ["Lag", "The distance from a partition's ack floor to its end. A member has that of its furthest partition."],
  ["Total lag", "The messages from the oldest unfinished one on, in all partitions. One stuck message keeps it high."],
  ["Time lag", "How long the oldest unfinished message has been due."],
  ["Ack floor", "The sequence up to which everything is finished."],
  ["In flight", "Delivered, and not yet acknowledged."],
  ["Oldest job", "How long the oldest unfinished job has been due. Jobs in a delay or a backoff are left out."],
  ["Publish p99", "The time that the broker takes to confirm a publish: 99 of 100 recent ones were faster."],
  ["Dead letters", "Those that are stored and have not been redriven."],
  ["Free disk", "The free space on the fullest data disk."],
]);

/**
 * Lists names with values, leaving out those that have none.
 * @param {"facts" | "facts terms" | "tiles" | "tiles eight"} className
 * @param {Record<string, Child>} entries
 */
export function facts(className, entries) {
  const given = Object.entries(entries).filter(([, value]) => nodes([value]).length);
  /** @param {string} name */
  const term = (name) => h("dt", { title: (className.startsWith("tiles") && terms.get(name)) || "" }, name);
  return h("dl", { className }, ...given.map(([name, value]) => h("div", {}, term(name), h("dd", {}, value))));
}

/** Columns of names and addresses that users chose. They wrap, so that a long one does not push the figures out of view. */
const nameColumns = new Set(["Name", "Topic", "Group", "Client", "Header", "User", "Instance id", "Address", "Client address"]);

/**
 * Returns a table whose rows become cards on a narrow screen, each headed by its first cell.
 * @template T
 * @param {T[]} rows
 * @param {Record<string, (row: T) => Child>} cells by column title; a title that starts with "#" is a numeric column
 * @param {Node} [ifEmpty]
 * @param {"cards" | "grid" | "cards messages" | "cards jobs"} [layout] a grid stays a table
 */
export function table(rows, cells, ifEmpty, layout = "cards") {
  if (!rows.length && ifEmpty) return ifEmpty;
  const list = Object.entries(cells).map(([title, cell]) => ({ title: title.replace("#", ""), className: title[0] === "#" ? "number" : nameColumns.has(title) ? "name" : "", cell }));
  /** @param {T} r */
  const rowOf = (r) => h("tr", {}, ...list.map(({ title, className, cell }) => {
    const td = h("td", { className }, cell(r));
    td.dataset.label = title;
    return td;
  }));
  return h("div", { className: "scroll " + layout }, h("table", {},
    h("thead", {}, h("tr", {}, ...list.map(({ title, className }) => h("th", { scope: "col", className, title: terms.get(title) ?? "" }, title)))),
    h("tbody", {}, ...rows.map(rowOf))));
}
