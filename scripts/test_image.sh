#!/usr/bin/env bash
# Builds the image from $TIDEMILL_BIN_DIR without a registry, and writes an archive for `podman load`. Needs root.
#
# usage: scripts/test_image.sh ARCHIVE
set -euo pipefail
[ $# -eq 1 ] || { echo "usage: scripts/test_image.sh ARCHIVE" >&2; exit 2; }
archive=$(realpath -m "$1") built=$(realpath -e "$TIDEMILL_BIN_DIR")
cd "$(dirname "$0")/.."
source scripts/packages.sh
source tests/install/containers.sh

[ "$(id -u)" -eq 0 ] || die "cannot build the image: containers need root"
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

base=$(image_base)
TIDEMILL_COMPRESSION=1 scripts/package.sh "$built" "$scratch/package" >/dev/null
image=tidemill:$("$built/tidemill" --version | cut -d ' ' -f 2)
isolated "$scratch" bash -es "$base" "$image" "$scratch" <<'END' >/dev/null
podman import --quiet "$1" localhost/base
podman build --quiet --pull=never --network none --build-arg BASE=localhost/base -t "$2" -f packaging/Dockerfile "$3/package"
podman save --quiet -o "$3/image.tar" "$2"
END
mv "$scratch/image.tar" "$archive"
