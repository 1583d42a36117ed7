#!/usr/bin/env bash
# Measures the control plane on release binaries: leader kills under a running job, submissions against puts to a
# three-member etcd on the same disk, and the takeover of a thousand jobs on simulated task managers.
#
# usage: scripts/bench_control.sh [option of tidemill-bench-control...]    (`make bench NAME=control` builds first)
#   BENCH_DIR   folder for cluster data on the disk to measure, default $CARGO_TARGET_DIR/bench-control
# The etcd comparison is skipped with a notice unless etcd is installed (apt-get install etcd-server).
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-$PWD/target}
release=$target/release
echo "load before: $(cut -d ' ' -f 1-3 /proc/loadavg) on $(nproc) cores"
exec "$release/tidemill-bench-control" --bin-dir "$release" --dir "${BENCH_DIR:-$target/bench-control}" "$@"
