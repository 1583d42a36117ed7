#!/usr/bin/env bash
# Runs the units of tests/units.txt that have not passed on these sources, also after a failure, and reports on all.
#
# usage: scripts/verify_all.sh run [PART...]   (`make verify-all`) a PART is a unit, or its name up to the slash
#        scripts/verify_all.sh check           fails unless all units have passed on these sources
#        scripts/verify_all.sh parts           prints the parts
#   MINUTES   starts only the units that fit into this time, those that passed longest ago first
#
# Without MINUTES, the units of a named part also run if they have passed.
# scripts/parts.sh runs a part whole and without a record if it has no unit, or if a variable such as FILTER changes it.
#
# The build folder's `verify-all` has each unit's last log, and `results`, with a line for each run:
#   SOURCES UNIT passed|failed END_TIME SECONDS CPU_SECONDS
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/steps.sh

folder=${CARGO_TARGET_DIR:-target}/verify-all
results=$folder/results
# The time that a unit is expected to take until it has run once.
USUAL_SECONDS=600
# The variables that change what a unit checks.
VARIABLES=(FILTER SHARD SEED KINDS ROUNDS RELEASE)

die() { echo "$*" >&2; exit 1; }

all_units() { awk '/^[a-z]/ { print $1 }' tests/units.txt; }

units_of() { # PART
  all_units | awk -v part="$1" '$0 == part || index($0, part "/") == 1'
}

is_changed() {
  local variable
  for variable in "${VARIABLES[@]}"; do [ -z "${!variable:-}" ] || return 0; done
  return 1
}

# Hashes the names and contents of all files that git has or would add.
hash_files() { # PATHSPEC...
  git ls-files -z --cached --others --exclude-standard -- "$@" | sort -z -u |
    while IFS= read -r -d '' file; do [ ! -f "$file" ] || printf '%s\0' "$file"; done |
    xargs -0 sha256sum | sha256sum | cut -c 1-16
}

# Prints each unit with the hash of its sources. The manual is among them only if the unit reads it.
with_sources() { # UNIT...
  local all code
  all=$(hash_files .)
  code=$(hash_files . ':!docs' ':!README.md' ':!tests/bench/README.md')
  printf '%s\n' "$@" | awk -v all="$all" -v code="$code" '
    FILENAME != "-" { sources[$1] = /# reads the manual$/ ? all : code; next }
    { print $1, sources[$1] }' tests/units.txt -
}

# Prints the units that are due, each with its last time. Those that never passed come first.
due_units() { # UNIT...
  with_sources "$@" | awk -v usual=$USUAL_SECONDS -v repeats="$repeats" '
    FILENAME != "-" { if (done[$2, $1] = $3 == "passed") { ended[$2] = $4; seconds[$2] = $5 } next }
    repeats || !done[$1, $2] { print ended[$1] + 0, $1, $1 in seconds ? seconds[$1] : usual }' "$results" - |
    sort -s -n -k 1,1 | cut -d ' ' -f 2-
}

run_command() { # UNIT LOG
  local command
  read -r -a command < <(awk -v unit="$1" '$1 == unit { sub(/#.*/, ""); $1 = ""; print }' tests/units.txt)
  # The variables of this call of make would override the unit's own.
  env -u MAKEFLAGS -u MAKEOVERRIDES -u MINUTES "${command[@]}" 2>&1 | tee "$2" && scripts/check_skips.sh "$2"
}

run_unit() { # UNIT
  local result=passed wall cpu before
  before=$(with_sources "$1")
  step "$1" run_command "$1" "$folder/${1//\//-}.log"
  if grep -q -x -F "FAILED: $1" "$steps/failed"; then result=failed; fi
  read -r wall _ cpu _ < <(tail -n 1 "$steps/times")
  [ "$(with_sources "$1")" = "$before" ] || die "cannot record $1: the sources have changed while it ran; run it again"
  echo "${before#* } $1 $result $(date +%s) $wall $cpu" >>"$results"
}

# Prints a line for each unit. Fails unless all have passed.
report() { # UNIT...
  with_sources "$@" | awk '
    FILENAME != "-" { run = $2 " " $1; tries[run] += result[run] != "passed" || $3 != "passed"; result[run] = $3; seconds[run] = $5; cpu[run] = $6; next }
    !tries[$0] { left++; printf "%21s%s: not run\n", "", $1; next }
    {
      left += result[$0] != "passed"
      retry = result[$0] == "passed" && tries[$0] > 1 ? " ONLY AT TRY " tries[$0] : ""
      printf "%5d s %5d CPU-s  %s: %s%s\n", seconds[$0], cpu[$0], $1, result[$0], retry
    }
    END { print FNR - left " of " FNR " units have passed on these sources"; exit left > 0 }' "$results" -
}

run() { # UNIT...
  local due line unit seconds has_run=false
  [[ ${MINUTES:-1} =~ ^[1-9][0-9]*$ ]] || die "cannot read MINUTES=$MINUTES; give a whole number, such as 30"
  mapfile -t due < <(due_units "$@")
  for line in "${due[@]}"; do
    read -r unit seconds <<<"$line"
    # The first unit runs in any case, or one that is longer than the limit would never run.
    if [ -n "${MINUTES:-}" ] && $has_run && [ $((SECONDS + seconds)) -gt $((MINUTES * 60)) ]; then continue; fi
    run_unit "$unit"
    has_run=true
  done
  cat "$steps/failed"
  echo "== units"
  report "$@" || echo "'make verify-all' goes on with the others."
  [ ! -s "$steps/failed" ]
}

action=${1:-}
[[ $action = run || $* =~ ^(check|parts)$ ]] || die "usage: scripts/verify_all.sh run [PART...] | check | parts"
if [ "$action" = parts ]; then
  all_units | cut -d / -f 1 | uniq
  exit
fi

parts=("${@:2}")
repeats=
if [ ${#parts[@]} = 0 ]; then
  [ "$action" = check ] || ! is_changed || die "cannot change all parts with one of ${VARIABLES[*]}; name a part in PARTS"
  mapfile -t parts < <(all_units)
elif [ -z "${MINUTES:-}" ]; then
  repeats=1
fi

selected=
for part in "${parts[@]}"; do
  own=$(units_of "$part")
  if [ "$action" = run ] && { [ -z "$own" ] || is_changed; }; then scripts/parts.sh "$part"; else selected+=$own$'\n'; fi
done
mapfile -t units < <(awk 'NF && !seen[$0]++' <<<"$selected")
[ ${#units[@]} -gt 0 ] || exit 0

git rev-parse --git-dir &>/dev/null || die "cannot tell the sources from other files: this is no git checkout"
mkdir -p "$folder"
touch "$results"
if [ "$action" = run ]; then run "${units[@]}"; else report "${units[@]}"; fi
