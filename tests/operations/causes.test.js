// The command line names the cause of each sick job.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { after, before, test } from "node:test";
import { Cluster, eventually, output, TIDEMILL } from "./cluster.js";

const CAUSES = {
  slow: /"Look up price" in "[^"]+" is busy \d+ % of the time, at [\d.]+ records\/s; make it faster/,
  hanging:
    /"Enrich" in "[^"]+" has processed nothing for \d+[a-z]+( \d+[a-z]+)? in subtask \d on taskmanager-\d, because one call/,
  "slow-calls": /"Ask" in "[^"]+" waits for another system/,
  skewed: /"Score" in "[^"]+" is busy \d+ % of the time in subtask \d.*; key 7 has about \d+ % of them/,
  stuck: /event time has stood still for \d+ s, because subtask \d of "Refunds[^"]*" sends no records/,
  "silent-split": /because split .* has no records; .* give its watermark strategy with_idleness/,
};

/** @type {Cluster} */
let cluster;
/** @type {string} */
let healthy;

before(async () => {
  // The paused task manager must stay a member for as long as a busy machine needs to name it.
  cluster = await Cluster.start(["--tls", "--slots", "8", "-Dheartbeat.timeout=3min"]);
  for (const name of Object.keys(CAUSES)) await cluster.run(["on-call", name, name]);
  healthy = await cluster.runMeasured();
});
after(() => cluster.stop());

for (const [name, cause] of Object.entries(CAUSES)) {
  test(`status explains ${name}`, () =>
    eventually(async () => assert.match(await cluster.tidemill("status", name), cause)));
}

test("a healthy job has figures and no cause", () =>
  eventually(async () => {
    const status = JSON.parse(await cluster.tidemill("status", "healthy", "--json"));
    const { causes, vertices, executors, verdict, definition } = status;
    assert.deepEqual(causes, []);
    assert.equal(verdict, "healthy");
    assert.deepEqual(definition.arguments, ["on-call", "healthy", "healthy"]);
    const [source, sums] = vertices.map((/** @type {{ figures: object }} */ it) => it.figures);
    assert.ok(Math.abs(source.records_in_per_second - 200) < 20, source.records_in_per_second);
    assert.ok(sums.watermark > 0 && sums.total.bytes_in > 0 && executors[0].memory_bytes > 0);
    assert.match(
      await cluster.tidemill("status", "healthy"),
      /digit +\d+ values, mean 4\.\d+.*\nlevel +3 .*\norders seen +\d+/,
    );
  }));

test("top lists sick jobs with their causes", () =>
  eventually(async () => {
    const screen = await cluster.tidemill("top");
    for (const cause of Object.values(CAUSES)) assert.match(screen, cause);
    assert.match(screen, /RUNNING +\d+ +\d+ % .* healthy\n/);
  }));

test("a source before slow calls takes checkpoints between small steps", async () => {
  const { id } = JSON.parse(await cluster.tidemill("status", "slow-calls", "--json"));
  const durations = await eventually(async () => {
    /** @type {import("./cluster.js").Schemas["History"]} */
    const { events } = await cluster.json(`/v1/tidemill/jobs/${id}/history`);
    const durations = events.flatMap((it) => (it.kind === "checkpoint" ? it.duration_ms : []));
    assert.ok(durations.length > 1);
    return durations;
  });
  // A whole read of 1,024 numbers takes 51 s.
  assert.ok(Math.max(...durations) < 30_000, String(durations));
});

test("the split with an unread backlog is named", () =>
  eventually(async () =>
    assert.match(await cluster.tidemill("status", "silent-split"), /nothing from \(1, 4\) for .* 21 records wait/),
  ));

test("a call to the HTTP port fails with a hint at the client port", async () => {
  const { leader } = await cluster.roles();
  await assert.rejects(cluster.tidemill("list", "--coordinators", leader), /name the client port/);
});

test("viewers see no keys", async () => {
  const variables = { ...cluster.variables, TIDEMILL_TOKEN: await cluster.addUser("vera", "viewer") };
  const shown = await eventually(async () => {
    const shown = await output(TIDEMILL, ["status", "skewed", "--json"], variables);
    assert.match(shown, /"kind": "skewed"/);
    return shown;
  });
  assert.doesNotMatch(shown, /on-call|key 7|"key": "(?!<hidden)/);
});

test("a paused task manager is named", async () => {
  const [{ task_manager }] = (await cluster.job(healthy)).executors;
  const pid = Number(cluster.pids.get(task_manager));
  process.kill(pid, "SIGSTOP");
  try {
    await eventually(async () =>
      assert.match(await cluster.tidemill("top", "healthy"), RegExp(`^healthy: .*${task_manager}`, "m")),
    );
  } finally {
    process.kill(pid, "SIGCONT");
  }
});

test("logs follow a job through a takeover until it ends", async () => {
  const id = await cluster.run(["on-call", "healthy", "followed"], ["-p", "1"]);
  const follow = spawn(TIDEMILL, ["logs", id, "--follow"], { env: { ...process.env, ...cluster.variables } });
  const ended = once(follow, "close");
  let text = "";
  follow.stdout.on("data", (piece) => {
    text += piece;
  });
  const orders = () => [...text.matchAll(/^order (\d+)$/gm)].map(([, number]) => Number(number));
  const grows = (least = orders().length + 3) => eventually(async () => assert.ok(orders().length >= least, text));
  try {
    await grows();
    cluster.kill((await cluster.roles()).leader);
    await grows();
    await cluster.tidemill("cancel", id);
    assert.deepEqual(await ended, [0, null]);
  } finally {
    follow.kill();
  }
  assert.deepEqual(text.match(/^order .*/gm), (await cluster.tidemill("logs", id)).match(/^order .*/gm));
});
