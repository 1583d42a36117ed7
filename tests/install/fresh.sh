#!/usr/bin/env bash
# Types the commands of the README and docs/setup.md as a newcomer would. scripts/test_fresh.sh starts this as process 1 of a minimal system.
set -euo pipefail
[ $$ = 1 ] || { echo "cannot run outside a system of its own: use 'make verify-all PARTS=test-fresh'" && exit 2; }
cd "$(dirname "$0")/../.."
TMPDIR=/var/tmp source scripts/steps.sh

useradd user
AS_USER=(setpriv --reuid user --regid user --clear-groups env PATH=/opt/rust/bin:/usr/bin)

# Expects one message with all the words, before anything is compiled.
is_refused() { # TARGET WORD...
  local output word
  if output=$("${AS_USER[@]}" make "$1" 2>&1); then return 1; fi
  echo "$output"
  for word in "${@:2}"; do grep -q -F "$word" <<<"$output" || return; done
  [ ! -e target/debug ]
}

counts_words() {
  "${AS_USER[@]}" bash -c "$(grep -m 1 '^cargo run -p tidemill-word-count' docs/setup.md)" &&
    grep -r -E '^license [0-9]+$' /tmp/word-counts && rm -r /tmp/word-counts
}

# Prints the first block of commands below a heading of the README.
readme_commands() { # HEADING
  awk -v heading="## $1" '$0 == heading { below = 1 } on && /^```/ { exit } on; below && /^```sh$/ { on = 1 }' README.md
}

tests_failover() {
  "${AS_USER[@]}" bash -ec "$(readme_commands 'Test failover')" | tee /run/chaos.log &&
    grep -q '^PASSED' /run/chaos.log && rm -r /tmp/my-job /tmp/tidemill-jepsen-*
}

queries() {
  "${AS_USER[@]}" bash -ec "PATH=\$PWD/target/debug:\$PATH; $(readme_commands 'Submit jobs')" | grep -F '| /bin/bash'
}

tests_while_apt_is_locked() {
  apt-get -qq update -o APT::Update::Pre-Invoke::='touch /run/apt-locked; sleep 10' &
  until [ -e /run/apt-locked ]; do sleep 0.1; done
  make test 2>&1 | tee /run/test.log && grep -q 'waiting for apt' /run/test.log
}

built_processes() { grep -l -a -E "^($PWD/targe[t]|tidemil[l])" /proc/[0-9]*/cmdline 2>/dev/null; }

is_clean() {
  local left
  left=$(find /tmp /dev/shm -mindepth 1 -maxdepth 2; built_processes)
  echo "$left"
  [ -z "$left" ]
}

# Sends Ctrl-C's signal to the command's process group while a task manager runs.
is_clean_after_ctrl_c() {
  setsid env --default-signal=INT "${AS_USER[@]}" "$@" &
  until grep -q -a -s 'debug/tidemill-taskmanage[r]' /proc/[0-9]*/cmdline; do
    kill -0 $! || return
    sleep 0.1
  done
  kill -INT -- -$!
  if wait $!; then return 1; fi
  for _ in {1..30}; do is_clean >/dev/null && return; sleep 1; done
  is_clean
}

chown -R user: "$HOME"
step "user: make test names its tools" is_refused test g++ libclang-dev
step "user: make test-all names its tools" is_refused test-all g++ libclang-dev libssl-dev maven postgresql micromamba
step "user: word count" counts_words

rm -rf target
chown -R root: "$HOME"
step "root: first make test" tests_while_apt_is_locked
step "root: make demo" make demo
step "root: SQL's libraries" scripts/requirements.sh connectors
step "root: cargo build" cargo build
step "root: cargo test" cargo test --no-fail-fast

chown -R user: "$HOME"
step "user: cargo test" "${AS_USER[@]}" cargo test --no-fail-fast
step "user: make test" "${AS_USER[@]}" make test
step "user: make demo" "${AS_USER[@]}" make demo
step "user: chaos test of a new job" tests_failover
step "user: SQL query" queries
step "nothing was optimised" test ! -e target/release
step "nothing is left" is_clean
step "Ctrl-C during make test" is_clean_after_ctrl_c make test
step "Ctrl-C during make demo" is_clean_after_ctrl_c make demo
finish
