# Runs named steps, also side by side, and reports their times and failures.
#
# usage: source scripts/steps.sh
#   step NAME COMMAND...   runs the command, and then prints its output in one piece; a failure does not end the script
#   finish                 waits for all steps, prints their times, and fails if a step failed
#
# $steps/log has the output of all finished steps.

steps=$(mktemp -d)
touch "$steps/started" "$steps/log" "$steps/times" "$steps/failed"
trap 'rm -rf "$steps"' EXIT
# A script's background jobs ignore Ctrl-C, so pass it on.
trap 'trap "" INT TERM; kill -TERM 0; exit 130' INT
trap 'report_unfinished; exit 143' TERM

step() {
  local name=$1 output status=0 wall user system line
  shift
  output=$(mktemp -p "$steps")
  echo "== $name ... (at $SECONDS s)" | tee -a "$steps/started"
  # In a subshell, `time` counts only this step's processes.
  (TIMEFORMAT='%0R %0U %0S' && time "$@" >"$output" 2>&1 </dev/null) 2>"$output.time" || status=$?
  read -r wall user system < <(tail -n 1 "$output.time")
  printf -v line '%5d s %5d CPU-s  %s' "$wall" $((user + system)) "$name"
  {
    flock 9
    { echo "== $name" && cat "$output"; } | tee -a "$steps/log"
    echo "$line" >>"$steps/times"
    if [ $status != 0 ]; then { excerpt "$output" && echo "FAILED: $name"; } >>"$steps/failed"; fi
  } 9>"$steps/lock"
  rm "$output.time"
}

# Shows where the time went, and what has failed, when a time limit ends the run.
report_unfinished() {
  local timing
  for timing in "$steps"/*.time; do
    if [ -e "$timing" ]; then tail -n 20 "${timing%.time}"; fi
  done
  echo "== ended by a signal after $SECONDS s"
  cat "$steps/times" "$steps/failed"
}

# Prints failed and hanging tests, chaos findings and errors. `finish` repeats them, since a long log may be truncated.
excerpt() {
  awk '/^(---- .* stdout ----$|invalid |error: the tests passed)/ { on = 1 } /^(failures:|test result:|valid |== |FAILED)/ { on = 0 }
    (on || /^suite .* seed |^error|^FAILED/) && (size += length) < 8000
    /^test / { delete running[$2] }
    /^test .* has been running for over / { running[$2] }
    END { for (name in running) print "error: the test " name " did not end" }' "$1"
}

finish() {
  wait
  # `wait` does not report a background shell that died.
  if [ "$(wc -l <"$steps/started")" != "$(wc -l <"$steps/times")" ]; then
    echo "FAILED: a step started, but did not end" >>"$steps/failed"
  fi
  echo "== times"
  cat "$steps/times"
  printf '%5d s in all\n' "$SECONDS"
  cat "$steps/failed"
  [ ! -s "$steps/failed" ]
}
