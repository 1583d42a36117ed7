# Prints the tests of some suites. Fails if a rule of those suites matches no test, as after a test was renamed.
#
# usage: awk -v suites='SUITE...' -v filter=TEXT -f scripts/select_tests.awk tests/suites.txt TESTS
#   TESTS   a line `PROGRAM-HASH NAME` for each test

function is_chosen(name) { return index(" " suites " ", " " name " ") }

FNR == NR {
  if (NF >= 2 && $1 ~ /^[a-z]+$/) {
    rules++
    suite[rules] = $1
    program[rules] = $2
    prefix[rules] = $3
  }
  next
}

{
  name = $1
  sub(/-[^-]*$/, "", name)
  for (rule = 1; rule <= rules; rule++) {
    if ((program[rule] == name || program[rule] == "*") && substr($2, 1, length(prefix[rule])) == prefix[rule]) break
  }
  matched[rule] = 1
  if (is_chosen(suite[rule]) && (filter == "" || index($2, filter))) print
}

END {
  for (rule = 1; rule <= rules; rule++) {
    if (is_chosen(suite[rule]) && !matched[rule]) {
      print "error: no test matches this rule of tests/suites.txt: " suite[rule], program[rule], prefix[rule] >"/dev/stderr"
      status = 1
    }
  }
  exit status
}
