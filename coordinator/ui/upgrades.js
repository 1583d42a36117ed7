// The dialogs that upgrade a program or a SQL script, and that return to the previous one.

import { ask, field, lines, upload } from "./actions.js";
import { call, PLANNING_MS } from "./api.js";
import { h } from "./dom.js";
import { sentence } from "./format.js";

/** @typedef {import("./api.js").Schemas} Schemas */

/**
 * The script that this tab has sent last. The leader judges an edit after the dialog has closed, and may abandon it.
 * @type {{ job: string, number: number, script: string, options: string } | undefined}
 */
let draft;

/**
 * @param {Schemas["Job"]} job
 * @param {Schemas["UpgradeRequest"]} body
 * @returns {Promise<Schemas["BegunUpgrade"]>}
 */
function upgrade(job, body) {
  return call(`tidemill/jobs/${job.id}/upgrade`, "POST", body, body.script ? PLANNING_MS : undefined);
}

/**
 * Returns the warnings, or null to close the dialog.
 * @param {Schemas["BegunUpgrade"]} begun
 */
function outcome({ warnings }) {
  return warnings.length ? ["The upgrade has begun.", ...warnings.map(sentence)].join("\n") : null;
}

/**
 * @param {string} name
 * @param {string} text
 */
function checkbox(name, text) {
  return h("label", {}, h("input", { type: "checkbox", name }), ` ${text}`);
}

function discardChoice() {
  return checkbox("discard", "Discard the state of removed operators");
}

/**
 * @param {string} label
 * @param {string} name
 * @param {string} text
 * @param {import("./dom.js").Attributes} attributes
 */
function textField(label, name, text, attributes) {
  const [caption, area] = field(label, "textarea", name, { spellcheck: "false", ...attributes });
  area.textContent = text;
  return [caption, area];
}

/**
 * Refuses options that would not do what the form suggests.
 * @param {string} script
 * @param {string[]} options
 */
function checkOptions(script, options) {
  const set = Array.from(script.matchAll(/^\s*SET\s+'([^']+)'/gim), ([, key]) => key);
  const twice = options.map((option) => option.split("=")[0].trim()).find((key) => set.includes(key));
  if (twice) throw new Error(`cannot use the option ${twice}: the script's SET would win; remove either`);
}

/** @param {Schemas["Job"]} job */
function askToUpgradeScript(job) {
  const { reshape } = job;
  const hasFailed = draft?.job === job.id && draft.number === reshape?.number && reshape.phase !== "COMPLETED";
  const retry = hasFailed ? draft : undefined;
  // The job's definition comes from its plan, and lacks details such as NOT NULL. Sending it back would drop them.
  const origin = "Paste your edited script. An empty field retains the job's script.";
  const fields = [
    h(
      "p",
      {},
      "A task manager first tries the change on the job's state. The job retains its options, except table.* settings, which come only from this form.",
    ),
    ...textField("Script", "script", retry?.script ?? "", { rows: 12, "aria-describedby": "origin" }),
    h("p.reason", { id: "origin" }, retry ? "This is your last edit, which the job does not run." : origin),
    ...textField("Options, one key=value per line", "options", retry?.options ?? "", {
      placeholder: "table.exec.state.ttl=1h",
    }),
    ...field("Program, instead of an edit", "input", "program", { type: "file" }),
    checkbox("partial", "Accept partial results, which lack the rows from before the edit"),
    discardChoice(),
  ];
  ask(`Upgrade ${job.name}`, fields, h("button.button.primary", {}, "Upgrade"), async (form) => {
    const [text, options] = [String(form.get("script")), lines(form, "options")];
    const script = text.trim() ? text : undefined;
    const needsPlan = form.has("partial") || options?.some((option) => /^\s*(table|tidemill)\./.test(option));
    if (needsPlan && !script)
      throw new Error("cannot plan the job with these settings: the script is missing; paste it");
    if (script) checkOptions(script, options ?? []);
    const begun = await upgrade(job, {
      program: await upload(form),
      script,
      options,
      accept_partial: form.has("partial") || undefined,
      allow_non_restored_state: form.has("discard"),
    });
    draft = script ? { job: job.id, number: begun.number, script, options: String(form.get("options")) } : undefined;
    return outcome(begun);
  });
}

/** @param {Schemas["Job"]} job */
function askToUpgradeProgram(job) {
  const fields = [
    h("p", {}, "Empty fields retain the job's values. A task manager first tries the change on the job's state."),
    ...field("Program", "input", "program", { type: "file" }),
    ...field("Arguments, one per line", "textarea", "arguments", { spellcheck: "false" }),
    ...field("Options, one key=value per line", "textarea", "options", { spellcheck: "false" }),
    discardChoice(),
  ];
  ask(`Upgrade ${job.name}`, fields, h("button.button.primary", {}, "Upgrade"), async (form) => {
    const begun = await upgrade(job, {
      program: await upload(form),
      arguments: lines(form, "arguments"),
      options: lines(form, "options"),
      allow_non_restored_state: form.has("discard"),
    });
    return outcome(begun);
  });
}

/** @param {Schemas["Job"]} job */
export function askToUpgrade(job) {
  if (job.is_sql) askToUpgradeScript(job);
  else askToUpgradeProgram(job);
}

/** @param {Schemas["Job"]} job */
export function askToGoBack(job) {
  const text = "The program, arguments and options from before the last upgrade continue from the present state.";
  const button = h("button.button.primary", {}, "Go back");
  ask(`Return ${job.name} to its previous program?`, [h("p", {}, text), discardChoice()], button, async (form) =>
    outcome(await upgrade(job, { back: true, allow_non_restored_state: form.has("discard") })),
  );
}
