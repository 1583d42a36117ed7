#!/usr/bin/env bash
# Releases the checked-out commit. docs/releasing.md has the procedure.
#
# usage: scripts/release.sh check         checks that all files name one version, which the changelog describes
#        scripts/release.sh make [NEXT]   also builds dist/, records the snapshots, and begins the version NEXT
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/packages.sh

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
UNRELEASED='the branch `main`'

# Each entry has a file, and an expression for the text before the version in that file.
MENTIONS=(
  'Cargo.toml ^(tidemill.* )?version = "'
  'sql/program/Cargo.toml ^tidemill.* version = "'
  'coordinator/openapi.json ^    "version": "'
  'docs/install.md tidemill:'
  'packaging/compose/compose.yaml tidemill:'
  'packaging/helm/tidemill/Chart.yaml ^(version|appVersion): '
)
OLDEST_PEER='const OLDEST_PEER: &str = "'
NUMBER='[0-9]+\.[0-9]+\.[0-9]+'

check_version() {
  local mention found previous
  for mention in "${MENTIONS[@]}"; do
    found=$(grep -o -E "${mention#* }$NUMBER" "${mention%% *}" | grep -o -E "$NUMBER$" | sort -u) || true
    [ "$found" = "$version" ] || die "cannot release $version: ${mention%% *} names ${found:-no version}; correct it"
  done
  { grep -q -F "| $version | $UNRELEASED |" CHANGELOG.md && grep -q -x -F "## $version" CHANGELOG.md; } ||
    die "cannot release $version: CHANGELOG.md needs a section for it, and a row with \"$UNRELEASED\""
  previous=$(sed -n -E "s/^\| ($NUMBER) \| [0-9a-f]{7,} \|.*/\1/p" CHANGELOG.md | head -n 1)
  grep -q -F "$OLDEST_PEER$previous\"" model/src/release.rs ||
    die "cannot release $version: OLDEST_PEER in model/src/release.rs is not the previous release $previous; correct it"
}

check_release() {
  local changes
  changes=$(git status --porcelain)
  [ -z "$changes" ] || die "cannot release $version: the checkout has changes; commit or remove them"
  awk -v own="## $version" '/^## / { on = ($0 == own) } on && /^- / { found = 1 } END { exit !found }' CHANGELOG.md ||
    die "cannot release $version: its section in CHANGELOG.md lists no change"
  { [[ $next =~ ^$NUMBER$ ]] && printf '%s\n' "$version" "$next" | sort --version-sort --unique --check=quiet; } ||
    die "cannot begin the version '$next': give three numbers above $version"
  scripts/verify_all.sh check || die "cannot release $version: not all checks have passed on this commit; run 'make verify-all'"
}

# Gives the branch its next number at once, so that no later build claims to be the release.
begin_next_version() {
  local mention
  for mention in "${MENTIONS[@]}"; do sed -i -E "s/(${mention#* })$NUMBER/\1$next/g" "${mention%% *}"; done
  sed -i -e "s/^| $version | $UNRELEASED |/| $next | $UNRELEASED | $next |\n| $version | $commit |/" \
    -e "s/^## $version$/## $next\n\n&/" CHANGELOG.md
  sed -i -E "s/($OLDEST_PEER)$NUMBER/\1$version/" model/src/release.rs
  cargo update --quiet --workspace
}

[[ ${1:-} =~ ^(check|make)$ ]] || die "usage: scripts/release.sh check | make [NEXT]"
check_version
[ "$1" = make ] || exit 0

next=${2:-$(awk -F . '{ print $1 "." $2 + 1 ".0" }' <<<"$version")}
check_release
commit=$(git rev-parse --short=7 HEAD)
scripts/requirements.sh all
make package
(cd dist && sha256sum tidemill_*.deb tidemill-*.tar.gz >SHA256SUMS)
COMMIT=$commit scripts/parts.sh record-snapshots
begin_next_version
echo "Release $version is commit $commit. Publish the files in dist/."
echo "Then commit the changes in this checkout: the release's snapshots, and the version $next."
