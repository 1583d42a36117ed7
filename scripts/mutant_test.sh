# Decides whether a test finds a known bug. The caller defines `run_tests FILTER`, which prints what Cargo's tests do.
#
# usage: source scripts/mutant_test.sh
#   passes_alone TEST         exits unless a test has this name, and passes without any bug
#   is_found_by MUTANT TEST   also exits unless that test fails with the bug

die() { echo "$*" >&2; exit 1; }
declare -A passed_tests

passes_alone() {
  local output
  [ -z "${passed_tests[$1]:-}" ] || return 0
  output=$(run_tests "$1" 2>&1) || die "$output"$'\n'"cannot judge by the test $1: it fails without a bug"
  grep -q '^test result: ok\. [1-9]' <<<"$output" || die "cannot find the test $1; correct its name"
  passed_tests[$1]=yes
}

is_found_by() {
  local output
  passes_alone "$2"
  if output=$(TIDEMILL_MUTANT=$1 run_tests "$2" 2>&1); then die "$1 SURVIVED the test $2"; fi
  # An unknown bug, or a program that cannot start, would fail any test.
  ! grep -q 'cannot find mutant' <<<"$output" || die "cannot find the mutant $1; correct its name"
  grep -q '^test result: FAILED' <<<"$output" || die "$output"$'\n'"cannot judge $1: the test $2 has no result"
  echo "$1 is found by the test $2"
}
