import { button, row, visit } from "./dom.js";
import { cluster } from "./monitor.js";

/**
 * Returns a button for each node of a cluster, which opens a page for that node.
 * @param {string} route
 * @param {string} node the id of the one that is shown, or "leader"
 */
export function nodeChoice(route, node) {
  const nodes = row();
  cluster().then((c) => nodes.append(...c.nodes.map(({ node_id: id }) => {
    const choice = button(`Node ${id}${id === c.leader_id ? " (leader)" : ""}`, () => visit(`${route}?node=${id}`));
    return Object.assign(choice, { ariaPressed: String(node === String(id) || (node === "leader" && id === c.node_id)) });
  })), () => {}); // the page shows the error
  return nodes;
}
