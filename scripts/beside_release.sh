#!/usr/bin/env bash
# Compares the speed of this tree with an earlier release's.
#
# usage: scripts/beside_release.sh instructions|times RELEASE [OPTION...]    (scripts/parts.sh and scripts/bench.sh call it)
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/packages.sh

[ "$1" != instructions ] || has valgrind || install_packages valgrind
commit=$(scripts/earlier_releases.sh commits "$2")
echo "== beside $commit"
python3 tests/bench/peers/beside_release.py "$1" "$commit" "${CARGO_TARGET_DIR:-target}/beside-release" "${@:3}"
