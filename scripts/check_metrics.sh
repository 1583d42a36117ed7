#!/usr/bin/env bash
# Runs promtool on the metrics of a leader, a follower, and a task manager that runs a job.
#
# usage: scripts/check_metrics.sh    (a step of `make verify`, which provides promtool and the programs)
#
# Deprecated metrics are left out: their names fail the check, but dashboards depend on them.
set -euo pipefail
cd "$(dirname "$0")/.."
programs=${CARGO_TARGET_DIR:-target}/debug

scratch=$(mktemp -d)
cluster=$scratch/cluster
clean_up() {
  if [ -e "$cluster" ]; then "$programs/tidemill" cluster stop --dir "$cluster" >/dev/null || true; fi
  rm -rf "$scratch"
}
trap clean_up EXIT

# Prints a server's non-deprecated metrics. Avoids curl, which a fresh machine lacks.
page() {
  exec 3<>"/dev/tcp/${1/://}"
  printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3
  sed '1,/^\r$/d' <&3 | awk '/^# HELP/ { deprecated = ($4 == "Deprecated:") } !deprecated'
}

# Polls the servers until a metrics page has a matching line.
until_shown() {
  local line=$1 address
  shift
  for _ in $(seq 200); do
    for address in "$@"; do
      page "$address" >"$scratch/page"
      if grep -q "$line" "$scratch/page"; then return; fi
    done
    sleep 0.1
  done
  echo "no page ever had $line; the last one:"
  cat "$scratch/page"
  return 1
}

"$programs/tidemill" cluster start --dir "$cluster" --coordinators 3 --taskmanagers 1 --slots 1 >"$scratch/started"
address() { awk -v process="$1" '$1 == process { print $4 }' "$scratch/started"; }
coordinators=$(awk '/--coordinators / { print $NF }' "$scratch/started")
"$programs/tidemill" run --coordinators "$coordinators" --detached -D execution.runtime-mode=streaming \
  -D execution.checkpointing.interval='200 ms' -D execution.checkpointing.dir="$scratch/checkpoints" \
  "$programs/tidemill-test-job" -- numbers 100000000 1000 "$scratch/numbers" >"$scratch/job"

failed=0
check() {
  local name=$1
  shift
  until_shown "$@" || { failed=1 && return; }
  echo "$name: $(grep -c '^# TYPE' "$scratch/page") metrics"
  promtool check metrics <"$scratch/page" || failed=1
}
all=("$(address coordinator-1)" "$(address coordinator-2)" "$(address coordinator-3)")
check leader '_job_checkpoint_duration_seconds{' "${all[@]}"
check follower '_raft_is_leader 0$' "${all[@]}"
check 'task manager' '_job_records_in_total{' "$(address taskmanager-1)"
exit "$failed"
