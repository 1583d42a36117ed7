#!/usr/bin/env bash
# Activates each known bug in turn, and fails if no invariant or test detects it.
#
# usage: scripts/mutants.sh 'KIND...' CARGO_ARGUMENT...    (`make verify-all PARTS=mutants` calls it)
#   KIND   simulation, servers or dataflow
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/mutant_test.sh

kinds=$1
shift
tests=("$@" --test cluster --test replicas)

run_tests() { cargo test -q "${tests[@]}" "$1"; }

in_simulation() {
  cargo build -q "$@" --profile test --bin tidemill-sim --example word_count
  "$CARGO_TARGET_DIR/debug/tidemill-sim" --matrix --count 1000
}

in_servers() {
  cargo build -q "${tests[@]}" --profile test --bin tidemill --bin=tidemill-{coordinator,taskmanager}
  is_found_by starts-without-owner-file short_job_leaves_a_task_manager
  is_found_by starts-before-verdict first_batch_job_avoids
  is_found_by writes-below-missing-mount no_sink_writes_below
  is_found_by restores-beside-live-cluster drills_and_copies
  is_found_by rehearsal-runs-jobs drills_and_copies
  is_found_by copy-leads drills_and_copies
  is_found_by foreign-folder-used restore_takes_over_a_job
  is_found_by stored-program-ignored restore_takes_over_a_job
  is_found_by dead-voter-stays commands_work_beside_a_dead_voter
  is_found_by needed-program-deleted programs_stay_within_their_budget
  is_found_by backups-pile-up scheduled_backups_are_retained
  is_found_by cut-snapshot-installed snapshot_that_is_cut_off
  is_found_by returned-leader-deposed follower_that_was_refused
}

in_dataflow() {
  tests=(-p tidemill-coordinator -p tidemill-dataflow --features 'mutants,tidemill-dataflow/rocksdb' --lib)
  # Engine code cannot read the environment, so this test activates its bug itself.
  passes_alone unchecked_quota_is_found
  echo "quota-unchecked is found by the test no_order_of_requests_exceeds_a_quota"
  is_found_by sink-commits-at-barrier heap_state_resumes_exactly_at_the_checkpoint
  is_found_by sink-aborts-on-checkpoint-abort heap_state_resumes_exactly_at_the_checkpoint
  is_found_by rename-without-sync no_part_is_renamed_before_it_is_on_the_disk
  is_found_by source-offset-off-by-one heap_state_resumes_exactly_at_the_checkpoint
  is_found_by foreign-key-group heap_state_resumes_exactly_at_the_checkpoint
  is_found_by last-changes-skipped rolling_aggregates_are_handed_over_warm
  is_found_by removal-not-noted states_and_timers_are_handed_over_warm
  is_found_by derived-timer-lost restored_windows_continue_their_timers
  is_found_by in-flight-forgotten unaligned_checkpoint_replays_in_flight_records
}

for kind in $kinds; do
  [[ $kind =~ ^(simulation|servers|dataflow)$ ]] || die "cannot find the mutants '$kind'; choose from simulation, servers and dataflow"
  "in_$kind" "$@"
done
