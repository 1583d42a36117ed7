// A job's page: its causes, and the tabs below them.

import { askToCancel, askToSave } from "./actions.js";
import { call } from "./api.js";
import { h, notice, section, statusBadge, table, tiles } from "./dom.js";
import { bytes, count, duration, MISSING, meter, moment, percent, sentence } from "./format.js";
import { graph } from "./graph.js";
import { historyTab } from "./history.js";
import { checkpointAge } from "./jobs.js";
import { logsTab } from "./logs.js";
import { autoscalerNotice, reshapeButtons, reshapeNotice } from "./reshapes.js";
import { subtasksTab } from "./subtasks.js";

/** @typedef {import("./api.js").Schemas} Schemas */
/** @typedef {import("./dom.js").Child} Child */

const TABS = { "": "Graph", history: "History", subtasks: "Subtasks", logs: "Logs" };

/** The executors measure for this long before a cause can be found. */
const WARM_UP_MS = 6000;

/** @param {Schemas["Job"]} job */
function hasEnded(job) {
  return ["FINISHED", "CANCELED", "FAILED"].includes(job.status);
}

/** @param {Schemas["Job"]} job */
function verdict(job) {
  if (job.failure) return [notice("bad", "The job has failed.", h("pre", {}, job.failure))];
  if (job.causes.length) {
    return job.causes.map((it) => notice("warn", sentence(it.finding), it.remedy && h("p", {}, sentence(it.remedy))));
  }
  if (job.status !== "RUNNING") return [];
  if (job.status_age_ms < WARM_UP_MS) return [notice("quiet", "The job has just started; its figures follow.")];
  if (job.executors.length) return [notice("good", "Nothing holds this job up.")];
  return [notice("quiet", "No figures have arrived.", h("p", {}, "Programs built with an earlier release send none."))];
}

/** @param {Schemas["MetricValue"]} value */
function metric(value) {
  if ("counter" in value) return value.counter.toLocaleString("en");
  if ("gauge" in value) return String(value.gauge ?? MISSING);
  const { bounds, counts, sum } = value.histogram;
  const total = counts.reduce((total, count) => total + count, 0);
  const buckets = counts.map(
    (own, index) => `${index < bounds.length ? `≤ ${bounds[index]}` : "above"}: ${count(own)}`,
  );
  return [
    `${count(total)} values, mean ${sum == null || total === 0 ? MISSING : Number((sum / total).toPrecision(4))}`,
    h("p.reason", {}, buckets.join(" · ")),
  ];
}

/** @param {Schemas["VertexFigures"] | null | undefined} figures */
function backlog(figures) {
  if (figures?.backlog_records != null) return `${count(figures.backlog_records)} records`;
  return figures?.backlog_splits != null ? `${count(figures.backlog_splits)} splits` : bytes(figures?.unwritten_bytes);
}

/** @param {Schemas["Job"]} job */
function zones({ zones }) {
  if (!zones) return MISSING;
  return zones.running.join(", ") + (zones.is_protected ? ` → ${zones.copies.join(", ")}` : "");
}

/**
 * @param {Schemas["Job"]} job
 * @returns {Child[]}
 */
function graphTab(job) {
  const name = (/** @type {Schemas["Vertex"]} */ vertex) => vertex.operators.join(" → ");
  const vertices = job.vertices.map((vertex) => {
    const it = vertex.figures;
    return [
      h("a.name", { href: `#/jobs/${job.id}/subtasks?vertex=${vertex.id}` }, name(vertex)),
      meter("busy", it?.busy_ms_per_second.most),
      meter("pressure", it?.back_pressured_ms_per_second.most),
      count(it?.records_in_per_second),
      count(it?.records_out_per_second),
      backlog(it),
      count(it?.total.late_records),
      bytes(vertex.state_bytes),
      moment(it?.watermark),
    ];
  });
  const states = job.vertices.flatMap(({ operators, figures: it }) =>
    it?.state
      ? [[operators[0], bytes(it.state.memory_bytes), bytes(it.state.disk_bytes), count(it.state_misses_per_second)]]
      : [],
  );
  const metrics = [
    ...job.vertices.flatMap((vertex) =>
      (vertex.figures?.metrics ?? []).map((it) => [h("b", {}, it.name), name(vertex), metric(it.value)]),
    ),
    ...Object.entries(job.counters).map(([name, value]) => [h("b", {}, name), "All", value.toLocaleString("en")]),
  ];
  const executors = job.executors.map((it) => [
    h("b", {}, it.task_manager),
    it.attempt,
    percent(it.cpu_ms_per_second),
    bytes(it.memory_bytes),
    count(it.threads),
  ]);
  const headings = [
    "Vertex",
    "Busy",
    "Back-pressured",
    "#In/s",
    "#Out/s",
    "#Backlog",
    "#Late",
    "#State",
    "#Watermark (UTC)",
  ];
  return [
    graph(job),
    section("Vertices", table("Vertices", headings, vertices)),
    states.length > 0 &&
      section("Keyed state", table("Keyed state", ["Operator", "#In memory", "#On disk", "#Misses/s"], states)),
    metrics.length > 0 && section("The job's own metrics", table("Metrics", ["Name", "Vertex", "#Value"], metrics)),
    executors.length > 0 &&
      section("Executors", table("Executors", ["Task manager", "#Attempt", "#CPU", "#Memory", "#Threads"], executors)),
  ];
}

/**
 * @param {string} id
 * @param {string} tab
 * @param {URLSearchParams} parameters
 * @param {Promise<Schemas["Cluster"]>} current
 * @returns {Promise<import("./main.js").Page>}
 */
export async function jobPage(id, tab, parameters, current) {
  /** @type {Schemas["Job"]} */
  const job = await call(`tidemill/jobs/${encodeURIComponent(id)}`);
  const views = { history: historyTab, subtasks: subtasksTab, logs: logsTab };
  const view = Object.entries(views).find(([name]) => name === tab)?.[1] ?? graphTab;
  const [body, cluster] = await Promise.all([view(job, parameters), current]);
  const canSave = job.takes_checkpoints && job.status === "RUNNING";
  const actions = job.may_control &&
    !hasEnded(job) && [
      ...reshapeButtons(job),
      canSave && h("button.button", { onclick: () => askToSave(job, cluster.savepoint_dir ?? "") }, "Take a savepoint"),
      h("button.button.danger", { onclick: () => askToCancel(job) }, "Cancel the job"),
    ];
  const tabs = Object.entries(TABS).map(([name, text]) =>
    h("a", { href: `#/jobs/${job.id}/${name}`, "aria-current": name === tab && "page" }, text),
  );
  const content = [
    h(
      "div.title",
      {},
      h("h1", {}, job.name),
      statusBadge(job.status),
      h("code.id", {}, job.id),
      h("div.actions", {}, actions),
    ),
    verdict(job),
    job.reshape && !hasEnded(job) && reshapeNotice(job.reshape),
    job.autoscaler && !hasEnded(job) && autoscalerNotice(job.autoscaler),
    job.zones?.notes.map((note) => notice("warn", sentence(note))),
    tiles([
      [hasEnded(job) ? "Ended" : "In this status for", `${duration(job.status_age_ms)}${hasEnded(job) ? " ago" : ""}`],
      ["Records read per second", count(job.records_per_second)],
      ["Newest checkpoint", checkpointAge(job)],
      ["Restarts", count(job.restarts)],
      ["Priority", job.priority],
      [job.zones?.is_protected ? "Zones, with copies" : "Zones", zones(job)],
    ]),
    h("nav.tabs", { "aria-label": "Views of the job" }, tabs),
    h("div", { id: `tab-${tab}` }, ...body),
  ];
  return { title: job.name, content };
}
