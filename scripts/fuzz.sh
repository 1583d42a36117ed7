#!/usr/bin/env bash
# Runs libFuzzer on Tidemill's own parsers, with stable Rust. A failing input stays in the corpus folder as crash-*.
#
# usage: scripts/fuzz.sh SECONDS [TARGET...]
set -euo pipefail
cd "$(dirname "$0")/.."

seconds=$1
shift
targets=${*:-$(sed -n 's/.*Target { name: "\([a-z]*\)".*/\1/p' tests/tests/parsers/targets.rs)}
folder=$(realpath -m "${CARGO_TARGET_DIR:-target}/fuzz")
host=$(rustc --print host-tuple)

flags=-Cpasses=sancov-module
for option in level=4 inline-8bit-counters pc-table trace-compares; do flags+=" -Cllvm-args=-sanitizer-coverage-$option"; done
# Use the product's versions of all dependencies.
cp Cargo.lock tests/fuzz/
# With an explicit target, build scripts are not instrumented.
RUSTFLAGS=$flags cargo build --manifest-path tests/fuzz/Cargo.toml --target "$host" --target-dir "$folder"

for target in $targets; do
  echo "== $target"
  mkdir -p "$folder/corpus/$target"
  (cd "$folder/corpus/$target" && FUZZ_TARGET=$target "$folder/$host/debug/tidemill-fuzz" . \
    -max_total_time="$seconds" -timeout=10 -verbosity=0 -print_funcs=0 -print_final_stats=1)
done
