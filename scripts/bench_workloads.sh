#!/usr/bin/env bash
# Runs the workloads embedded and on a local cluster. Compares digests and timings with their peers.
# Without options, it then runs the widest job and the Kafka job, and kills leaders.
#
# usage: scripts/bench_workloads.sh [option of tidemill-bench...]    (`make bench` builds the release binaries first)
#   BENCH_KILLS   number of leader kills, default 10
#   BENCH_DIR     folder for input, output, peers and cluster data, default $CARGO_TARGET_DIR/bench; later runs reuse it
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-$PWD/target}
release=$target/release
folder=${BENCH_DIR:-$target/bench}

scripts/bench_peers.sh "$folder/peers"
"$release/tidemill-bench" --bin-dir "$release" --dir "$folder" "$@"
# Options choose among the workloads above.
[ $# = 0 ] || exit 0
echo "== parallelism 512"
rm -rf "$folder/checkpoints"
"$release/examples/workloads" widest -p 512 -D 'execution.checkpointing.interval=1 s' \
  -D "execution.checkpointing.dir=$folder/checkpoints"
echo "== JSON from Kafka to Kafka"
scripts/bench.sh kafka json
echo "== leader kills"
"$release/tidemill-failover" --kills "${BENCH_KILLS:-10}"
