#!/usr/bin/env bash
# The gate: runs every check, also after a failure other than the build's, and prints each step's time.
#
# usage: scripts/verify.sh CARGO_ARGUMENT...    (`make verify` prepares the machine first)
#   STAGES                  runs only some of these: lints programs tests chaos
#   TIDEMILL_RELEASES_DIR   a folder with COMMIT/stored.tar.xz for each release, COMMIT/bin.tar.xz for the previous one,
#                           and `try.sh COMMIT BIN_DIR`
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/steps.sh

programs=$CARGO_TARGET_DIR/debug
releases=${TIDEMILL_RELEASES_DIR:-}

# Tries the new programs on each release's stored data, and beside the previous release's processes.
try_releases() {
  local archive commit
  if [ -z "$releases" ]; then
    step releases echo "SKIPPED: TIDEMILL_RELEASES_DIR is not set"
    return
  fi
  for archive in "$releases"/*/stored.tar.xz; do
    commit=$(basename "$(dirname "$archive")")
    {
      step "release $commit" "$releases/try.sh" "$commit" "$programs"
      step "rebuilt job of $commit" scripts/try_stored_job.sh "$commit" "$programs"
    } &
  done
  wait
}

# A prebuilt or cached library leaves the RocksDB build untested, so compile a few of its files.
build_some_of_rocksdb() {
  nice bash -euo pipefail -c 'source scripts/build_rocksdb.sh; build_rocksdb "$0" "^util/[a-c]"' "$(mktemp -d -p "$steps")"
}

check_sources() {
  step formatting cargo fmt --all --check
  step "shell lints" shellcheck --severity=warning --shell=bash --external-sources .ci/run scripts/*.sh tests/install/*.sh
  step "lints of shipped scripts" shellcheck --severity=warning packaging/{archive/*.sh,debian/p*,helm/tidemill/{.,files}/*.sh}
  step workflows actionlint .github/workflows/*.yml
  step version scripts/release.sh check
  step "Python lints and types" scripts/check_python.sh
  step "JavaScript lints and types" scripts/operations.sh lint
  step "licences and sources" cargo deny --workspace --locked check licenses bans sources
}

check_rust() { # CARGO_ARGUMENT...
  # This is what `cargo clippy -- -D warnings` sets. With it, the documentation reuses the crates that Clippy has checked.
  local with_clippy=(env RUSTC_WORKSPACE_WRAPPER=clippy-driver CLIPPY_ARGS=-Dwarnings nice)
  step clippy "${with_clippy[@]}" cargo check "$@" --all-targets
  # A job or a service gets the client without the features of the command line.
  step "default features" nice cargo check -p tidemill-word-count
  # With an example, Cargo chooses the tests' features.
  step documentation env RUSTDOCFLAGS='-D warnings' "${with_clippy[@]}" cargo doc "$@" --no-deps --lib --example word_count
}

try_programs() {
  step metrics scripts/check_metrics.sh
  # The browser's many pages and Flink's tools are left to the part test-operations.
  step operations env TIDEMILL_BIN_DIR="$programs" scripts/operations.sh test causes reshapes rest submissions
  step package env TIDEMILL_BIN_DIR="$programs" scripts/test_install.sh quick
  step chart scripts/test_chart.sh quick
  try_releases
  step demo make demo
  step "RocksDB's build" build_some_of_rocksdb
}

stages=${STAGES:-lints programs tests chaos}
for stage in $stages; do
  [[ $stage =~ ^(lints|programs|tests|chaos)$ ]] || { echo "cannot find the stage $stage in $0" && exit 2; }
done
has_stage() { [[ " $stages " == *" $1 "* ]]; }

# The compiler runs beside the downloads.
if [ "$stages" != lints ]; then step build scripts/build.sh tests & fi
step servers scripts/connector_servers.sh
step "browser and Flink" scripts/operations.sh install
if has_stage lints; then check_sources; fi
wait
# The later steps would wait for programs that do not exist.
if grep -q -x "FAILED: build" "$steps/failed"; then finish; fi

# These steps mostly wait, so the compiler runs beside them.
if has_stage programs; then try_programs & fi
if has_stage lints; then check_rust "$@"; fi
wait

if has_stage tests; then
  step "core tests" make test
  step "extended tests" make test-all SUITE=extended
fi
# The chaos run is alone, because it repeats each phase that a busy machine spoils.
if has_stage chaos; then step chaos make chaos SUITES=smoke; fi
step "skipped checks" scripts/check_skips.sh "$steps/log"
finish
echo "all steps passed"
