#!/usr/bin/env bash
# Builds the manual as a book with search. Installs mdBook into the cache, unless it is in PATH.
#
# usage: scripts/book.sh OUT_DIR    (`make docs`; OUT_DIR is replaced)
#
# Pages link to files outside docs/, such as the changelog and the examples. So the book is built from a copy that has
# each page and each linked file at its path in the repository, where the same links work.
set -euo pipefail
[ $# -eq 1 ] || { echo "usage: scripts/book.sh OUT_DIR" >&2; exit 2; }
out=$(realpath -m "$1")
cd "$(dirname "$0")/.."
source scripts/packages.sh

PATH=$PATH:$cache/mdbook/bin
if ! has mdbook; then
  say "installing mdBook"
  if ! { has micromamba && micromamba create -q -y -p "$cache/mdbook" -c conda-forge 'mdbook=0.5' >&2; }; then
    env -u CARGO_TARGET_DIR cargo install --quiet --debug --locked --root "$cache/mdbook" 'mdbook@^0.5'
  fi
fi

# Prints the files to which a page links, as paths from the repository's root.
linked_files() { # PAGE
  { grep -o -P '\]\(\K[^)#:]+(?=[)#])' "$1" || true; } | env -C "$(dirname "$1")" xargs -r realpath -e --relative-to="$PWD"
}

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
mkdir "$scratch/src"
cp --parents book.toml docs/book.css "$scratch"
pages=$(linked_files docs/SUMMARY.md)
for page in $pages; do
  echo "$page"
  linked_files "$page"
done | sort -u | xargs cp --parents -t "$scratch/src"
sed -e 's|](|](docs/|' -e 's|](docs/\.\./|](|' docs/SUMMARY.md >"$scratch/src/SUMMARY.md"

MDBOOK_LOG=warn mdbook build "$scratch" --dest-dir "$out"
# mdBook repeats the first page here, where its relative links would lead nowhere.
echo '<!DOCTYPE html><title>Tidemill</title><meta http-equiv="refresh" content="0; url=docs/README.html">' >"$out/index.html"
