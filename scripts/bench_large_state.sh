#!/usr/bin/env bash
# Runs workloads whose state is ten times their memory of 64 MB a slot, and again with ample memory. Streaming jobs take a
# checkpoint each second. Fails if the results differ.
#
# usage: scripts/bench_large_state.sh [NAME...]    (`make bench-large-state` builds the release binaries first)
#   BENCH_DIR   folder for checkpoints and spilled state, default $CARGO_TARGET_DIR/bench
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-$PWD/target}
workloads=${WORKLOADS:-$target/release/examples/workloads}
folder=${BENCH_DIR:-$target/bench}/large-state
names=("$@")
trap 'rm -rf "$folder"' EXIT
checkpoints=(-Dexecution.checkpointing.interval=1s -Dexecution.checkpointing.dir="$folder/checkpoints")
little=(-Dstate.memory.fixed-per-slot=64mb)
rocksdb=(-Dstate.backend.type=rocksdb -Dstate.backend.rocksdb.memory.fixed-per-slot=64mb)

# LIMIT_KB sets a limit of the process.
run() {
    rm -rf "$folder" && mkdir -p "$folder"
    if [ -n "${LIMIT_KB:-}" ]; then ulimit -d "$LIMIT_KB"; fi
    TMPDIR=$folder "$workloads" "$@" -p 2
}

field() { # name, JSON
    sed -nE "s/.*\"$1\":\"?([^,\"}]*).*/\1/p" <<<"$2"
}

row() { printf '%-18s %12s %8s %11s %18s %16s\n' "$@"; }

rate() { awk -v rate="$(field events_per_cpu_s "$1")" 'BEGIN {printf "%.2f", rate / 1e6}'; }

# The run with ample memory takes no checkpoints. It gives the expected result, and the size of the state.
compare() { # name, the workload's arguments, options...
    local name=$1 arguments limited ample
    [ ${#names[@]} = 0 ] || [[ " ${names[*]} " = *" $name "* ]] || return 0
    read -r -a arguments <<<"$2"
    limited=$(run "${arguments[@]}" "${@:3}")
    ample=$(LIMIT_KB='' run "${arguments[@]}")
    if [ "$(field digest "$limited")" != "$(field digest "$ample")" ]; then
        printf '%s has other results with little memory:\n%s\n%s\n' "$name" "$limited" "$ample" >&2
        exit 1
    fi
    row "$name" "$(rate "$limited")" "$(field rss_mb "$limited")" "$(field spilled_mb "$limited")" \
        "$(rate "$ample")" "$(field rss_mb "$ample")"
}

row workload 'M ev./CPU-s' 'peak MB' 'spilled MB' 'ample: M ev./CPU-s' 'ample: peak MB'
tumbling='w3 --n 60000000 --keys 40000000 --window 300000'
compare tumbling "$tumbling" "${checkpoints[@]}" "${little[@]}"
compare tumbling-rocksdb "$tumbling" "${checkpoints[@]}" "${rocksdb[@]}"
compare sliding 'w4 --n 40000000 --keys 40000000 --window 150000' "${checkpoints[@]}" "${little[@]}"
compare strings 'w9 --n 20000000 --keys 20000000 --window 100000' "${checkpoints[@]}" "${little[@]}"
compare join 'w11 --n 30000000 --window 150000' "${checkpoints[@]}" "${little[@]}"
compare batch-sums 'w2 --n 60000000 --keys 40000000 --mode batch' "${little[@]}"
compare batch-windows 'w3 --n 40000000 --mode batch' "${little[@]}"
LIMIT_KB=$((128 * 1024)) compare batch-limited 'w2 --n 170000000 --keys 60000000 --mode batch'
compare cold-sums 'w2 --n 6000000 --keys 5000000' "${checkpoints[@]}" "${rocksdb[@]}"
