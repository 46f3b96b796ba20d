import { path, refusedWith, request } from "../api.js";
import { h } from "../dom.js";
import { dialog, field, input, select, topicField } from "../forms.js";

/**
 * Opens the dialog that creates a work queue.
 * @param {string} [ofTopic] without it, the dialog asks for the topic and can create that too
 */
export function createQueue(ofTopic) {
  const topic = topicField({ value: ofTopic ?? "" });
  const createTopic = input({ type: "checkbox" });
  const name = input({ required: true, autocapitalize: "none" });
  const order = select({ any: "None: any job to any worker", key: "Per key: one job of a key at a time" });
  const start = select({ earliest: "The oldest stored message", latest: "New messages only" });
  const attempts = input({ type: "number", min: "1", placeholder: "The default" });

  async function action() {
    const topicRoute = path`/topics/${topic.control.value}`;
    const settings = { shared: true, ordered: order.value === "key", max_attempts: Number(attempts.value) || undefined };
    /** @returns {Promise<{result: string}>} */
    const declare = () =>
      request("PUT", topicRoute + path`/groups/${name.value}`, { body: { start: start.value, settings } });
    const { result } = await declare().catch((error) => {
      if (!createTopic.checked || !refusedWith(error, "UNKNOWN_TOPIC")) throw error;
      return request("PUT", topicRoute).then(declare);
    });
    location.hash = path`/groups/${topic.control.value}/${name.value}`;
    return result === "created" ? `Created work queue ${name.value}.` : `Work queue ${name.value} already exists.`;
  }

  dialog({
    title: ofTopic ? `Create a work queue on ${ofTopic}` : "Create a work queue",
    body: [
      !ofTopic && h("div", { className: "stack tight" },
        topic.element, h("label", {}, createTopic, "Create it if it does not exist")),
      field("Name", name, "Workers join the queue by this group name."),
      field("Order", order, "It cannot be changed later."),
      h("div", { className: "fields" },
        field("Start with", start), field("Attempts", attempts, "Then a job is dead-lettered.")),
    ],
    confirm: "Create",
    action,
  });
}
