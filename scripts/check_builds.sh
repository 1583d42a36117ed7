#!/usr/bin/env bash
# Checks that the documented builds have no warnings: a job in its own repository with each feature of `tidemill` and
# with the connectors, and the programs of `cargo install`. Like those builds, it ignores Cargo.lock and takes the
# newest crates. The tutorial's test builds a job with default features.
#
# usage: scripts/check_builds.sh    (`make verify-all PARTS=verify-builds`)
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"
mkdir src .cargo
# Checking needs no librdkafka, which takes minutes to compile.
printf '[target.%s.rdkafka]\nrustc-link-lib = []\n' "$(rustc --print host-tuple)" >.cargo/config.toml
echo 'fn main() {}' >src/main.rs

# Prints a dependency on the crate in a folder.
path() { # FOLDER [FEATURES]
  echo "$(sed -n '0,/^name = /s/^name = "\(.*\)"/\1/p' "$root/$1/Cargo.toml") = { path = \"$root/$1\", features = [${2:-}] }"
}

failed=0
check() { # WHAT DEPENDENCIES [CARGO_ARGUMENT...]
  local what=$1 output verdict=ok started=$SECONDS
  cat >Cargo.toml <<END
[package]
name = "someones-job"
edition = "2024"

[dependencies]
$2

[profile.dev]
debug = false

[workspace]
END
  shift 2
  if ! output=$(cargo check "$@" 2>&1) || grep -q '^warning' <<<"$output"; then
    verdict=FAILED failed=1
  fi
  printf '%-6s %3d s  %s\n' $verdict $((SECONDS - started)) "$what"
  grep -E -A 12 '^(warning|error)' <<<"$output" || true
}

connectors=$(for manifest in "$root"/connectors/*/Cargo.toml; do
  grep -q '^publish = false' "$manifest" || path "connectors/$(basename "$(dirname "$manifest")")"
done)

check "a job with the feature tls" "$(path client '"tls"')"
check "a job with the other features and the connectors" "$(path client '"s3", "rocksdb"')"$'\n'"$connectors"
check "the command line" "$(path client/cli)" -p tidemill-cli --bins
check "the task manager" "$(path taskmanager)" -p tidemill-taskmanager --bins
check "SQL" "$(path sql/program)" -p tidemill-sql --bins
check "the coordinator" "$(path coordinator '"raft"')" -p tidemill-coordinator --bins
exit "$failed"
