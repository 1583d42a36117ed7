#!/usr/bin/env bash
# Builds programs without optimisation into target/debug. Each build goes on from the others.
#
# usage: scripts/build.sh WHAT...
#   demo       the command line, both servers, the demo and the word count
#   chaos      what `tidemill chaos` and `tidemill-jepsen` need
#   sql        what `tidemill sql` needs
#   core       the tests of `make test`
#   programs   all programs that tests start
#   tests      these programs and the gate's tests
#   all        also the benchmarks' drivers and all examples
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/packages.sh
source scripts/cargo_settings.sh

NAMES='demo|chaos|sql|core|programs|tests|all'
[[ "$* " =~ ^(($NAMES) )+$ ]] || die "cannot build '$*'; choose from: ${NAMES//|/ }"

CLUSTER=(--bin=tidemill{,-coordinator,-taskmanager})
# Clippy checks the other examples.
PROGRAMS=(--lib --bins --example={generate_text,primes,service,fake_executor,own_sql})

# Cargo chooses the tests' features as soon as it builds an example or a test.
build() { cargo build --profile test --example word_count "$@"; }

use_settings test-env
for what in "$@"; do
  [[ $what =~ ^(demo|chaos|core)$ ]] || scripts/requirements.sh connectors
  case $what in
    demo) build "${CORE[@]}" "${CLUSTER[@]}" --bin=tidemill-{demo,demo-job} --example generate_text ;;
    chaos)
      build "${EVERYTHING[@]}" "${CLUSTER[@]}" --bin=tidemill-{jepsen,jepsen-job}
      cargo build -p tidemill-chaos
      ;;
    sql) build "${EVERYTHING[@]}" --bin=tidemill{,-sql} ;;
    core) build "${CORE[@]}" --bins "${CORE_TESTS[@]}" ;;
    programs) build "${EVERYTHING[@]}" "${PROGRAMS[@]}" ;;
    tests) build "${EVERYTHING[@]}" "${PROGRAMS[@]}" --tests ;;
    all) cargo build --profile test "${WORKSPACE[@]}" --lib --bins --examples --tests ;;
  esac
done
