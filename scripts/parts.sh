#!/usr/bin/env bash
# Builds and runs one of the longer checks, or renews recorded files. `make help-all` prints the comments with `##`.
#
# usage: [VARIABLE=VALUE...] scripts/parts.sh PART    (`make verify-all PARTS=PART` calls it)
# shellcheck disable=SC2086 # FILTER is a list of words.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/packages.sh
source scripts/cargo_settings.sh

FILTER=${FILTER:-}

build() { # WHAT
  scripts/build.sh "$1"
  use_settings test-env
}

use_previous_release() {
  TIDEMILL_RELEASES_DIR=$(scripts/earlier_releases.sh programs)
  export TIDEMILL_RELEASES_DIR
}

matrix() { scripts/contain.sh --strict "$debug/tidemill-matrix" "$@"; }

case ${1:-} in
  test-repeats) ## Run the further kills, heavy loads, long outages and documented examples; FILTER=security::.
    scripts/requirements.sh all
    use_settings test-env
    use_previous_release
    make test-all SUITE=repeats
    ;;
  test-upgrade) ## Take over from the previous release, which is built from git.
    use_settings test-env
    use_previous_release
    cargo build "${CORE[@]}" --profile test --bins --test cluster
    cargo test "${CORE[@]}" --test cluster releases::
    ;;
  test-fresh) ## Run the README's commands on a clone in a minimal Debian system; needs root.
    scripts/test_fresh.sh
    ;;
  test-failpoints) ## Run only the tests that inject crashes, panics and errors at fail points.
    build programs
    cargo test "${EVERYTHING[@]}" --test cluster -- failpoints:: checkpoint_windows:: sinks::
    ;;
  test-operations) ## Test causes, REST and the dashboard with a browser and Flink's tools; FILTER=rest selects a file.
    build programs
    scripts/operations.sh test $FILTER
    ;;
  test-cgroups) ## Run the tests of executors' control groups in an emulated machine.
    build programs
    scripts/test_cgroups.sh "${EVERYTHING[@]}"
    ;;
  test-install) ## Follow docs/install.md with the package, the archive and Compose, in containers; needs root.
    build programs
    scripts/test_install.sh full
    ;;
  test-chart) ## Install, upgrade and repair the Helm chart under Kubernetes' controllers; needs root.
    build programs
    scripts/test_chart.sh full
    ;;
  connectors) ## Run only the connectors' tests against real servers; FILTER=kafka selects tests.
    build programs
    scripts/connector_servers.sh
    cargo test "${EVERYTHING[@]}" --test connectors -- --test-threads 3 --skip slow:: ${FILTER:+--nocapture} $FILTER
    ;;
  connectors-slow) ## Run the connectors' tests that need three brokers, access rules or quotas.
    build programs
    scripts/connector_servers.sh
    cargo test "${EVERYTHING[@]}" --test connectors -- --test-threads 2 slow::
    ;;
  matrix) ## Compare every operator in every setting with a reference; FILTER='join failure' selects a subset.
    scripts/build.sh programs
    matrix $FILTER
    ;;
  matrix-stored) ## Restore all snapshots of operators that releases have recorded; FILTER=rocksdb selects a subset.
    scripts/build.sh programs
    for archive in tests/matrix/golden/*; do matrix --restore "$archive" $FILTER; done
    ;;
  sim-pairs) ## Simulate all pairs of aimed faults, with deadlines for progress; ROUNDS=27 covers all their moments.
    scripts/build.sh programs
    "$debug/tidemill-sim" --pairs "${ROUNDS:-1}"
    ;;
  sim-soak) ## Simulate many seeds in a release build; COUNT=20000, FIRST=n sets the first seed.
    use_settings env
    cargo run -q --release -p tidemill-simulation -- --first "${FIRST:-0}" --count "${COUNT:-20000}"
    ;;
  chaos-random) ## Run all faults at random, ten minutes a run, every other with TLS; RUNS=12, SEED=n is the first seed.
    scripts/build.sh programs
    first=${SEED:-$RANDOM}
    for ((seed = first; seed < first + ${RUNS:-12}; seed++)); do
      if ((seed % 2)); then secured=--secured; else secured=; fi
      "$debug/tidemill-jepsen" run --suite random --time 600 --seed $seed $secured
    done
    ;;
  mutants) ## Inject known bugs one at a time and report the invariant or test that detects each; KINDS=servers.
    scripts/requirements.sh connectors
    use_settings test-env
    exec scripts/contain.sh scripts/mutants.sh "${KINDS:-simulation servers dataflow}" "${MUTANTS[@]}"
    ;;
  chaos-mutants) ## Inject known bugs into real processes and verify that the expected checker detects each.
    scripts/requirements.sh connectors
    use_settings test-env
    cargo build "${MUTANTS[@]}" --profile test --example word_count --bin=tidemill{,-{coordinator,taskmanager,jepsen,jepsen-job}}
    cargo build -p tidemill-chaos
    "$debug/tidemill-jepsen" mutants ${SHARD:+--shard "$SHARD"}
    ;;
  fuzz) ## Run libFuzzer on each parser; DURATION=60 seconds each, FILTER='csv frames' selects a subset.
    use_settings env
    scripts/fuzz.sh "${DURATION:-60}" $FILTER
    ;;
  verify-builds) ## Check users' builds: jobs with each feature and the installed programs, with the newest crates.
    use_settings env
    scripts/check_builds.sh
    ;;
  verify-speed) ## Count the instructions of eight workloads beside a release; fails at 3 % more; RELEASE=newest.
    scripts/setup.sh
    scripts/beside_release.sh instructions "${RELEASE:-newest}"
    ;;
  verify-unsafe) ## Run the tests of unsafe code under valgrind.
    scripts/connector_servers.sh
    build tests
    exec scripts/contain.sh scripts/verify_unsafe.sh "${EVERYTHING[@]}"
    ;;
  advisories) ## Look up the dependencies in the RustSec database; needs the internet.
    checkers=$(scripts/checkers.sh)
    PATH=$PATH:$checkers cargo deny --workspace check advisories
    ;;
  pictures) ## Renew the README's picture of the dashboard; FOLDER=... also takes every page at several sizes.
    build programs
    scripts/operations.sh pictures "${FOLDER:-}"
    ;;
  record-flink) ## Record Flink's answers to the expressions and queries of SQL's tests.
    scripts/bench_peers.sh "$CARGO_TARGET_DIR/bench/peers"
    env -C sql/program/tests/flink "$CARGO_TARGET_DIR/bench/peers/flink-sql-recorder"
    ;;
  record-snapshots) ## Record and restore a release's snapshots, as `make release` does; COMMIT names them.
    [ -n "${COMMIT:-}" ] || die "cannot name the snapshots: set COMMIT"
    scripts/requirements.sh all
    scripts/build.sh tests
    matrix --record "tests/matrix/golden/$COMMIT.tar.xz"
    TIDEMILL_RECORD_DIR=$PWD/connectors/tests/golden/$COMMIT TIDEMILL_RECORD_COMMIT=$COMMIT \
      make test-all SUITE='extended repeats' FILTER=stored::record
    make test-all SUITE=extended FILTER=stored
    ;;
  *) die "cannot run the part '${1:-}' alone; 'make help-all' lists the parts with their variables" ;;
esac
