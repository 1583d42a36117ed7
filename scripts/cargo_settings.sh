# The selections of crates that builds share, and the environments in which Cargo builds them.
#
# usage: source scripts/cargo_settings.sh    (in the repository's root)
# shellcheck disable=SC2034 # The arrays are for the calling script.

CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
debug=$CARGO_TARGET_DIR/debug
release=$CARGO_TARGET_DIR/release

# Another selection of crates may give their dependencies other features, and Cargo would then compile them again.
# `make test` and `make demo` build the first, which tests/features makes a part of the others.
CORE=(--package=tidemill{,-{model,proto,dataflow,coordinator,taskmanager,job-client,cli,demo,tests,simulation}})
for library in lib/*; do CORE+=("--package=tidemill-${library#lib/}"); done
CORE+=(--features tidemill-tests/failpoints)
CORE_TESTS=(--test={cluster,simulation,parsers,tidy})
WORKSPACE=(--workspace --features tidemill-tests/failpoints)
# The drivers of benchmarks are built only for their own tests. Clippy checks them.
EVERYTHING=("${WORKSPACE[@]}" --exclude tidemill-benchmarks)
# This compiles only Tidemill's own crates again.
MUTANTS=("${WORKSPACE[@]}" --features=tidemill-{coordinator,taskmanager,jepsen,tests,simulation}/mutants)
# The benchmarks share one build. Each builds an example, because that too changes the dependencies' features.
BENCHMARKS=(--package=tidemill{,-{coordinator,taskmanager,cli,tests,benchmarks,workloads,jepsen,sql,kafka}} --example generate_text)

# Prepares the machine, and loads the settings that scripts/setup.sh writes.
use_settings() { # env|test-env
  scripts/setup.sh
  # shellcheck source=/dev/null
  source "$CARGO_TARGET_DIR/tidemill-$1.sh"
}
