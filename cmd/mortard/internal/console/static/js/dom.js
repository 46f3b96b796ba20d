// Building blocks of the pages. Strings only ever become text nodes or attribute values, so users' data cannot turn into markup.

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

/**
 * Replaces an element's children unless they are unchanged, and keeps the keyboard focus and the scroll positions.
 * @param {HTMLElement} element
 * @param {...Child} children
 */
export function render(element, ...children) {
  const next = h("div", {}, ...children);
  if (next.innerHTML === element.innerHTML) return;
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

/** Explains the labels that are easy to confuse. */
export const terms = new Map([
  ["Due", "Unacknowledged messages whose delay, if any, has passed."],
  ["Lag", "Messages after the ack floor, in the partition that has the most. One unfinished message keeps it high."],
  ["Ack floor", "The sequence up to which everything is finished."],
  ["In flight", "Delivered, and not yet acknowledged."],
]);

/**
 * Lists names with values, leaving out those that have none.
 * @param {"facts" | "tiles"} className
 * @param {Record<string, Child>} entries
 */
export function facts(className, entries) {
  const given = Object.entries(entries).filter(([, value]) => nodes([value]).length);
  return h("dl", { className }, ...given.map(([name, value]) => h("div", {}, h("dt", { title: terms.get(name) ?? "" }, name), h("dd", {}, value))));
}

/**
 * Returns a table whose rows become cards on a narrow screen, each headed by its first cell.
 * @template T
 * @param {T[]} rows
 * @param {Record<string, (row: T) => Child>} cells by column title; a title that starts with "#" is a numeric column
 * @param {Node} [ifEmpty]
 * @param {"cards" | "grid" | "cards messages"} [layout] a grid stays a table
 */
export function table(rows, cells, ifEmpty, layout = "cards") {
  if (!rows.length && ifEmpty) return ifEmpty;
  const list = Object.entries(cells).map(([title, cell]) => ({ title: title.replace("#", ""), className: title[0] === "#" ? "number" : "", cell }));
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
