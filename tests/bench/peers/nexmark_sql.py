"""Runs the Nexmark queries in Tidemill and in Flink over one JSON file. Times the first row in Tidemill.

usage: nexmark_sql.py PROGRAM FOLDER EVENTS REPETITIONS [QUERY...]    (`make bench NAME=sql`)
"""

import math
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

NEXMARK = Path(__file__).parents[3] / "sql/program/tests/nexmark"
EVENTS_PER_SECOND = 10_000
# A run over this part of the events warms Flink up. It is then repeated, and its cost is subtracted in both engines.
SHORT_PART = 10
SETTINGS = {
    "parallelism.default": "2",
    "table.local-time-zone": "UTC",
    "table.exec.mini-batch.enabled": "true",
    "table.exec.mini-batch.allow-latency": "2 s",
    "table.exec.mini-batch.size": "50000",
    "execution.checkpointing.interval": "10 s",
}
ROCKSDB = {"state.backend.type": "rocksdb"}
# With RocksDB, Flink needs more than four minutes for each of q9 and q20.
ROCKSDB_QUERIES = ["q4", "q7"]


class Benchmark:
    def __init__(self, program: str, flink: subprocess.Popen[str], folder: Path, events: int, repetitions: int) -> None:
        self.repetitions = repetitions
        self.program, self.flink, self.folder = program, flink, folder
        self.counts = [events // SHORT_PART, events]
        (folder / "labels.csv").write_text("".join(f"{number},label {number}\n" for number in range(10_000)))
        for count in self.counts:
            generate = (NEXMARK / "generate.sql").read_text().replace("$COUNT", str(count))
            self.run(self.tables(count) + generate.replace("$RATE", str(EVENTS_PER_SECOND)), "-p", "1")

    def tables(self, count: int) -> str:
        text = (NEXMARK / "tables.sql").read_text().replace("$EVENTS", str(self.folder / str(count)))
        return text.replace("$LABELS", str(self.folder / "labels.csv"))

    def run(self, script: str, *arguments: str) -> str:
        ended = subprocess.run([self.program, *arguments], input=script, capture_output=True, text=True, check=False)
        if ended.returncode != 0:
            sys.exit(ended.stderr)
        return ended.stdout

    def script(self, query: str, count: int, further: dict[str, str]) -> str:
        described = self.run(f"{self.tables(count)} CREATE VIEW answer AS {query};\nDESCRIBE answer").splitlines()
        columns = ", ".join(f"c{at} {line.split('|')[2]}" for at, line in enumerate(described[3:-1]))
        settings = SETTINGS | further | {"execution.checkpointing.dir": (self.folder / "checkpoints").as_uri()}
        sets = "".join(f"SET '{key}' = '{value}';\n" for key, value in settings.items())
        sink = f"CREATE TABLE nowhere ({columns}) WITH ('connector' = 'blackhole');\n"
        return f"{sets}{self.tables(count)}{sink}INSERT INTO nowhere\n{query}"

    def own_seconds(self, script: str) -> float:
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        self.run(script)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime

    def flink_seconds(self, script: str) -> float:
        path = self.folder / "script.sql"
        path.write_text(script)
        assert self.flink.stdin and self.flink.stdout
        print(path, file=self.flink.stdin, flush=True)
        return float(self.flink.stdout.readline())

    def rates(self, query: str, settings: dict[str, str]) -> tuple[float, float]:
        """Returns Tidemill's and Flink's million events per CPU-second."""
        short, full = (self.script(query, count, settings) for count in self.counts)
        millions = (self.counts[1] - self.counts[0]) / 1e6
        self.flink_seconds(short)
        own: list[float] = []
        flink: list[float] = []
        for _ in range(self.repetitions):
            own.append(self.own_seconds(full) - self.own_seconds(short))
            flink.append(self.flink_seconds(full) - self.flink_seconds(short))
        return millions / statistics.median(own), millions / statistics.median(flink)

    def first_row_seconds(self) -> float:
        script = self.tables(self.counts[1]) + "SELECT auction, price FROM bid"
        start = time.monotonic()
        with subprocess.Popen([self.program, "--json", "-e", script], stdout=subprocess.PIPE) as process:
            assert process.stdout and process.stdout.readline()
            return time.monotonic() - start


def compare(benchmark: Benchmark, backend: str, queries: dict[str, str], settings: dict[str, str]) -> None:
    if not queries:
        return
    ratios: list[float] = []
    print(f"query  Tidemill  Flink  ratio    (million events per CPU-second; {backend})")
    for name, query in queries.items():
        own, peer = benchmark.rates(query, settings)
        print(f"{name:5} {own:9.2f} {peer:6.3f} {own / peer:6.1f}", flush=True)
        ratios += [] if math.isnan(peer) else [own / peer]
    if ratios:
        print(f"ratios: geometric mean {statistics.geometric_mean(ratios):.1f}, least {min(ratios):.1f}")


def main() -> None:
    program, folder, events, repetitions, *chosen = sys.argv[1:]
    with (
        tempfile.TemporaryDirectory(dir=folder) as scratch,
        subprocess.Popen(f"{folder}/peers/flink-sql", stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as flink,
    ):
        benchmark = Benchmark(program, flink, Path(scratch).resolve(), int(events), int(repetitions))
        texts = (NEXMARK / "queries.sql").read_text().split("\n\n")
        queries = {text.split(":")[0].removeprefix("-- "): text.split("-- PostgreSQL")[0] for text in texts}
        queries = {name: query for name, query in queries.items() if not chosen or name in chosen}
        compare(benchmark, "heap", queries, {})
        compare(benchmark, "RocksDB", {name: queries[name] for name in ROCKSDB_QUERIES if name in queries}, ROCKSDB)
        waits = [benchmark.first_row_seconds() for _ in range(9)]
        print(f"start to first row: median {statistics.median(waits):.3f} s, longest {max(waits):.3f} s")


if __name__ == "__main__":
    main()
