#!/usr/bin/env bash
# Installs the programs that `make verify` needs beyond those of the tests, unless they are in PATH.
#
# usage: scripts/checkers.sh    (prints the folder to add to PATH)
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/packages.sh

checkers=$cache/checkers
mkdir -p "$checkers/bin"
PATH=$PATH:$checkers/bin

# A minimal installation of Rust lacks these two.
{ cargo clippy --version && cargo fmt --version; } &>/dev/null || rustup component add clippy rustfmt >&2
has shellcheck || install_packages shellcheck
has python3 || install_packages python3

for program in prometheus promtool; do
  has "$program" && continue
  unpack_package prometheus "$checkers/prometheus"
  folder=prometheus
  # Newer distributions package promtool separately.
  if [ ! -e "$checkers/$folder/usr/bin/$program" ]; then
    folder=$program
    unpack_package "$program" "$checkers/$folder"
  fi
  ln -sfn "../$folder/usr/bin/$program" "$checkers/bin/"
done

# conda-forge's build saves several minutes of compiling.
if ! has cargo-deny; then
  say "installing cargo-deny"
  if has micromamba && micromamba create -q -y -p "$checkers/conda" -c conda-forge 'cargo-deny=0.19' >&2; then
    ln -sfn ../conda/bin/cargo-deny "$checkers/bin/"
  else
    env -u CARGO_TARGET_DIR cargo install --quiet --debug --locked --root "$checkers" 'cargo-deny@^0.19'
  fi
fi

if ! has actionlint; then
  has micromamba || die "cannot find actionlint: install it or micromamba, then try again"
  micromamba create -q -y -p "$checkers/actionlint" -c conda-forge actionlint >&2
  ln -sfn ../actionlint/bin/actionlint "$checkers/bin/"
fi
echo "$checkers/bin"
