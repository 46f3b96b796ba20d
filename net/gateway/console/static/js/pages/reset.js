import { request } from "../api.js";
import { muted } from "../dom.js";
import { plural } from "../format.js";
import { dialog, field, input, select } from "../forms.js";
import { live } from "../live.js";

/** @import { Child } from "../dom.js" */
/** @import { Move } from "../types.js" */

/** @param {Move[]} moves */
export function resetEffect(moves) {
  /** @param {number} sign */
  const moved = (sign) => moves.reduce((sum, m) => sum + Math.max(sign * (m.to - m.from), 0), 0);
  const effects = [moved(-1) && `receive ${plural(moved(-1), "message")} again`, moved(1) && `skip up to ${plural(moved(1), "message")}`];
  return `The group will ${effects.filter(Boolean).join(" and ") || "stay where it is"}.`;
}

/**
 * Opens the dialog that moves a native or a Kafka group, with a preview.
 * @param {object} options
 * @param {string} options.group
 * @param {string} options.route takes the POST
 * @param {boolean} [options.force]
 * @param {(moves: Move[]) => Child[]} options.show
 * @param {() => unknown} options.done
 */
export function resetDialog({ group, route, force, show, done }) {
  const kind = select({ earliest: "The oldest message", latest: "The end: skip everything", time: "A time" });
  const when = input({ type: "datetime-local", step: "1" });
  const timeField = field("Local time", when);
  /** @param {boolean} dry_run */
  const send = (dry_run) => /** @type {Promise<{moves: Move[]}>} */ (request("POST", route, {
    body: { to: kind.value === "time" ? new Date(when.value).toISOString() : kind.value, force, dry_run },
  }));
  /** @type {HTMLButtonElement | undefined} */
  let submit = undefined;
  const preview = live(new AbortController().signal, async () => {
    timeField.hidden = kind.value !== "time";
    if (submit) submit.disabled = true;
    if (kind.value === "time" && !when.value) return [muted("Choose a time to see what would change.")];
    const { moves } = await send(true);
    if (submit) submit.disabled = false;
    return show(moves);
  }, { once: true });
  kind.onchange = when.onchange = preview.refresh;
  submit = dialog({
    title: `Reset group ${group}`,
    body: [field("Continue from", kind), timeField, preview],
    confirm: "Reset group",
    destructive: true,
    async action() {
      await send(false);
      done();
      return `Reset group ${group}.`;
    },
  });
  submit.disabled = true;
}
