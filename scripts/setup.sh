#!/usr/bin/env bash
# Prepares this machine to build Tidemill, and writes the build settings to an environment file.
#
# usage: scripts/setup.sh    (each build calls it first; fast when nothing is missing)
#
# 1. Tools: Rust, a C++ compiler and libclang (scripts/requirements.sh).
# 2. RocksDB's static library, built once (scripts/build_rocksdb.sh) and shared by all profiles and target folders.
#    ROCKSDB_LIB_DIR selects an existing library instead.
# 3. $CARGO_TARGET_DIR/tidemill-env.sh: `export` lines to be sourced before calling cargo by hand.
#    tidemill-test-env.sh adds the settings of the tests, which must not reach a release build.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/build_rocksdb.sh

target=${CARGO_TARGET_DIR:-$PWD/target}
case $target in /*) ;; *) target=$PWD/$target ;; esac

build_settings() {
  echo "# Written by scripts/setup.sh; source it before calling cargo by hand."
  printf 'export CARGO_TARGET_DIR=%q ROCKSDB_LIB_DIR=%q\n' "$target" "$rocksdb"
  if [ -e "$rocksdb/librocksdb.a" ]; then echo "export ROCKSDB_STATIC=1"; fi
}

test_settings() {
  build_settings
  cat <<'END'
# Without this, librdkafka's build optimises even for a debug build, and takes minutes.
export CFLAGS=${CFLAGS:--O0 -g0}
# Huge pages speed up the compiler, whose allocator reads this.
export MALLOC_CONF=${MALLOC_CONF:-thp:always,dirty_decay_ms:60000}
# Tests start the built programs and the S3 server.
export TIDEMILL_BIN_DIR=$CARGO_TARGET_DIR/debug PATH=$PATH:$HOME/.cache/tidemill/servers
END
}

# Replaces a file in one step, because another build may be reading it.
replace() { cat >"$1.$$" && mv "$1.$$" "$1"; }

scripts/requirements.sh build
if [ -z "${ROCKSDB_LIB_DIR:-}" ]; then
  find_rocksdb
elif [ -e "$ROCKSDB_LIB_DIR/librocksdb.a" ] || [ -e "$ROCKSDB_LIB_DIR/librocksdb.so" ]; then
  rocksdb=$ROCKSDB_LIB_DIR
else
  die "ROCKSDB_LIB_DIR is $ROCKSDB_LIB_DIR, which has no librocksdb.a: unset it to have RocksDB built"
fi
mkdir -p "$target"
build_settings | replace "$target/tidemill-env.sh"
test_settings | replace "$target/tidemill-test-env.sh"
