#!/usr/bin/env bash
# Starts a release's stored cluster on this build, and replaces its job's program as the job's status advises.
#
# usage: scripts/try_stored_job.sh COMMIT BIN_DIR
#   TIDEMILL_RELEASES_DIR   a folder with COMMIT/stored.tar.xz, and with `orders.py`, which checks the job's output
#
# A job whose program is too old must fail once, and leave its files alone. Any other job must run on, with a warning.
# Either way, the rebuilt program must complete the output, with each line once.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/packages.sh

commit=$1
programs=$(realpath "$2")
# The stored job names this folder.
place=/tmp/tidemill-released/$commit
PATH=$programs:$PATH

until_status() { # PATTERN
  local deadline=$((SECONDS + 180))
  until tidemill status "$job" >"$place/status" 2>&1; grep -q -E "$1" "$place/status"; do
    [ $SECONDS -lt $deadline ] || die "cannot find '$1' in the status of job $job: $(cat "$place/status")"
    sleep 0.2
  done
}

output_files() { find "$place/output-running" -type f -printf '%P %s\n' | sort; }

rm -rf "$place"
mkdir -p "$place"
tar -x -f "$TIDEMILL_RELEASES_DIR/$commit/stored.tar.xz" -C "$place"
stored_output=$(output_files)
trap 'tidemill cluster stop --dir "$place/cluster" >/dev/null' EXIT
tidemill cluster start --dir "$place/cluster" --coordinators 3 --taskmanagers 2 --slots 2 >/dev/null
TIDEMILL_COORDINATORS=$(awk '/client_port/ { printf "%s127.0.0.1:%s", comma, $3; comma = "," }' "$place/cluster/cluster.toml")
export TIDEMILL_COORDINATORS

job=$(tidemill list | awk 'NR > 1 && !/FINISHED|CANCEL|SUSPENDED/ { print $1 }')
until_status '^Status +FAILED|will refuse'
tidemill status "$job" --json >"$place/status.json"
if grep -q -E '^Status +FAILED' "$place/status"; then
  grep -q -F 'tidemill apply --adopt' "$place/status" || die "the status of job $job lacks the remedy: $(cat "$place/status")"
  jq -e '[.history[] | select(.cause.cause == "program_too_old") | .status] == ["FAILING", "FAILED"]' "$place/status.json" >/dev/null ||
    die "job $job has not failed once for its program's age: $(cat "$place/status.json")"
  [ "$(output_files)" = "$stored_output" ] || die "the failure of job $job has changed its output"
  echo "the job has failed once"
fi

cat >"$place/rebuilt.yaml" <<END
name: $(jq .name "$place/status.json")
program: $programs/tidemill-test-job
arguments: [orders, $place/input, "20000,20000,0", $place/output-running, $place/release, first, "0"]
parallelism: 2
trial: 1 s
options:
  execution.runtime-mode: streaming
  execution.checkpointing.interval: 500 ms
  execution.checkpointing.dir: file://$place/checkpoints
END
tidemill apply --adopt "$place/rebuilt.yaml"
touch "$place/release"
job=$(jq -r .name "$place/status.json")
until_status '^Status +FINISHED'
"$TIDEMILL_RELEASES_DIR/orders.py" check 60000 "$place/output-running"
