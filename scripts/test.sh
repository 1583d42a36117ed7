#!/usr/bin/env bash
# Runs the tests that tests/suites.txt assigns to the given suites. Ends with the suites left out, and the counts.
#
# usage: scripts/test.sh SUITES FILTER 'TARGET_OPTION...' CARGO_ARGUMENT...    (`make test` and `make test-all` call it)
#   FILTER          a part of the tests' names; empty selects all
#   SHARD           a variable such as 2/3, which selects every third test, from the second on
#   TARGET_OPTION   Cargo's options that select the test programs, such as --tests
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/steps.sh

suites=$1
filter=$2
read -r -a targets <<<"$3"
shift 3
[[ ${SHARD:=1/1} =~ ^[1-9][0-9]*/[1-9][0-9]*$ ]] && [ "${SHARD%/*}" -le "${SHARD#*/}" ] ||
  { echo "cannot read SHARD=$SHARD; write the second of three parts as 2/3" && exit 2; }

# A program that hangs is ended, and its output then names the test. On a slow machine, the longest needs over half of this.
limit=45m
if [[ " $suites " == *" repeats "* ]]; then limit=120m; fi

# Cargo would run the programs one after another. With this runner, it lists each program's folder and path instead.
runner='["sh", "-c", "printf \"%s\\t%s\\n\" \"$PWD\" \"$0\""]'
cargo test --config "target.$(rustc --print host-tuple).runner = $runner" "$@" "${targets[@]}" >"$steps/programs"
# The test program of a macro crate links Rust's standard library dynamically.
LD_LIBRARY_PATH=$(rustc --print target-libdir)${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}
export LD_LIBRARY_PATH
while IFS=$'\t' read -r _ program; do
  "$program" --list | sed -n "s/^\(.*\): test$/${program##*/} \1/p"
done <"$steps/programs" >"$steps/all"
awk -v suites="$suites" -v filter="$filter" -f scripts/select_tests.awk tests/suites.txt "$steps/all" |
  awk -v number="${SHARD%/*}" -v count="${SHARD#*/}" '(NR - 1) % count + 1 == number' >"$steps/selected"

# The option for each test's time is unstable. The variable unlocks it, and names no crate that a test might compile.
unlock=RUSTC_BOOTSTRAP=no_crate
timing=(-Zunstable-options --report-time)
env "$unlock" "$(head -n 1 "$steps/programs" | cut -f 2)" "${timing[@]}" --list &>/dev/null || timing=()

# Many tests provoke warnings, so a program's standard error shows only if it fails. Skipped checks always show.
without_warnings() {
  local errors status=0
  errors=$(mktemp -p "$steps")
  "$@" 2>"$errors" || status=$?
  if [ $status = 0 ]; then grep -a -o 'SKIPPED.*' "$errors" || true; else cat "$errors"; fi
  return $status
}

# Runs the programs whose names match the pattern, one after another. The lane that comes first takes a program.
lane() {
  local pattern=$1 folder program name tests
  while IFS=$'\t' read -r folder program; do
    name=$(basename "${program%-*}")
    # shellcheck disable=SC2053 # The pattern is a glob.
    [[ $name == $pattern ]] && mkdir "$steps/taken-${program##*/}" 2>/dev/null || continue
    mapfile -t tests < <(sed -n "s/^${program##*/} //p" "$steps/selected")
    [ ${#tests[@]} -gt 0 ] || continue
    step "$name" without_warnings scripts/contain.sh --strict env -C "$folder" CARGO_MANIFEST_DIR="$folder" "$unlock" \
      timeout --foreground "$limit" "$program" "${timing[@]}" --exact "${tests[@]}"
  done <"$steps/programs"
}

# A running cluster uses processor time even while its test waits. Beside other programs, the cluster tests would wait
# longer, and so need more of it in all. If `nproc` overstates the cores, the surplus threads wait in `await_cluster_turn`.
RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) + 1))} lane cluster
others='!(connectors|replicas|agent)'
lane "$others" &
lane '@(connectors|replicas|agent)'
if [[ " $suites " == *" repeats "* && $SHARD == 1/* ]]; then
  step "documentation tests" nice cargo test --no-fail-fast "$@" --doc -- "$filter"
fi
if [[ " $suites " == *" extended "* && $SHARD == 1/* ]]; then
  step "without fail points" cargo test -p tidemill-failpoint --lib -- "$filter"
fi
lane "$others"
wait

echo "== slowest tests"
sed -n 's/^test \(.*\) \.\.\. .*<\([0-9]*\)\.[0-9]*s>$/\2 \1/p' "$steps/log" | sort -rn | awk 'NR <= 10 { printf "%5d s  %s\n", $1, $2 }'
status=0
finish || status=1
echo "== suites left out"
awk -v suites=" $suites " '/^[a-z]+: / && !index(suites, " " substr($1, 1, length($1) - 1) " ")' tests/suites.txt

read -r passed failed < <(awk '/^test result:/ { passed += $4; failed += $6 } END { print passed + 0, failed + 0 }' "$steps/log")
if [ $((status + passed)) = 0 ]; then
  echo "error: no test of '$suites' has '$filter' in its name; try the suites that were left out"
  exit 1
fi
# A program that crashed, hung or left something behind reports no failed test.
echo "$passed passed, $((failed > 0 ? failed : status)) failed"
exit $status
