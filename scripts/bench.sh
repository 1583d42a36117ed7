#!/usr/bin/env bash
# Builds a benchmark's programs with optimisation, and runs it. `make help-all` prints the comments with `##`.
#
# usage: [VARIABLE=VALUE...] scripts/bench.sh NAME [OPTION...]    (`make bench NAME=... ARGS=...` calls it)
# shellcheck disable=SC2086 # FILTER is a list of words.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/packages.sh
source scripts/cargo_settings.sh

name=${1:-}
set -- "${@:2}"
FILTER=${FILTER:-}
peers=$CARGO_TARGET_DIR/bench/peers
# In a shell with the tests' environment, this would start debug servers.
unset TIDEMILL_BIN_DIR

build() { # CARGO_ARGUMENT...
  use_settings env
  cargo build --release "${BENCHMARKS[@]}" "$@"
}

# Optimising the matrix and the chaos harness as well would add minutes.
build_drivers() {
  build --bin=tidemill{,-{coordinator,taskmanager,test-job,bench,bench-control,bench-recovery,disk,failover,sizing,soak}} \
    --example={workloads,hand_written_loop,timely_peer,orders,lean_orders,parquet_orders,nexmark}
}

case $name in
  workloads) ## Compare the workloads with plain loops, DuckDB, Flink and timely dataflow; run Nexmark and ten leader kills; ARGS=--help.
    build_drivers
    scripts/bench_workloads.sh "$@"
    ;;
  control) ## Measure idle load, leader failover, submissions against etcd, and takeover of 1,000 jobs; REPETITIONS=20, TLS=1, ARGS=--help.
    build_drivers
    scripts/bench_control.sh --repetitions "${REPETITIONS:-20}" ${TLS:+--tls} "$@"
    ;;
  elections) ## Count elections and new epochs while a mirrored job saturates all cores; DURATION=600 seconds.
    build_drivers
    scripts/bench_control.sh --parts soak --seconds "${DURATION:-600}"
    ;;
  checkpoints) ## Measure checkpoint overhead (W2 and W6) and recovery time; REPETITIONS=5.
    build_drivers
    scripts/bench_checkpoints.sh
    ;;
  disk) ## Measure disk usage and time of a coordinator's log and snapshots; JOBS=1000000 for a million submissions.
    build_drivers
    "$release/tidemill-disk" --submissions "${JOBS:-100000}"
    ;;
  sizing) ## Measure the memory, CPU time and disk of a job and of a task.
    build_drivers
    "$release/tidemill-sizing"
    ;;
  soak) ## Kill and restart a cluster's processes for two hours, and check output and resources; MINUTES=120.
    build_drivers
    rm -rf "$CARGO_TARGET_DIR/soak"
    "$release/tidemill-soak" --minutes "${MINUTES:-120}" --dir "$CARGO_TARGET_DIR/soak"
    ;;
  large-state) ## Measure jobs whose state is ten times their memory, some beside Flink; FILTER='join sliding'.
    build --example workloads
    scripts/bench_large_state.sh $FILTER
    ;;
  sql) ## Run SQL beside DuckDB, typed jobs and Flink; FILTER='distinct q5', REPETITIONS=3, SCALE=1, EVENTS=1000000.
    scripts/requirements.sh connectors
    build --bin tidemill-sql --example workloads
    scripts/bench_peers.sh "$peers"
    python3 tests/bench/peers/clicks_sql.py "$release" "$CARGO_TARGET_DIR/bench" \
      --scale "${SCALE:-1}" --repetitions "${REPETITIONS:-3}" $FILTER
    python3 tests/bench/peers/nexmark_sql.py "$release/tidemill-sql" "$CARGO_TARGET_DIR/bench" \
      "${EVENTS:-1000000}" "${REPETITIONS:-3}" $FILTER
    ;;
  buckets) ## Write and read partitions in a local S3 server with 30 ms of delay; REPETITIONS=3.
    scripts/requirements.sh connectors
    scripts/connector_servers.sh files
    build --bin tidemill-sql
    python3 tests/bench/peers/buckets_sql.py "$release/tidemill-sql" "${REPETITIONS:-3}"
    ;;
  kafka) ## Compare the Kafka connector's throughput and delay with plain rdkafka; ARGS=json converts orders.
    scripts/requirements.sh connectors
    scripts/connector_servers.sh kafka
    build --example kafka_bench
    "$release/examples/kafka_bench" "$@"
    ;;
  reshape) ## Measure the gap in output of rescales, drains and upgrades; REPETITIONS=3, STATES=none,heap:1gb, ARGS=--help.
    build --bin=tidemill-{coordinator,taskmanager,bench-reshape,bench-reshape-job}
    TIDEMILL_BIN_DIR=$release "$release/tidemill-bench-reshape" --dir "$CARGO_TARGET_DIR" \
      ${REPETITIONS:+--repetitions "$REPETITIONS"} ${STATES:+--states "$STATES"} "$@"
    ;;
  outage) ## Measure the pause in output after a killed or frozen machine, beside Flink; REPETITIONS=3, ARGS=--help.
    build --bin=tidemill-{coordinator,taskmanager,bench-outage,bench-reshape-job}
    scripts/bench_peers.sh "$peers"
    exec scripts/contain.sh "$release/tidemill-bench-outage" --dir "$CARGO_TARGET_DIR" --peers "$peers" \
      ${REPETITIONS:+--repetitions "$REPETITIONS"} "$@"
    ;;
  scale) ## Measure the leader of 50 and of 500 simulated machines, and kill it under 300 real jobs; ARGS=--help.
    scripts/requirements.sh connectors
    build --bin=tidemill-{coordinator,taskmanager,sql,bench-scale}
    exec scripts/contain.sh "$release/tidemill-bench-scale" --dir "$CARGO_TARGET_DIR/bench-scale" --bin-dir "$release" "$@"
    ;;
  slow) ## Give Tidemill and etcd the same slow disks, links and processors, and compare their elections; needs root; SEED=n.
    # The harness's clients measure latencies here.
    build --bin=tidemill{,-{coordinator,taskmanager,jepsen,jepsen-job}} --config profile.release.package.tidemill-jepsen.opt-level=3
    cargo build --release -p tidemill-chaos
    report=$CARGO_TARGET_DIR/chaos/bench-slow
    rm -rf "$report"
    "$release/tidemill-jepsen" run --suite slow --etcd --out "$report" ${SEED:+--seed "$SEED"}
    ;;
  release) ## Time eight workloads beside an earlier release, on all cores and pinned to one; RELEASE=newest, REPETITIONS=5.
    scripts/setup.sh
    scripts/beside_release.sh times "${RELEASE:-newest}" --repetitions "${REPETITIONS:-5}"
    ;;
  micro) ## Measure CPU time of chains, exchanges, state, windows and codec; FILTER=state selects a subset.
    use_settings env
    cargo bench -p tidemill-dataflow --bench hot_path -- $FILTER
    ;;
  build) ## Only build the programs of the first seven benchmarks.
    build_drivers
    ;;
  *) die "cannot find the benchmark '$name'; 'make help-all' lists the benchmarks" ;;
esac
