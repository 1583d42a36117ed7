#!/usr/bin/env bash
# Times builds from an empty home directory and target folder, and prints a table for docs/performance.md.
#
# usage: scripts/bench_builds.sh [ROW...]    (on an idle machine)
#
#   rocksdb   scripts/setup.sh builds RocksDB
#   example   README's first command
#   demo      a complete `make demo` with RocksDB already built
#   job       the first build of the crate that `tidemill new` makes
#   line      a rebuild of that crate with the seven pipelines of client/examples/shop.rs, after a one-line change
#   test      `make test` with RocksDB already built
#
# Rows reuse the toolchain, downloaded crates and, except for the row rocksdb, the cached RocksDB.
# No timing includes a download or depends on another row.
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
rows=("$@")
if [ ${#rows[@]} = 0 ]; then rows=(rocksdb example demo job line test); fi

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
export CARGO_HOME=${CARGO_HOME:-$HOME/.cargo} RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}
cargo fetch --quiet --locked
export CARGO_NET_OFFLINE=true
export XDG_CACHE_HOME=${XDG_CACHE_HOME:-$HOME/.cache}
unset CARGO_INCREMENTAL ROCKSDB_LIB_DIR ROCKSDB_STATIC
mkdir -p "$scratch/home/.cache/tidemill"
export HOME=$scratch/home

# Times a command and prints a table row. Shows the log on failure.
timed() { # WHAT COMMAND...
  local what=$1 wall user sys units
  shift
  TIMEFORMAT='%0R %0U %0S'
  if ! { time "$@" >"$scratch/log" 2>&1; } 2>"$scratch/time"; then
    # The output of failed tests may be far from the end of the log.
    sed -n '/^---- .* stdout ----$/,/^failures:$/p' "$scratch/log" >&2
    tail -n 40 "$scratch/log" >&2
    echo "$what failed, as above says" >&2
    exit 1
  fi
  read -r wall user sys <"$scratch/time"
  units=$(grep -c '^ *Compiling' "$scratch/log" || true)
  printf '| %s | %d | %d min %02d s | %s |\n' "$what" $((user + sys)) $((wall / 60)) $((wall % 60)) "$units"
}

# Builds the command line, which creates the crate for the rows `job` and `line`.
command_line() {
  export CARGO_TARGET_DIR=$scratch/target-tools
  if [ ! -e "$CARGO_TARGET_DIR/debug/tidemill" ]; then
    cargo build --quiet -p tidemill-cli --bin tidemill
  fi
}

# Creates a job with a git dependency, as a user would. Path dependencies would compile incrementally.
new_job() { # FOLDER
  command_line
  "$CARGO_TARGET_DIR/debug/tidemill" new "$1" --tidemill "file://$root#$(git rev-parse HEAD)" >/dev/null
  # Use the tested dependency versions, which are already downloaded.
  cp Cargo.lock "$1/"
  CARGO_NET_OFFLINE=false cargo fetch --quiet --manifest-path "$1/Cargo.toml"
  export CARGO_TARGET_DIR=$1/target
}

echo "| | CPU-seconds | time | crates |"
echo "| --- | --- | --- | --- |"
for row in "${rows[@]}"; do
  export CARGO_TARGET_DIR=$scratch/target-$row
  case $row in
    rocksdb) XDG_CACHE_HOME=$HOME/.cache timed "RocksDB" scripts/setup.sh ;;
    example)
      mkdir -p "$scratch/texts" && cp README.md "$scratch/texts/"
      timed "the word count" cargo run -p tidemill-word-count -- "$scratch/texts" "$scratch/counts"
      ;;
    demo | test)
      scripts/setup.sh 2>/dev/null
      timed "\`make $row\`" make "$row"
      ;;
    job)
      new_job "$scratch/my-job"
      timed "a new job" cargo build --manifest-path "$scratch/my-job/Cargo.toml"
      ;;
    line)
      new_job "$scratch/seven"
      cp client/examples/shop.rs "$scratch/seven/src/main.rs"
      cargo build --quiet --manifest-path "$scratch/seven/Cargo.toml"
      sed -i 's/7_919/7_907/' "$scratch/seven/src/main.rs"
      timed "a changed line among seven pipelines" cargo build --manifest-path "$scratch/seven/Cargo.toml"
      ;;
    *) echo "there is no row $row; $0 begins with a list" >&2; exit 2 ;;
  esac
  rm -rf "$scratch"/target-{example,demo,test}
done
