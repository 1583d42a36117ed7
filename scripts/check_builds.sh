#!/usr/bin/env bash
# Checks that the documented builds have no warnings. Covers a program in a separate workspace with each feature of
# `tidemill`, and each crate installed with `cargo install`.
#
# usage: scripts/check_builds.sh    (after scripts/setup.sh; with the versions of Cargo.lock)
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
target=${CARGO_TARGET_DIR:-$PWD/target}
case $target in /*) ;; *) target=$PWD/$target ;; esac

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
mkdir "$scratch/src"
cp Cargo.lock "$scratch/"
cat >"$scratch/Cargo.toml" <<END
[package]
name = "someones-job"
version = "0.1.0"
edition = "2024"

[dependencies]
tidemill = { path = "$root/client" }

[features]
cli = ["tidemill/cli"]
s3 = ["tidemill/s3"]
tls = ["tidemill/tls"]
rocksdb = ["tidemill/rocksdb"]

# Match the main workspace's profile to reuse its build outputs.
[profile.dev]
debug = "line-tables-only"

[workspace]
END
cat >"$scratch/src/main.rs" <<'END'
fn main() -> Result<(), tidemill::Error> {
    let env = tidemill::Environment::from_args()?;
    env.generate_sequence(0..10, None).print();
    env.execute("ten numbers")?;
    Ok(())
}
END

failed=0
check() { # WHAT FOLDER ARGUMENT...
  local what=$1 folder=$2 output
  shift 2
  if ! output=$(cd "$folder" && CARGO_TARGET_DIR=$target cargo check "$@" 2>&1); then
    echo "FAILED   $what"
  elif grep -q '^warning' <<<"$output"; then
    echo "WARNINGS $what"
  else
    echo "ok       $what"
    return
  fi
  grep -E -A 12 '^(warning|error)' <<<"$output" || true
  failed=1
}

check "a program with default features" "$scratch"
for feature in s3 tls cli rocksdb; do check "a program with the feature $feature" "$scratch" --features "$feature"; done
check "tidemill-taskmanager" "$root" -p tidemill-taskmanager
check "tidemill-coordinator with the feature raft" "$root" -p tidemill-coordinator --features raft
exit "$failed"
