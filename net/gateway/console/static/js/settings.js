// A dialog that edits settings. It sends only those that were changed, and asks before a change that can lose messages.

import { request } from "./api.js";
import { h, notice, render, stack } from "./dom.js";
import { exactBytes, exactDuration, parseBytes, parseDuration } from "./format.js";
import { dialog, field, input, select } from "./forms.js";

/**
 * A form control for one setting. read returns the value to send, where null restores the default, or throws.
 * @typedef {{control: HTMLInputElement | HTMLSelectElement, read: () => unknown}} Editor
 */

/**
 * @template T
 * @param {string} text
 * @param {string} placeholder what an empty field means
 * @param {(text: string) => T} parse
 * @returns {Editor}
 */
export function textEditor(text, placeholder, parse) {
  const control = input({ value: text, placeholder, autocapitalize: "none" });
  return { control, read: () => (control.value.trim() ? parse(control.value.trim()) : null) };
}

/**
 * @param {number | undefined} ms
 * @param {string} placeholder
 */
export const durationEditor = (ms, placeholder) => textEditor(ms ? exactDuration(ms) : "", placeholder, parseDuration);

/**
 * @param {number | undefined} n
 * @param {string} placeholder
 */
export const sizeEditor = (n, placeholder) => textEditor(n ? exactBytes(n) : "", placeholder, parseBytes);

/**
 * @param {number | undefined} n
 * @param {string} placeholder
 */
export const numberEditor = (n, placeholder) => textEditor(n ? String(n) : "", placeholder, (text) => {
  if (!/^\d{1,9}$/.test(text)) throw new Error("use a whole number.");
  return Number(text);
});

/**
 * @param {Record<string, string>} options labels by value
 * @param {string} value
 * @returns {Editor}
 */
export function choiceEditor(options, value) {
  const control = select(options, value);
  return { control, read: () => control.value };
}

/**
 * @param {boolean | undefined} on
 * @returns {Editor}
 */
export function switchEditor(on) {
  const control = select({ off: "Off", on: "On" }, on ? "on" : "off");
  return { control, read: () => control.value === "on" };
}

/**
 * @template {object} Patch
 * @param {object} options
 * @param {string} options.title
 * @param {string} options.route takes a PATCH
 * @param {({key: keyof Patch & string, label: string, editor: Editor, hint?: string} | false | undefined)[]} options.settings
 * @param {(patch: Patch) => (string | false | undefined)[]} options.losses says what a patch can delete or skip
 * @param {() => unknown} options.done
 */
export function editSettings({ title, route, settings, losses, done }) {
  const shown = settings.flatMap((s) => (s ? [{ ...s, initial: s.editor.control.value }] : []));
  const changed = () => shown.filter((s) => s.editor.control.value !== s.initial);
  /** @param {boolean} strict whether a value that cannot be read is an error, or left out */
  const patch = (strict) => /** @type {Patch} */ (Object.fromEntries(changed().flatMap(({ key, label, editor }) => {
    try {
      return [[key, editor.read()]];
    } catch (cause) {
      if (strict) throw new Error(`${label}: ${/** @type {Error} */ (cause).message}`, { cause });
      return [];
    }
  })));
  const warnings = stack();
  const accepted = input({ type: "checkbox" });
  const consent = h("div", { className: "stack losses", hidden: true }, warnings, h("label", {}, accepted, "I understand that this cannot be undone"));
  const fields = h("div", { className: "fields" }, ...shown.map((s) => field(s.label, s.editor.control, s.hint)));
  const submit = dialog({
    title,
    body: [fields, consent],
    confirm: "Save",
    async action() {
      await request("PATCH", route, { body: { settings: patch(true) } });
      done();
      return "Saved the settings.";
    },
  });
  const allow = () => (submit.disabled = !changed().length || (!consent.hidden && !accepted.checked));
  accepted.onchange = allow;
  fields.oninput = () => {
    const texts = losses(patch(false)).filter(Boolean);
    render(warnings, ...texts.map((text) => notice("warn", text)));
    consent.hidden = !texts.length;
    accepted.checked = false;
    submit.classList.toggle("danger", texts.length > 0);
    allow();
  };
  allow();
}

/**
 * Reports whether a patch sets a limit where there was none, or lowers it.
 * @param {number | null | undefined} next
 * @param {number | undefined} current
 * @returns {next is number}
 */
export const tightens = (next, current) => !!next && next < (current || Infinity);
