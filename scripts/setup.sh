#!/usr/bin/env bash
# Prepares this machine to build Tidemill, and writes the build settings to an environment file.
#
# usage: scripts/setup.sh    (the Makefile calls it before every build; fast when nothing is missing)
#
# 1. Tools: cargo, a C++ compiler and libclang (RocksDB's bindings are made from its headers). On Debian and its
#    derivatives, installs missing packages as root or with passwordless sudo. Elsewhere, lists them.
# 2. RocksDB's static library, built once (scripts/build_rocksdb.sh) and shared by all profiles and target folders.
#    ROCKSDB_LIB_DIR selects an existing library instead.
# 3. $CARGO_TARGET_DIR/tidemill-env.sh: `export` lines to be sourced before calling cargo by hand.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/build_rocksdb.sh

target=${CARGO_TARGET_DIR:-$PWD/target}
case $target in /*) ;; *) target=$PWD/$target ;; esac
environment=$target/tidemill-env.sh

have_libclang() {
  if [ -n "${LIBCLANG_PATH:-}" ]; then return 0; fi
  # Ordinary users often lack /sbin in PATH, and ldconfig may be missing. Ignore libclang-cpp,
  # a different library that other packages install.
  local known
  known=$({
    (ldconfig -p || /sbin/ldconfig -p || true) 2>/dev/null
    compgen -G '/usr/lib/llvm-*/lib/libclang*.so*' || true
  } | grep -v 'libclang-cpp' | grep -c 'libclang[-.]' || true)
  [ "$known" -gt 0 ]
}

check_tools() {
  if ! command -v cargo >/dev/null && [ -x "$HOME/.cargo/bin/cargo" ]; then
    die "cargo is in $HOME/.cargo/bin, which is not in PATH: run '. \"$HOME/.cargo/env\"' first"
  fi
  command -v cargo >/dev/null || die "cargo is missing: install Rust as https://rustup.rs says, then try again"
  local missing=()
  command -v c++ >/dev/null || command -v "${CXX:-c++}" >/dev/null || missing+=(g++)
  command -v cc >/dev/null || command -v "${CC:-cc}" >/dev/null || missing+=(gcc)
  have_libclang || missing+=(libclang-dev)
  if [ ${#missing[@]} -gt 0 ]; then install_packages "${missing[@]}"; fi
}

write_environment() {
  mkdir -p "$target"
  {
    echo "# Written by scripts/setup.sh; source it before calling cargo by hand."
    printf 'export CARGO_TARGET_DIR=%q ROCKSDB_LIB_DIR=%q\n' "$target" "$rocksdb"
    if [ -e "$rocksdb/librocksdb.a" ]; then echo "export ROCKSDB_STATIC=1"; fi
  } >"$environment.$$"
  # An unchanged file is left alone.
  if cmp -s "$environment.$$" "$environment"; then rm "$environment.$$"; else mv "$environment.$$" "$environment"; fi
}

check_tools
if [ -z "${ROCKSDB_LIB_DIR:-}" ]; then
  find_rocksdb
elif [ -e "$ROCKSDB_LIB_DIR/librocksdb.a" ] || [ -e "$ROCKSDB_LIB_DIR/librocksdb.so" ]; then
  rocksdb=$ROCKSDB_LIB_DIR
else
  die "ROCKSDB_LIB_DIR is $ROCKSDB_LIB_DIR, which has no librocksdb.a: unset it to have RocksDB built"
fi
write_environment
