// The list of jobs: which one needs me?

import { call } from "./api.js";
import { choice, h, notice, pager, table } from "./dom.js";
import { count, duration, MISSING, sentence } from "./format.js";
import { evidenceText, healthBadge } from "./health.js";
import { submitButtons } from "./submit.js";

/** @typedef {import("./api.js").Schemas} Schemas */

const PAGE_SIZE = 50;

const GROUPS = {
  all: "All jobs",
  attention: "Needing attention",
  unconfirmed: "Unconfirmed",
  active: "Active",
  ended: "Ended",
};
const ORDERS = {
  attention: "Trouble first",
  name: "Name",
  newest: "Newest",
  rate: "Most records",
  restarts: "Most restarts",
};

/**
 * Links to the list with other parameters, by default to its first page.
 * @param {Record<string, string>} changes
 */
function link(changes) {
  const current = Object.fromEntries(new URLSearchParams(location.hash.split("?")[1]));
  return `#/jobs?${new URLSearchParams({ ...current, offset: "0", ...changes })}`;
}

/** @param {URLSearchParams} parameters */
function filters(parameters) {
  const search = (/** @type {string} */ text, /** @type {string} */ name, /** @type {string} */ placeholder) => {
    const oninput = (/** @type {Event} */ event) =>
      location.replace(link({ [name]: /** @type {HTMLInputElement} */ (event.target).value }));
    return h(
      "label",
      {},
      text,
      h("input", { type: "search", placeholder, value: parameters.get(name) ?? "", oninput }),
    );
  };
  return h(
    "div.choices",
    {},
    search("Search", "search", "Name, owner, status or id"),
    search("Labels", "label", "team=shop, tier"),
    choice("Show", Object.entries(GROUPS), parameters.get("show"), (show) => link({ show })),
    choice("Order", Object.entries(ORDERS), parameters.get("sort"), (sort) => link({ sort })),
  );
}

/**
 * Shows a job's labels.
 * @param {Pick<Schemas["JobRow"], "labels">} job
 * @param {(label: string) => string} target The list that a label opens.
 */
export function labelLinks({ labels }, target) {
  const texts = Object.entries(labels).map(([key, value]) => `${key}=${value}`);
  const items = texts.map((text) => h("li", {}, h("a.badge.quiet", { href: target(text) }, text)));
  return items.length > 0 && h("ul.labels", {}, items);
}

/** @param {Pick<Schemas["JobRow"], "takes_checkpoints" | "checkpoint_age_ms">} job */
export function checkpointAge({ takes_checkpoints, checkpoint_age_ms }) {
  if (checkpoint_age_ms != null) return checkpoint_age_ms < 1000 ? "just now" : `${duration(checkpoint_age_ms)} ago`;
  return takes_checkpoints ? MISSING : "off";
}

/**
 * @param {URLSearchParams} parameters
 * @param {Promise<Schemas["Cluster"]>} current
 * @returns {Promise<import("./main.js").Page>}
 */
export async function jobsPage(parameters, current) {
  /** @type {Schemas["PageOfJobRow"]} */
  const page = await call(`tidemill/jobs?limit=${PAGE_SIZE}&${parameters}`);
  const maySubmit = (await current).user?.role !== "viewer";
  const hasOwners = page.items.some((job) => job.owner);
  const rows = page.items.map((job) => {
    const [cause] = job.causes;
    const change = job.reshape?.ended_ms === null && `the ${job.reshape.kind} ${job.reshape.description} is under way`;
    const doubt = job.evidence.find((it) => !it.is_confirmed);
    const reason = job.failure ?? cause?.finding ?? (change || (doubt && evidenceText(doubt)));
    return [
      [
        h("a.name", { href: `#/jobs/${job.id}` }, job.name || job.id),
        labelLinks(job, (label) => link({ label })),
        reason && h("p.reason", {}, sentence(reason)),
      ],
      healthBadge(job),
      ...(hasOwners ? [job.owner ?? MISSING] : []),
      duration(job.status_age_ms),
      count(job.records_per_second),
      count(job.records_read),
      count(job.records_written),
      checkpointAge(job),
      count(job.restarts),
      count(job.subtasks),
    ];
  });
  const headings = [
    "Job",
    "Status",
    ...(hasOwners ? ["Owner"] : []),
    "#For",
    "#Records/s",
    "#Read",
    "#To sinks",
    "#Checkpoint",
    "#Restarts",
    "#Subtasks",
  ];
  const isFiltered = parameters.get("search") || parameters.get("label") || (parameters.get("show") ?? "all") !== "all";
  const none = isFiltered
    ? notice("quiet", "No job matches.")
    : notice("quiet", "No jobs yet.", h("p", {}, "Start one with ", h("code", {}, "tidemill run PROGRAM"), "."));
  const content = [
    h("div.title", {}, h("h1", {}, "Jobs"), h("div.actions", {}, maySubmit && submitButtons())),
    filters(parameters),
    page.total ? table("Jobs", headings, rows) : none,
    pager(page, PAGE_SIZE, (offset) => link({ offset: String(offset) })),
  ];
  return { title: "Jobs", content };
}
