// The cluster page: is all well?

import { call } from "./api.js";
import { badge, h, notice, pager, section, table, tiles } from "./dom.js";
import { bytes, count, duration, sentence } from "./format.js";

/** @typedef {import("./api.js").Schemas} Schemas */

const TROUBLED_MAX = 5;
const SLOTS_DRAWN_MAX = 64;
const PAGE_SIZE = 50;

/** The effects of a zone's loss on a job, the worst first. */
const EFFECTS = ["fails", "waits", "starts-over", "shrinks"];

const ZONES = {
  title: "Zones",
  key: "zone",
  headings: ["Name", "#Coordinators", "#Task managers", "#Slots", "If it is lost", "Because"],
};
const WORKERS = {
  title: "Task managers",
  key: "machine",
  headings: ["Name", "Slots", "Address", "#Jobs", "#Memory per slot", "#Heartbeat"],
};

/** @param {Schemas["TaskManager"]} manager */
function slots({ slots, free_slots }) {
  const used = slots - free_slots;
  const drawn = Math.min(slots, SLOTS_DRAWN_MAX);
  const cells = Array.from({ length: drawn }, (_, index) => h(`span.${(index * slots) / drawn < used ? "used" : ""}`));
  return h("span.slots", {}, h("span.cells", { "aria-hidden": "true" }, cells), `${used} of ${slots} used`);
}

/** @param {Schemas["Coordinator"]} it */
function role(it) {
  if (it.is_missing) return badge("bad", "No answer");
  return it.role === "leader" ? badge("good", "Leader") : badge("quiet", it.role === "voter" ? "Standby" : "Learner");
}

/** @param {Schemas["Zone"]} zone */
function risk({ loses_quorum, jobs }) {
  if (loses_quorum) return badge("bad", "Cluster stops");
  const worst = jobs[0]?.effect;
  if (worst === "fails" || worst === "waits") return badge("bad", "Jobs stop");
  if (worst === "starts-over" || worst === "shrinks") return badge("warn", "Jobs suffer");
  return badge("good", "Jobs go on");
}

/**
 * Ranks a zone; the lowest rank has the worst loss.
 * @param {Schemas["Zone"]} zone
 */
function riskRank({ loses_quorum, jobs }) {
  const rank = EFFECTS.indexOf(jobs[0]?.effect);
  return loses_quorum ? -1 : rank < 0 ? EFFECTS.length : rank;
}

/** @param {Schemas["TaskManager"]} it */
function workerRow(it) {
  return [
    [h("b", {}, it.name), " ", it.is_draining && badge("warn", "Draining")],
    slots(it),
    it.data_address,
    it.jobs,
    bytes(it.slot_memory_bytes),
    `${duration(it.heartbeat_age_ms)} ago`,
  ];
}

/**
 * Shows a list as a table. A long list gets pages and a search by name, and begins with its lowest ranks.
 * @template {{ name: string }} T
 * @param {{ title: string, key: string, headings: string[] }} list `key` names its parameters in the address.
 * @param {T[]} all
 * @param {(item: T) => import("./dom.js").Child[]} row
 * @param {(item: T) => number} rank
 */
function pagedSection({ title, key, headings }, all, row, rank) {
  if (all.length <= PAGE_SIZE) return all.length > 0 && section(title, table(title, headings, all.map(row)));
  const current = () => Object.fromEntries(new URLSearchParams(location.hash.split("?")[1]));
  const link = (/** @type {Record<string, string>} */ changes) =>
    `#/?${new URLSearchParams({ ...current(), ...changes })}`;
  const oninput = (/** @type {Event} */ event) =>
    location.replace(link({ [key]: /** @type {HTMLInputElement} */ (event.target).value, [`${key}-offset`]: "0" }));
  const value = current()[key] ?? "";
  const offset = Math.max(0, Number(current()[`${key}-offset`]) || 0);
  const found = all.filter((it) => it.name.toLowerCase().includes(value.trim().toLowerCase()));
  const items = found.sort((one, other) => rank(one) - rank(other)).slice(offset, offset + PAGE_SIZE);
  const search = h("input", { type: "search", placeholder: "Name", value, oninput });
  const pages = pager({ total: found.length, offset, items }, PAGE_SIZE, (at) => link({ [`${key}-offset`]: `${at}` }));
  pages?.setAttribute("aria-label", `Pages of ${title.toLowerCase()}`);
  return section(
    title,
    h("div.choices", {}, h("label", {}, `Search ${title.toLowerCase()}`, search)),
    table(title, headings, items.map(row)),
    pages,
  );
}

/** @param {Schemas["Zone"]} zone */
function zoneRow(zone) {
  return [
    h("b", {}, zone.name),
    zone.coordinators.length,
    zone.task_managers.length,
    zone.slots,
    risk(zone),
    zone.consequences.map((text) => h("div.prose", {}, sentence(text))),
  ];
}

/**
 * @param {string} text
 * @param {Schemas["Alarm"] | undefined} details
 */
function alarm(text, details) {
  const hasCode = details !== undefined && details.code !== "unknown";
  return notice("bad", sentence(text), hasCode && h("p", {}, "Code: ", h("code", {}, details.code)));
}

/** Describes a cluster without an alarm or a cause. */
async function calm() {
  /** @type {Schemas["PageOfJobRow"]} */
  const { total } = await call("tidemill/jobs?show=unconfirmed&limit=0");
  if (total === 0)
    return notice("good", "All is well.", h("p", {}, "No coordinator has an alarm, and every active job works."));
  const jobs = h("a", { href: "#/jobs?show=unconfirmed" }, total === 1 ? "1 job" : `${total} jobs`);
  return notice(
    "quiet",
    "No alarm is raised.",
    h("p", {}, "For ", jobs, ", input, checkpoints or output are not confirmed."),
  );
}

/**
 * @param {Promise<Schemas["Cluster"]>} current
 * @returns {Promise<import("./main.js").Page>}
 */
export async function clusterPage(current) {
  /** @type {Promise<Schemas["PageOfJobRow"]>} */
  const listed = call(`tidemill/jobs?limit=${TROUBLED_MAX + 1}`);
  const [cluster, jobs] = await Promise.all([current, listed]);
  const troubled = jobs.items.filter((job) => job.needs_attention);
  const notices = [
    ...cluster.alarms.map((text, index) => alarm(text, cluster.alarm_details?.[index])),
    ...troubled.slice(0, TROUBLED_MAX).map((job) => {
      const reason = h(
        "p",
        {},
        sentence(job.failure ?? job.causes[0].finding),
        " ",
        h("a", { href: `#/jobs/${job.id}` }, "Open the job"),
      );
      return notice(job.failure ? "bad" : "warn", job.name, reason);
    }),
    troubled.length > TROUBLED_MAX && h("p", {}, h("a", { href: "#/jobs" }, "More jobs need attention")),
  ].filter(Boolean);
  const managers = cluster.task_managers;
  const sum = (/** @type {"slots" | "free_slots"} */ name) => managers.reduce((sum, it) => sum + it[name], 0);
  const present = cluster.coordinators.filter((it) => !it.is_missing).length;
  const coordinators = cluster.coordinators.map((it) => [
    h("b", {}, it.name),
    role(it),
    it.client_address,
    count(it.lag),
  ]);
  const content = [
    h("div.title", {}, h("h1", {}, "Cluster"), h("code.id", {}, cluster.id)),
    notices.length ? notices : await calm(),
    tiles([
      ["Coordinators", `${present} of ${cluster.coordinators.length}`],
      ["Task managers", managers.length],
      ["Free slots", `${sum("free_slots")} of ${sum("slots")}`],
      ["Coordinator failures tolerated", cluster.tolerated_failures],
      ["Active jobs", h("a", { href: "#/jobs" }, cluster.active_jobs)],
    ]),
    pagedSection(ZONES, cluster.zones, zoneRow, riskRank),
    section("Coordinators", table("Coordinators", ["Name", "Role", "Address", "#Log entries behind"], coordinators)),
    pagedSection(WORKERS, managers, workerRow, (it) => (it.is_draining ? 0 : 1)),
  ];
  return { title: "Cluster", content };
}
