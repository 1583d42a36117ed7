#!/usr/bin/env bash
# Measures the cost of checkpoints:
# - W2 with exactly-once checkpoints each second and without, in turn, and W2 and W3 in RocksDB;
# - the latencies of W6 with and without, for running sums, windows and sessions: the longest bounds a snapshot's pause;
# - the bytes that W6 in RocksDB writes per checkpoint;
# - recovery time after a task manager kill, and savepoints, on a cluster with 100 MB of state.
#
# usage: scripts/bench_checkpoints.sh    (`make bench NAME=checkpoints` builds the release binaries first)
#   REPETITIONS   number of runs of W2, and of W6 with a million keys on the heap, default 5
#   BENCH_DIR     folder for checkpoints, default $CARGO_TARGET_DIR/bench
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-$PWD/target}
workloads=$target/release/examples/workloads
folder=${BENCH_DIR:-$target/bench}/checkpoints
repetitions=${REPETITIONS:-5}
results=$(mktemp)
sizes=$(mktemp)
trap 'rm -f "$results" "$sizes"' EXIT
checkpoints=(-D execution.checkpointing.interval="1 s" -D execution.checkpointing.dir="$folder")
# A million keys just fit into the memory of two such slots. With 1,600,000 keys, half stay in memory.
rocksdb=("${checkpoints[@]}" -D state.backend.type=rocksdb -D state.backend.rocksdb.memory.fixed-per-slot="64 mb")

run() { # name, arguments...
    local name=$1
    shift
    rm -rf "$folder"
    "$workloads" "$@" -p 2 | sed "s/^/$name /" | tee -a "$results"
}

# Runs a latency workload without checkpoints and with them.
latencies() { # name, arguments...
    local name=$1
    shift
    run "w6-none-$name" "$@" --seconds 15
    run "w6-checkpoints-$name" "$@" --seconds 15 "${checkpoints[@]}"
}

# Polls checkpoint files while a process runs. Records poll number, checkpoint id, path and size.
watch_sizes() { # process
    local poll=0
    while kill -0 "$1" 2>/dev/null; do
        find "$folder" -type f ! -name '*#*' -printf '%P %s\n' 2>/dev/null |
            awk -v poll="$poll" '{split($1, part, "/"); if (part[2] ~ /^[0-9]+$/) print poll, part[2], $1, $2}' >>"$sizes" || true
        poll=$((poll + 1))
        sleep 0.2
    done
}

# Prints the median size added per checkpoint and the median total size, in megabytes.
written() {
    awk '{if ($4 > size[$3]) {added[$2] += $4 - size[$3]; size[$3] = $4} all[$1] += $4; polls = $1; if ($2 > last) last = $2}
        END {for (id in added) if (id + 0 > last / 2 && id + 0 < last) print "added", added[id]
             for (poll in all) if (poll + 0 > polls / 2) print "all", all[poll]}' "$sizes" | sort -k1,1 -k2,2n |
        awk '{value[$1, ++count[$1]] = $2}
            END {printf "%.1f of %.1f", value["added", int((count["added"] + 1) / 2)] / 1e6, value["all", int((count["all"] + 1) / 2)] / 1e6}'
}

for _ in $(seq "$repetitions"); do
    run w2-none w2
    run w2-checkpoints w2 "${checkpoints[@]}"
    run w2-rocksdb w2 --n 5000000 "${rocksdb[@]}"
done
run w2-rocksdb-half w2 --n 5000000 --keys 1600000 "${rocksdb[@]}"
for _ in $(seq "$repetitions"); do
    latencies 1000000 w6
    latencies windows w6-windows
    latencies sessions w6-sessions
done
latencies 10000000 w6 --keys 10000000
run w6-rocksdb w6 --seconds 15 "${rocksdb[@]}" &
watch_sizes $!
wait $!

# Pin the restart delay to the default's initial value, which would otherwise grow with each failure.
pause=(-D restart-strategy.type=fixed-delay -D restart-strategy.fixed-delay.attempts=1000 -D restart-strategy.fixed-delay.delay="100 ms")
recovery=$("$target/release/tidemill-bench-recovery" "${pause[@]}" --repetitions $((2 * repetitions)) | tee >(cat >&2) |
    sed -n 's/^summary: //p')

# Prints the median of a figure over all runs with this name.
median() { # name, figure
    grep "^$1 " "$results" | sed "s/.*\"$2\":\([0-9.]*\).*/\1/" | sort -n |
        awk '{v[NR] = $1} END {print v[int((NR + 1) / 2)]}'
}

latency() { echo "$(median "$1" p99_ms)/$(median "$1" max_ms)"; }

none=$(median w2-none events_per_cpu_s)
with=$(median w2-checkpoints events_per_cpu_s)
loss=$(awk -v a="$none" -v b="$with" 'BEGIN {printf "%.1f", (1 - b / a) * 100}')
echo "summary: w2 events per CPU second (median of $repetitions) $none without, $with with checkpoints each second, loss $loss %;" \
    "resident $(median w2-none rss_mb) and $(median w2-checkpoints rss_mb) MB;" \
    "in rocksdb $(median w2-rocksdb events_per_s) events per second, $(median w2-rocksdb events_per_cpu_s) per CPU second," \
    "resident $(median w2-rocksdb rss_mb) MB;" \
    "with half of the keys on disk $(median w2-rocksdb-half events_per_cpu_s) per CPU second;" \
    "w6 p99/max ms at 10^6 keys $(latency w6-none-1000000) without," \
    "$(latency w6-checkpoints-1000000) with;" \
    "at 10^7 keys $(latency w6-none-10000000) without," \
    "$(latency w6-checkpoints-10000000) with;" \
    "in windows $(latency w6-none-windows) without, $(latency w6-checkpoints-windows) with;" \
    "in sessions $(latency w6-none-sessions) without, $(latency w6-checkpoints-sessions) with;" \
    "in rocksdb at 10^6 keys $(latency w6-rocksdb), a checkpoint adds $(written) MB;" \
    "$recovery"
