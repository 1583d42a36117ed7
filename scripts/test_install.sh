#!/usr/bin/env bash
# Tests the package, the archive, the image and the Compose file, made of the programs in $TIDEMILL_BIN_DIR.
#
# usage: scripts/test_install.sh quick             checks the files without installing them
#        scripts/test_install.sh full [TEST...]    runs docs/install.md in containers: test_machines, test_compose
set -euo pipefail
TIDEMILL_BIN_DIR=$(realpath -e "$TIDEMILL_BIN_DIR")
cd "$(dirname "$0")/.."
source scripts/packages.sh
source tests/install/containers.sh

mode=${1:-}
[[ $mode =~ ^(quick|full)$ ]] || { echo "usage: scripts/test_install.sh quick|full [TEST...]" >&2; exit 2; }
shift
if [ "$mode" = full ] && [ "$(id -u)" -ne 0 ]; then
  echo "SKIPPED: installation in containers: not root"
  exit
fi

# Prints the path of Docker Compose 2 or later. Debian 12 has only version 1.
find_compose() {
  local own=$cache/install/compose program
  for program in "$own/bin/docker-compose" /usr/lib{,exec}/docker/cli-plugins/docker-compose; do
    if [ -x "$program" ]; then echo "$program" && return; fi
  done
  has micromamba || die "cannot find Docker Compose 2: install it or micromamba, then try again"
  micromamba create -q -y -p "$own" -c conda-forge docker-compose >&2 && echo "$own/bin/docker-compose"
}

has python3 || install_packages python3
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
TIDEMILL_COMPOSE=$(find_compose)
export TIDEMILL_COMPOSE TIDEMILL_DIST=$scratch/dist PYTHONPATH=$PWD/tests/install
TIDEMILL_COMPRESSION=1 scripts/package.sh "$TIDEMILL_BIN_DIR" "$TIDEMILL_DIST" >/dev/null

if [ "$mode" = quick ]; then
  { has lintian && has systemd-analyze && has ip; } || install_packages lintian systemd iproute2
  python3 -B -m unittest test_package
else
  has curl || install_packages curl
  TIDEMILL_IMAGE_BASE=$(image_base)
  TIDEMILL_MACHINE_BASE=$(base_system machine systemd,systemd-sysv,dbus,needrestart,procps,ca-certificates,openssh-client,openssh-server)
  export TIDEMILL_IMAGE_BASE TIDEMILL_MACHINE_BASE
  [ $# -gt 0 ] || set -- test_machines test_compose
  isolated "$scratch" python3 -B -m unittest -v "$@"
fi
