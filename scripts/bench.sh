#!/usr/bin/env bash
# Runs the workloads embedded and on a local cluster. Compares digests and timings with a hand-written loop and timely.
# Then kills leaders and prints the time to the next acknowledged write.
#
# usage: scripts/bench.sh [option of tidemill-bench...]    (`make bench` builds the release binaries first)
#   BENCH_KILLS   number of leader kills, default 10
#   BENCH_DIR     folder for input text, output and cluster data, default $CARGO_TARGET_DIR/bench; the text is reused
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-$PWD/target}
release=$target/release

"$release/tidemill-bench" --bin-dir "$release" --dir "${BENCH_DIR:-$target/bench}" "$@"
echo "== leader kills"
"$release/tidemill-failover" --kills "${BENCH_KILLS:-10}"
