#!/usr/bin/env bash
# Activates each known bug in turn, and fails if no invariant or test detects it.
#
# usage: scripts/mutants.sh    (`make mutants` calls it)
set -euo pipefail
cd "$(dirname "$0")/.."

cargo run -q -p tidemill-tests --features mutants --bin tidemill-sim -- --matrix --count 1000

# Activates a bug of the data plane, and expects the named test to fail.
is_found_by() {
  if TIDEMILL_MUTANT=$1 cargo test -q -p tidemill-dataflow --features mutants --lib "$2" >/dev/null 2>&1; then
    echo "$1 SURVIVED"
    exit 1
  fi
  echo "$1 is found by the test $2"
}
# A build failure must not count as a found bug.
cargo test -q -p tidemill-dataflow --features mutants --lib --no-run
is_found_by sink-commits-at-barrier heap_state_resumes_exactly_at_the_checkpoint
is_found_by sink-aborts-on-checkpoint-abort heap_state_resumes_exactly_at_the_checkpoint
is_found_by rename-without-sync no_part_is_renamed_before_it_is_on_the_disk
is_found_by source-offset-off-by-one heap_state_resumes_exactly_at_the_checkpoint
is_found_by foreign-key-group heap_state_resumes_exactly_at_the_checkpoint
is_found_by last-changes-skipped rolling_aggregates_are_handed_over_warm
is_found_by removal-not-noted states_and_timers_are_handed_over_warm
is_found_by in-flight-forgotten unaligned_checkpoint_replays_in_flight_records
