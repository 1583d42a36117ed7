#!/usr/bin/env bash
# Runs workloads whose state is ten times their memory of 64 MB a slot, and again with ample memory. Streaming jobs take a
# checkpoint each second. Then runs two smaller ones beside Flink. Fails if any results differ.
#
# usage: scripts/bench_large_state.sh [NAME...]    (`make bench NAME=large-state` builds the release binaries first)
#   BENCH_DIR   folder for checkpoints and spilled state, default $CARGO_TARGET_DIR/bench
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-$PWD/target}
workloads=${WORKLOADS:-$target/release/examples/workloads}
folder=${BENCH_DIR:-$target/bench}/large-state
peers=${BENCH_DIR:-$target/bench}/peers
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

rate() { awk -v rate="$(field events_per_cpu_s "$1")" 'BEGIN {printf "%.3g", rate / 1e6}'; }

is_wanted() { [ ${#names[@]} = 0 ] || [[ " ${names[*]} " = *" $1 "* ]]; }

check_equal() { # name, JSON, JSON
    [ "$(field digest "$2")" != "$(field digest "$3")" ] || return 0
    printf 'the results of %s differ:\n%s\n%s\n' "$@" >&2
    exit 1
}

beside_flink() { # name, the workload's arguments
    local arguments own flink
    is_wanted "$1" || return 0
    read -r -a arguments <<<"$2"
    scripts/bench_peers.sh "$peers" >&2
    own=$(run "${arguments[@]}" "${checkpoints[@]}" "${rocksdb[@]}")
    flink=$(TMPDIR=$folder "$peers/flink-large-state" "${arguments[@]}")
    check_equal "$1" "$own" "$flink"
    row "$1" "$(rate "$own")" "$(field rss_mb "$own")" "$(field spilled_mb "$own")" "$(rate "$flink")" "$(field rss_mb "$flink")"
}

# The run with ample memory takes no checkpoints. It gives the expected result, and the size of the state.
compare() { # name, the workload's arguments, options...
    local name=$1 arguments limited ample
    is_wanted "$name" || return 0
    read -r -a arguments <<<"$2"
    limited=$(run "${arguments[@]}" "${@:3}")
    ample=$(LIMIT_KB='' run "${arguments[@]}")
    check_equal "$name" "$limited" "$ample"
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
compare distinct 'distinct --n 60000000 --keys 100000000' "${checkpoints[@]}" "${little[@]}"
compare batch-sums 'w2 --n 60000000 --keys 40000000 --mode batch' "${little[@]}"
compare batch-windows 'w3 --n 40000000 --mode batch' "${little[@]}"
compare batch-function 'w12 --n 60000000 --keys 100000000 --mode batch' "${little[@]}"
LIMIT_KB=$((128 * 1024)) compare batch-limited 'distinct --n 170000000 --keys 150000000 --mode batch'
compare hot-sums 'hot-sums --n 100000000 --keys 40000000' "${checkpoints[@]}" "${rocksdb[@]}"
compare hot-function 'hot-function --n 100000000 --keys 40000000' "${checkpoints[@]}" "${rocksdb[@]}"
compare timers 'timers --n 20000000' "${checkpoints[@]}" "${rocksdb[@]}"
compare cold-sums 'w2 --n 6000000 --keys 5000000' "${checkpoints[@]}" "${rocksdb[@]}"

row workload 'M ev./CPU-s' 'peak MB' 'spilled MB' 'Flink: M ev./CPU-s' 'Flink: peak MB'
beside_flink flink-windows 'w3 --n 2000000 --keys 40000000 --window 10000'
beside_flink flink-sums 'w2 --n 3000000 --keys 5000000'
