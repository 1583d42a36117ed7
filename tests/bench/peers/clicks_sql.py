"""Runs queries over clicks beside DuckDB, and W2 and W3 in SQL beside the typed jobs, at parallelism 1.

usage: clicks_sql.py RELEASE FOLDER [--scale N] [--repetitions N] [NAME...]    (`make bench NAME=sql`)
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

CLICKS = 4_000_000
CLICKS_PER_USER = 40
EVENTS = 10_000_000
COLUMNS = "id BIGINT, visitor STRING, page STRING, country STRING, kind STRING, cents BIGINT, ts TIMESTAMP(3)"
# Prints the CPU time of a statement on one thread, and its rows.
DUCKDB = """
import duckdb, json, sys, time
database = duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False})
database.execute("set enable_progress_bar = false")
before = time.process_time()
rows = database.execute(sys.argv[1]).fetchall()
print(json.dumps([time.process_time() - before, rows]))
"""
# One click each millisecond. A tenth of the visitors has nearly half of the clicks.
GENERATE = """
COPY (SELECT id, 'user-' || number AS visitor, '/shop/garden/item-' || hash(id || 'p') % 1000 AS page,
    ['Netherlands', 'Peru', 'Japan', 'South Africa', 'Canada', 'India', 'Poland'][1 + number % 7] AS country,
    CASE hash(id || 'k') % 10 WHEN 0 THEN 'buy' WHEN 1 THEN 'robot' ELSE 'view' END AS kind,
    hash(id || 'c') % 10000 AS cents, strftime(epoch_ms(1772409600000 + id), '%Y-%m-%d %H:%M:%S.%g') AS ts
  FROM (SELECT range AS id, floor(pow(hash(range) / 2 ** 64, 3) * {users})::BIGINT AS number FROM range({clicks}))
) TO '{path}' (FORMAT {form})
"""
# Each query ends in a few rows, which depend on all its results.
SUMS = """SELECT COUNT(*), SUM(total), SUM(total * CHAR_LENGTH(visitor)) FROM (
  SELECT visitor, SUM(cents) AS total FROM clicks WHERE kind <> 'robot' GROUP BY visitor, {minute}) AS sums"""
DISTINCT = "SELECT country, COUNT(DISTINCT visitor) FROM clicks GROUP BY country"
JOIN = """SELECT a.country, COUNT(*), SUM(b.cents) FROM clicks a JOIN clicks b ON a.visitor = b.visitor AND a.page = b.page
  WHERE a.kind = 'view' AND b.kind = 'buy' GROUP BY a.country"""
QUERIES = {"sums-json": (SUMS, "json"), "sums-csv": (SUMS, "csv"), "distinct": (DISTINCT, "csv"), "self-join": (JOIN, "csv")}
EVENT_TABLES = """
CREATE TABLE events (n BIGINT, k BIGINT) WITH (
  'connector' = 'datagen', 'rows-per-second' = '1000000000', 'fields.k.min' = '1', 'fields.k.max' = '1000000',
  'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '{events}');
CREATE TABLE timed (ts AS TO_TIMESTAMP_LTZ(n / 200, 3), WATERMARK FOR ts AS ts) LIKE events;
CREATE TABLE nowhere (k BIGINT, a BIGINT, b BIGINT) WITH ('connector' = 'blackhole');
"""
WORKLOADS = {
    "w2": "SELECT k, COUNT(*) AS a, SUM(n) AS b FROM events GROUP BY k",
    "w3": """SELECT k, COUNT(*) AS a, SUM(n) AS b
             FROM TABLE(TUMBLE(TABLE timed, DESCRIPTOR(ts), INTERVAL '10' SECOND)) GROUP BY k, window_start, window_end""",
}
# The join keeps all events under one key. One partner comes first, and one in the middle.
HOT_KEY = """SET 'state.backend.type' = 'rocksdb';
  INSERT INTO nowhere SELECT k, n, label FROM (SELECT SIGN(k) AS k, n FROM events) AS hot
  JOIN (SELECT SIGN(k) AS id, n AS label FROM events WHERE MOD(n, 5000000) = 1) AS rare ON k = id"""


@dataclass
class Run:
    cpu_seconds: float
    peak_mb: float
    output: str

    def rows(self) -> list[list[object]]:
        return sorted(list(json.loads(line).values()) for line in self.output.splitlines())


def measure(*command: str | Path) -> Run:
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    assert process.stdout
    output = process.stdout.read()
    _, process.returncode, usage = os.wait4(process.pid, 0)
    if process.returncode != 0:
        sys.exit(f"{command[0]} has failed")
    return Run(usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1000, output)


def report(name: str, events: int, own: list[Run], peer: list[Run]) -> None:
    rates = [events / 1e6 / statistics.median(run.cpu_seconds for run in runs) for runs in (own, peer)]
    peaks = [statistics.median(run.peak_mb for run in runs) for runs in (own, peer)]
    figures = "".join(f"{rate:9.2f} ({peak:5.0f})" for rate, peak in zip(rates, peaks, strict=True))
    print(f"{name:10}{figures}{rates[0] / rates[1]:7.2f}", flush=True)


@dataclass
class Benchmark:
    release: Path
    folder: Path
    scale: int
    repetitions: int

    def sql(self, script: str, parallelism: int = 1) -> Run:
        options = ["-p", str(parallelism), "--json", "-D", "table.local-time-zone=UTC"]
        return measure(self.release / "tidemill-sql", *options, "-e", script)

    def duckdb(self, statement: str) -> Run:
        return measure(self.folder / "peers/python/bin/python", "-c", DUCKDB, statement)

    def clicks(self, form: str) -> Path:
        count = CLICKS * self.scale
        path = self.folder / f"clicks-{count}.{form}"
        if not path.exists():
            partial = path.with_suffix(".partial")
            self.duckdb(GENERATE.format(users=count // CLICKS_PER_USER, clicks=count, path=partial, form=form))
            partial.rename(path)
        return path

    def query(self, name: str) -> None:
        query, form = QUERIES[name]
        path = self.clicks(form)
        table = f"""CREATE TABLE clicks ({COLUMNS}, WATERMARK FOR ts AS ts - INTERVAL '5' SECOND)
                    WITH ('connector' = 'filesystem', 'format' = '{form}', 'path' = '{path}');"""
        types = dict(column.removesuffix("(3)").split() for column in COLUMNS.split(", "))
        view = f"CREATE VIEW clicks AS FROM read_{form}('{path}', columns = {types});"
        own: list[Run] = []
        peer: list[Run] = []
        for _ in range(self.repetitions):
            own.append(self.sql(table + query.format(minute="TUMBLE(ts, INTERVAL '1' MINUTE)")))
            peer.append(self.duckdb(view + query.format(minute="epoch_ms(ts) // 60000")))
            peer[-1].cpu_seconds, rows = json.loads(peer[-1].output)
            if own[-1].rows() != sorted(rows):
                sys.exit(f"{name}: Tidemill has {own[-1].rows()}, and DuckDB {sorted(rows)}")
        report(name, CLICKS * self.scale, own, peer)

    def workload(self, name: str) -> None:
        events = EVENTS * self.scale
        tables = EVENT_TABLES.format(events=events)
        # The typed job draws other keys, so only the totals are known.
        totals = self.sql(f"{tables} SELECT SUM(a), SUM(b) FROM ({WORKLOADS[name]}) AS results").rows()
        if totals != [[events, events * (events + 1) // 2]]:
            sys.exit(f"{name}: the totals {totals} are wrong")
        own: list[Run] = []
        typed: list[Run] = []
        for _ in range(self.repetitions):
            own.append(self.sql(f"{tables} INSERT INTO nowhere {WORKLOADS[name]}"))
            typed.append(measure(self.release / "examples/workloads", name, "-p", "1", "--n", str(events)))
        report(name, events, own, typed)

    def hot_key(self, name: str) -> None:
        run = self.sql(EVENT_TABLES.format(events=EVENTS) + HOT_KEY, parallelism=2)
        print(f"{name:10}{EVENTS / 1e6 / run.cpu_seconds:9.2f} ({run.peak_mb:5.0f})")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("release", type=Path)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--scale", type=int, default=1)
    parser.add_argument("--repetitions", type=int, default=3)
    parser.add_argument("names", nargs="*", type=str.lower)
    options = parser.parse_intermixed_args()
    benchmark = Benchmark(options.release, options.folder.resolve(), options.scale, options.repetitions)
    jobs = dict.fromkeys(QUERIES, benchmark.query) | dict.fromkeys(WORKLOADS, benchmark.workload)
    print(f"{'job':10}{'Tidemill':>17}{'peer':>17}  ratio    (million rows per CPU-second, and peak MB)")
    for name, job in (jobs | {"hot-key": benchmark.hot_key}).items():
        if not options.names or name in options.names:
            job(name)


if __name__ == "__main__":
    main()
