import { path, request } from "../api.js";
import { h, notice } from "../dom.js";
import { plural } from "../format.js";
import { dialog, field, input } from "../forms.js";
import { live } from "../live.js";

/**
 * Opens the dialog that removes all messages of a topic, with a preview.
 * @param {string} topic
 * @param {() => unknown} done
 */
export function purge(topic, done) {
  /**
   * @param {boolean} dry_run
   * @returns {Promise<{messages: number}>}
   */
  const send = (dry_run) => request("POST", path`/topics/${topic}/purge`, { body: { dry_run } });
  const typed = input({ autocapitalize: "none" });
  let previewed = false;
  const allow = () => (submit.disabled = !previewed || typed.value !== topic);
  const preview = live(new AbortController().signal, async () => {
    const { messages } = await send(true);
    previewed = true;
    allow();
    return [notice("warn", `This deletes ${plural(messages, "message")}, and any that are published meanwhile, `,
      "even if they are delayed or unacknowledged. It cannot be undone.")];
  }, { once: true });
  const submit = dialog({
    title: `Purge topic ${topic}?`,
    body: [
      preview,
      h("p", {}, "The topic keeps its settings and groups. Running jobs are not stopped. ",
        "In each partition, the purge stops at an open Kafka transaction."),
      field("Type the topic's name to confirm", typed),
    ],
    confirm: "Purge topic",
    destructive: true,
    async action() {
      const { messages } = await send(false).finally(done); // a spread topic can fail in part
      return `Purged ${plural(messages, "message")} from ${topic}.`;
    },
  });
  typed.oninput = allow;
  allow();
}
