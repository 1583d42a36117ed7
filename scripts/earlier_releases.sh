#!/usr/bin/env bash
# Finds the earlier releases in CHANGELOG.md, and provides the previous one's programs for the tests of upgrades.
#
# usage: scripts/earlier_releases.sh commits RELEASE    prints the commit; RELEASE is a version, a commit or `newest`
#        scripts/earlier_releases.sh programs           prints a folder with COMMIT/bin.tar.xz of the newest release
#
# That folder is TIDEMILL_RELEASES_DIR if it is set. Otherwise the programs are built from git's history, and cached.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/packages.sh

PROGRAMS=(tidemill tidemill-coordinator tidemill-taskmanager tidemill-test-job)

commits() {
  sed -n -E 's/^\| ([0-9.]+) \| ([0-9a-f]{7,}) \|.*/\1 \2/p' CHANGELOG.md |
    awk -v wanted="$1" '(wanted == "newest" && NR == 1) || $1 == wanted || $2 == wanted { print $2 }' |
    grep . || die "cannot find the release '$1': CHANGELOG.md lists the releases"
}

rocksdb_version() { grep -A 1 -x 'name = "librocksdb-sys"' "$1/Cargo.lock"; }

build() ( # COMMIT FOLDER
  git cat-file -e "$1^{commit}" || die "cannot build the release $1: git lacks the commit; run 'git fetch --unshallow' in a clone"
  has xz || install_packages xz-utils
  say "building the release $1, once; its programs are kept in $2"
  sources=$(mktemp -d)
  trap 'rm -rf "$sources"' EXIT
  # All releases share one target folder. With their commits' old times, Cargo would take the files as unchanged.
  git archive "$1" | tar -x --touch -C "$sources"
  target=$(realpath -m "${CARGO_TARGET_DIR:-target}/releases")
  if [ "$(rocksdb_version "$sources")" != "$(rocksdb_version .)" ]; then unset ROCKSDB_LIB_DIR ROCKSDB_STATIC; fi
  CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_STRIP=symbols env -C "$sources" cargo build --locked --target-dir "$target" --workspace \
    "${PROGRAMS[@]/#/--bin=}"
  mkdir -p "$2"
  tar -c -C "$target/debug" --transform 's|^|bin/|' "${PROGRAMS[@]}" | xz -0 -T0 >"$2/bin.tar.xz.new"
  mv "$2/bin.tar.xz.new" "$2/bin.tar.xz"
)

case $#:${1:-} in
  2:commits) commits "$2" ;;
  1:programs)
    folder=${TIDEMILL_RELEASES_DIR:-$cache/releases}
    commit=$(commits newest)
    if [ ! -e "$folder/$commit/bin.tar.xz" ]; then
      [ -z "${TIDEMILL_RELEASES_DIR:-}" ] || die "cannot find $folder/$commit/bin.tar.xz: unset TIDEMILL_RELEASES_DIR to build it"
      build "$commit" "$folder/$commit" >&2
    fi
    echo "$folder"
    ;;
  *) die "usage: scripts/earlier_releases.sh commits RELEASE | programs" ;;
esac
