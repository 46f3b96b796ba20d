import { get } from "../api.js";
import { explainBudget } from "../budgets.js";
import { badge, card, facts, h, heading, muted, notice, row, share, table } from "../dom.js";
import { bytes, count } from "../format.js";
import { live } from "../live.js";
import { nodeChoice } from "../node-choice.js";

/** @import { Budget, Memory, Visit } from "../types.js" */

/** @param {Visit} visit */
export function memoryPage({ query, signal }) {
  const node = query.get("node") ?? "leader";
  const report = live(signal, async () => {
    /** @type {Memory} */
    const m = await get("/memory", signal, { node });
    return [
      m.warning && notice("warn", `Warning: ${m.warning}.`),
      facts("tiles", {
        [`Limit (${m.source})`]: bytes(m.limit_bytes),
        Resident: bytes(m.resident_bytes),
        Sockets: m.socket_bytes !== undefined && bytes(m.socket_bytes),
        "Live heap": `${bytes(m.heap_live_bytes)} of ${bytes(m.heap_limit_bytes)}`,
        "All budgets": `${bytes(m.budgets_used_bytes)} of ${bytes(m.budgets_limit_bytes)}`,
      }),
      card("Budgets", budgetTable(m.budgets)),
    ];
  });
  return [
    heading("Memory", "Budgets share one part of the heap. Clients of a full budget wait or retry.",
      nodeChoice("/memory", node)),
    report,
  ];
}

/** @param {Budget} b */
const usedFraction = (b) => b.used_bytes / Math.max(b.limit_bytes, 1);

/**
 * @param {Budget} a
 * @param {Budget} b
 */
const fullestFirst = (a, b) => Number(!!b.full) - Number(!!a.full) || usedFraction(b) - usedFraction(a);

/** @param {Budget[]} budgets */
const budgetTable = (budgets) => table(budgets.toSorted(fullestFirst), {
  Budget: (b) => h("div", {}, row(b.name, b.full && badge("Full", "warn")),
    h("div", { className: "muted explanation" }, explainBudget(b.name))),
  "#Used": (b) => share(bytes(b.used_bytes), Math.min(usedFraction(b), 1)),
  "#Limit": (b) => bytes(b.limit_bytes),
  "#Waiting": (b) => count(b.waiting),
  "#Waits": (b) => count(b.waits),
  "Largest holder": (b) => b.holder && row(b.holder, muted(bytes(b.held_bytes ?? 0))),
});
