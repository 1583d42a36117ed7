// The frame of all dialogs, and the dialogs that cancel a job and take a savepoint.

import { ApiError, call, messageOf } from "./api.js";
import { h } from "./dom.js";
import { sentence } from "./format.js";

/** @typedef {import("./api.js").Schemas["Job"]} Job */
/** @typedef {{ status: { id: string }, operation: { location?: string, "failure-cause"?: { "stack-trace": string } } }} Poll */

const POLL_MS = 300;

/**
 * Shows a form. `act` returns the text to show afterwards, or null to close the dialog.
 * @param {string} title
 * @param {HTMLElement[]} fields
 * @param {HTMLElement} button
 * @param {(form: FormData) => Promise<string | null>} act
 */
export function ask(title, fields, button, act) {
  const outcome = h("p.outcome", { role: "status" });
  const close = h("button.button", { type: "button", onclick: () => dialog.close() }, "Close");
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    button.toggleAttribute("disabled", true);
    outcome.classList.remove("error");
    outcome.textContent = "Working…";
    try {
      outcome.textContent = await act(new FormData(/** @type {HTMLFormElement} */ (event.target)));
      if (!outcome.textContent) dialog.close();
    } catch (error) {
      outcome.classList.add("error");
      outcome.textContent = sentence(messageOf(error));
      button.removeAttribute("disabled");
    }
  };
  const form = h("form", { onsubmit }, h("h2", {}, title), fields, outcome, h("div.actions", {}, close, button));
  const dialog = /** @type {HTMLDialogElement} */ (
    h("dialog", { "aria-label": title, onclose: () => dialog.remove() }, form)
  );
  document.body.append(dialog);
  dialog.showModal();
}

/** @param {Job} job */
export function askToCancel(job) {
  const warning = h(
    "p",
    {},
    "Its output since the last checkpoint is discarded. To resume it later, take a savepoint first.",
  );
  ask(`Cancel ${job.name}?`, [warning], h("button.button.danger", {}, "Cancel the job"), async () => {
    await call(`jobs/${job.id}`, "PATCH");
    return null;
  });
}

/**
 * Polls through changes of the leader, and returns the savepoint's folder.
 * @param {string} path
 */
async function outcomeOf(path) {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    const poll = await /** @type {Promise<Poll>} */ (call(path)).catch((error) => {
      if (error instanceof ApiError && [0, 502, 503].includes(error.status)) return null;
      throw error;
    });
    if (poll?.status.id !== "COMPLETED") continue;
    const failure = poll.operation["failure-cause"];
    if (failure) throw new Error(failure["stack-trace"].replace(/^[\w.]+: /, ""));
    return poll.operation.location;
  }
}

/**
 * @param {Job} job
 * @param {string} folder The default.
 */
export function askToSave(job, folder) {
  const fields = [
    h("label", { for: "folder" }, "Folder or URL that every coordinator reaches"),
    h("input", { id: "folder", name: "folder", value: folder, placeholder: "s3://bucket/savepoints", required: true }),
  ];
  ask(`Savepoint of ${job.name}`, fields, h("button.button.primary", {}, "Take it"), async (form) => {
    /** @type {{ "request-id": string }} */
    const begun = await call(`jobs/${job.id}/savepoints`, "POST", { "target-directory": form.get("folder") });
    return `Saved in ${await outcomeOf(`jobs/${job.id}/savepoints/${begun["request-id"]}`)}`;
  });
}
