#!/usr/bin/env bash
# Runs the tests of the code that has `unsafe` under valgrind's memcheck, children included.
#
# usage: scripts/verify_unsafe.sh CARGO_ARGUMENT...    (`make verify-all PARTS=verify-unsafe` calls it)
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/packages.sh
source scripts/steps.sh

# Each entry: source file, test program and test filter.
# The tests must not read a clock through rustix, as a running executor does: it uses the vDSO, which valgrind unmaps.
guarded=(
  "client/src/signals.rs api a_program_that_is_terminated"
  "connectors/kafka/src/native.rs connectors kafka::logs::a_"
  "dataflow/src/process/descriptor.rs tidemill_dataflow executor_exits_on_a_job_graph_mismatch"
  "dataflow/src/state/heap/huge_pages.rs tidemill_dataflow state::heap::huge_pages"
  "dataflow/src/state/heap/prefetch.rs tidemill_dataflow prefetch"
  "dataflow/src/state/disk/rocks/checksums.rs tidemill_dataflow damaged_table"
  "jepsen/src/disk/power.rs tidemill_jepsen disk::power"
  "jepsen/src/topo/cable.rs tidemill_jepsen topo::cable"
  "jepsen/shim/src/lib.rs tidemill_chaos tests"
  "taskmanager/src/runtime/confinement.rs tidemill_taskmanager runtime::confinement"
)
# The unsafe calls in these files pass no memory, so memcheck has nothing to check.
without_memory=(dataflow/src/process/look_ahead.rs jepsen/src/topo/mod.rs)

{ has valgrind && has jq; } || install_packages valgrind jq

# Every file with `unsafe` must be listed above.
known=$(printf '%s\n' "${guarded[@]}" "${without_memory[@]}" | cut -d ' ' -f 1 | sort)
found=$(git grep -lE '^[^/]*unsafe (\{|fn|impl)' -- '*/src/*.rs' | sort)
if [ "$known" != "$found" ]; then
  printf 'the files with unsafe code are not the ones that this script knows:\n%s\n' "$found" >&2
  exit 1
fi

built=$(cargo test --quiet "$@" --tests --no-run --message-format json)
for entry in "${guarded[@]}"; do
  read -r file name tests <<<"$entry"
  program=$(jq -r --arg name "$name" 'select(.profile.test and .target.name == $name and .target.kind != ["bin"]).executable' <<<"$built")
  "$program" --list "$tests" | grep ': test$' >/dev/null || { echo "error: no test of $name matches $tests" && exit 1; }
  # The connectors' tests start brokers, which must not run under valgrind.
  if [ "$name" = connectors ]; then children=no; else children=yes; fi
  step "$file" valgrind --quiet --error-exitcode=9 --trace-children="$children" --fair-sched=try "$program" "$tests" --test-threads=1
done
finish
