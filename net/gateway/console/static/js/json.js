// Formats JSON for reading. It works on the text, so long numbers, key order and repeated keys stay as they were sent.

import { h } from "./dom.js";

const token = /"[^"\\]*(?:\\.[^"\\]*)*"(?:\s*:)?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s{}[\],"]+/g;
const maxIndent = 32;

/**
 * Returns the text indented and colored, or nothing unless it is a JSON object or array.
 * @param {string} text
 */
export function formatJSON(text) {
  try {
    if (!/^\s*[{[]/.test(text)) return undefined;
    JSON.parse(text);
  } catch {
    return undefined;
  }
  const out = document.createDocumentFragment();
  let depth = 0;
  const newline = () => "\n" + "  ".repeat(Math.min(depth, maxIndent));
  for (const [t] of text.matchAll(token)) {
    if (t === "{" || t === "[") {
      depth++;
      out.append(t + newline());
    } else if (t === "}" || t === "]") {
      depth--;
      out.append(newline() + t);
    } else if (t === ",") {
      out.append(t + newline());
    } else if (t.endsWith(":")) {
      out.append(h("span", { className: "json-key" }, t.slice(0, -1).trimEnd()), ": ");
    } else if (t[0] === "{" || t[0] === "[") {
      out.append(t[0] + t.at(-1));
    } else {
      out.append(h("span", { className: t[0] === '"' ? "json-string" : "json-literal" }, t));
    }
  }
  return out;
}
