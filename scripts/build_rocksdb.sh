# Builds RocksDB's static library from the sources in the crate librocksdb-sys.
#
# usage: source scripts/build_rocksdb.sh
#   find_rocksdb                     sets `rocksdb` to the library's folder, building the library if missing
#   build_rocksdb FOLDER [PATTERN]   builds the library in FOLDER from the files that match PATTERN
#
# The crate's build script compiles each file separately, which takes five times as long.
# Include folders and definitions match that script.
#   CXX, CXXFLAGS, AR   compiler, extra compiler flags, archiver
source scripts/compile_units.sh
source scripts/packages.sh

find_rocksdb() {
  local version features key cache=${XDG_CACHE_HOME:-$HOME/.cache}/tidemill/rocksdb
  # The version in Cargo.lock, such as 0.19.0+11.8.1.
  version=$(awk '/^name = "librocksdb-sys"/ { getline; gsub(/[^0-9.+]/, ""); print; exit }' Cargo.lock)
  [ -n "$version" ] || die "Cargo.lock names no librocksdb-sys"
  features=$(rocksdb_features)
  # Reuse the library cached by release 0.1, which the crate's build script built with these features.
  rocksdb=$cache/$version
  if [ -e "$rocksdb/librocksdb.a" ] && [ "$features" = "bindgen-runtime lz4 zstd" ]; then return; fi
  # The cache is keyed by version, architecture and flags.
  key=$({ uname -m; rocksdb_flags; } | cksum)
  rocksdb=$cache/$version-${key%% *}
  if [ -e "$rocksdb/librocksdb.a" ]; then return; fi

  mkdir -p "$rocksdb"
  # The lock keeps concurrent builds from duplicating the work.
  exec 9>"$rocksdb/lock"
  if command -v flock >/dev/null && ! flock -n 9; then
    say "waiting for another build of RocksDB"
    flock 9
  fi
  if [ ! -e "$rocksdb/librocksdb.a" ]; then
    say "building RocksDB: 4 to 10 minutes on two idle cores, once; it is kept in $rocksdb"
    build_rocksdb "$rocksdb"
  fi
  exec 9>&-
}

build_rocksdb() {
  local folder=$1 pattern=${2:-.} host packages sources lz4 zstd flags
  host=$(rustc -vV | sed -n 's/^host: //p')
  packages=$(cargo metadata --format-version 1 --filter-platform "$host" |
    grep -o -e '"name":"[^"]*","version"' -e '"manifest_path":"[^"]*"')
  sources=$(sources_of librocksdb-sys)
  lz4=$(sources_of lz4-sys)
  zstd=$(sources_of zstd-sys)
  # A process substitution would hide a failure.
  rocksdb_flags >"$folder/flags"
  mapfile -t flags <"$folder/flags"
  # The crate has a build_version.cc of its own, beside RocksDB's folder.
  sed 's|^util/build_version.cc$|build_version.cc|' "$sources/rocksdb_lib_sources.txt" | grep "$pattern" | LC_ALL=C sort >"$folder/files"
  compile_units "$folder/librocksdb.a" "$folder/files" "${flags[@]}" \
    "-I$sources/rocksdb/include" "-I$sources/rocksdb" "-I$sources" "-I$lz4/liblz4/lib" "-I$zstd/zstd/lib" ||
    die "RocksDB could not be built, for the reason above. It needs C++20, which GCC 11 has; CXX names another compiler"
}

# Prints the features of the workspace's rocksdb dependency.
rocksdb_features() {
  sed -n 's/^rocksdb = .*features = \[\(.*\)\].*/\1/p' Cargo.toml | tr -d '",'
}

# Prints the compiler flags except include folders, one per line.
rocksdb_flags() {
  local feature flag
  printf '%s\n' -std=c++20 -O2 -fPIC -ffunction-sections -fdata-sections -w -include cstdint \
    -DNDEBUG=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION \
    -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT \
    -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
  if [ "$(uname -m)" = x86_64 ]; then echo -msse2; fi
  for feature in $(rocksdb_features); do
    case $feature in
      lz4) echo -DLZ4=1 ;;
      zstd) echo -DZSTD=1 ;;
      bindgen-runtime | raw-ptr) ;;
      *) die "scripts/build_rocksdb.sh does not know the feature '$feature' of the crate rocksdb: add what build.rs of librocksdb-sys does for it" ;;
    esac
  done
  for flag in ${CXXFLAGS:-}; do echo "$flag"; done
}

# Prints a package's source folder, whether cached, vendored or patched.
sources_of() {
  local folder
  folder=$(grep -A 1 -F "\"name\":\"$1\",\"version\"" <<<"$packages" | sed -n 's|^"manifest_path":"\(.*\)/Cargo.toml"$|\1|p')
  [ -n "$folder" ] || die "cargo metadata names no $1"
  echo "$folder"
}
