// Takes the README's picture. With a folder, takes every page with one job, fifty jobs and 1,600 subtasks as well.
//
// usage: pictures.js PICTURE [FOLDER]

import assert from "node:assert/strict";
import { openTab, startBrowser } from "./browser.js";
import { Cluster, eventually, variable } from "./cluster.js";

const [picture, folder] = process.argv.slice(2);
const cluster = await Cluster.start(["--slots", "54", `-Drest.flink-ui.dir=${variable("FLINK_DIR")}/web`]);
const browser = await startBrowser();
const { page } = await openTab(browser);
const site = `http://${(await cluster.roles()).follower}`;

/** @param {string} path */
async function show(path) {
  await page.goto("about:blank");
  await page.goto(site + path, { waitUntil: "networkidle" });
}

/**
 * @param {string} scene
 * @param {string} job
 */
async function takeAll(scene, job) {
  const tabs = ["", "history", "subtasks", "logs"].map((tab) => [tab || "graph", `/ui/#/jobs/${job}/${tab}`]);
  const flink = [
    ["flink-cluster", "/flink/#/overview"],
    ["flink-graph", `/flink/#/job/running/${job}/overview`],
  ];
  for (const [name, path] of [["cluster", "/ui/"], ["jobs", "/ui/#/jobs"], ...tabs, ...flink]) {
    for (const width of [1280, 375]) {
      await page.setViewportSize({ width, height: 800 });
      await show(path);
      for (const colorScheme of /** @type {const} */ (["light", "dark"])) {
        await page.emulateMedia({ colorScheme });
        await page.screenshot({ path: `${folder}/${scene}-${name}-${width}-${colorScheme}.png`, fullPage: true });
      }
    }
  }
}

try {
  const slow = await cluster.run(["on-call", "slow", "Order totals"]);
  await eventually(async () => {
    const { vertices, checkpoint_age_ms, causes } = await cluster.job(slow);
    assert.ok(Number(vertices[0].figures?.back_pressured_ms_per_second.most) > 800 && checkpoint_age_ms != null);
    assert.ok(causes.length > 0);
  });
  await page.setViewportSize({ width: 1120, height: 760 });
  await show(`/ui/#/jobs/${slow}`);
  await page.screenshot({ path: picture });
  if (folder) {
    await takeAll("one", slow);
    const others = [
      await cluster.run(["on-call", "skewed", "Click scores"]),
      await cluster.run(["on-call", "stuck", "Refunds"]),
    ];
    while (others.length < 49)
      others.push(await cluster.run(["on-call", "healthy", `Shop ${others.length}`], ["-p", "1"]));
    await takeAll("fifty", others[0]);
    for (const job of others) await cluster.tidemill("cancel", job);
    const wide = await cluster.run(
      ["on-call", "wide", "Wide"],
      ["-p", "100", "-Dexecution.checkpointing.interval=10s"],
    );
    await eventually(async () => assert.notEqual((await cluster.job(wide)).checkpoint_age_ms, null));
    await takeAll("wide", wide);
  }
} finally {
  await browser.close();
  await cluster.stop();
}
