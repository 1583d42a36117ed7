#!/usr/bin/env bash
# Runs make targets one after another, also after a failure, and prints their times.
#
# usage: scripts/verify_all.sh TARGET...    (`make verify-all` calls it)
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/steps.sh

[ $# -gt 0 ] || { echo "cannot verify: PARTS is empty" && exit 2; }
for part in "$@"; do step "$part" make "$part" RELEASE=all; done
step "skipped checks" scripts/check_skips.sh "$steps/log"
finish
echo "all parts passed"
