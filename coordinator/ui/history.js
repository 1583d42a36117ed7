// A job's history: what has happened?

import { call } from "./api.js";
import { badge, h, section, statusBadge, table } from "./dom.js";
import { bytes, count, duration, moment } from "./format.js";
import { reshapeHistory } from "./reshapes.js";

/** @typedef {import("./api.js").Schemas} Schemas */
/** @typedef {Extract<Schemas["Event"], { kind: "checkpoint" }>} Checkpoint */

/**
 * Folds each run of periodic checkpoints into one line, so that failures and takeovers stay in view.
 * @param {Schemas["Event"][]} events
 */
function runs(events) {
  const isRoutine = (/** @type {Schemas["Event"] | undefined} */ it) => it?.kind === "checkpoint" && !it.is_savepoint;
  /** @type {Schemas["Event"][][]} */
  const all = [];
  for (const event of events) {
    const last = all.at(-1);
    if (last && isRoutine(last[0]) && isRoutine(event)) last.push(event);
    else all.push([event]);
  }
  return all;
}

/**
 * @param {Schemas["Event"][]} run
 * @returns {import("./dom.js").Child[]}
 */
function describe(run) {
  const [event] = run;
  switch (event.kind) {
    case "status":
      return [statusBadge(event.status), event.cause && h("pre", {}, event.cause)];
    case "takeover": {
      const tasks = `${count(event.tasks_adopted)} tasks adopted, ${count(event.tasks_restarted)} restarted`;
      return [badge("warn", "New leader"), `${event.leader ?? "A removed coordinator"} took over: ${tasks}`];
    }
    case "failed_checkpoint":
      return [badge("bad", `Checkpoint ${event.id} failed`), event.reason];
    case "checkpoint": {
      const name = event.is_savepoint ? "Savepoint" : run.length > 1 ? `${run.length} checkpoints` : "Checkpoint";
      const which = run.length > 1 ? `The newest, ${event.id},` : `Number ${event.id}`;
      return [badge("quiet", name), `${which} took ${duration(event.duration_ms)} for ${bytes(event.size_bytes)}`];
    }
  }
}

/**
 * @param {string} title
 * @param {Checkpoint[]} checkpoints Oldest first.
 * @param {(it: Checkpoint) => number} value
 * @param {(value: number) => string} format
 */
function chart(title, checkpoints, value, format) {
  const most = Math.max(...checkpoints.map(value));
  const label = (/** @type {Checkpoint} */ it) => `${it.id}: ${format(value(it))}`;
  const bars = checkpoints.map((it) =>
    h("span", { title: label(it), style: `height:${(100 * value(it)) / Math.max(1, most)}%` }),
  );
  const picture = h("div.bars", { role: "img", "aria-label": checkpoints.map(label).join(", ") }, bars);
  return h("figure.panel", {}, h("figcaption", {}, h("b", {}, title), `at most ${format(most)}`), picture);
}

/**
 * @param {Schemas["Job"]} job
 * @returns {Promise<import("./dom.js").Child[]>}
 */
export async function historyTab(job) {
  /** @type {Schemas["History"]} */
  const { events } = await call(`tidemill/jobs/${job.id}/history`);
  const checkpoints = events.filter((event) => event.kind === "checkpoint").reverse();
  const charts = checkpoints.length > 1 && [
    chart("Duration of the last checkpoints", checkpoints, (it) => it.duration_ms, duration),
    chart("Size of the last checkpoints", checkpoints, (it) => it.size_bytes, bytes),
  ];
  const rows = runs(events).map((run) => [h("time", {}, moment(run[0].at_ms)), ...describe(run)]);
  return [
    h("div.charts", {}, charts),
    await reshapeHistory(job),
    section("Time line", table("Time line", ["Time (UTC)", "Event", "Details"], rows)),
  ];
}
