#!/usr/bin/env bash
# Installs what the connectors need to build, and the servers that their tests and examples start.
# Arguments choose servers; the default is all. Downloads are kept in ~/.cache/tidemill/servers.
set -euo pipefail
cd "$(dirname "$0")/../connectors/servers"

servers=$HOME/.cache/tidemill/servers
mkdir -p "$servers"
scratch=$(mktemp -d "$servers/.new.XXXXXX")
trap 'rm -rf "$scratch"' EXIT

die() {
  echo "connector_servers.sh: $*" >&2
  exit 1
}

has() { command -v "$1" >/dev/null; }

apt_as_root() {
  local as_root=()
  [ "$(id -u)" -eq 0 ] || as_root=(sudo -n)
  "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get -y -qq "$@" >&2
}

install_packages() {
  echo "installing $*" >&2
  { apt_as_root update && apt_as_root install --no-install-recommends "$@"; } ||
    die "missing packages: run 'sudo apt-get install $*' or your system's equivalent, then try again"
}

need_java() {
  { has java && has mvn; } || install_packages default-jre-headless maven
}

# Moves a complete download into place, so an interrupted run leaves nothing half done.
keep() {
  rm -rf "${servers:?}/$1"
  mv "$scratch/$1" "$servers/$1"
}

install_kafka() {
  need_java
  cmp -s kafka/pom.xml "$servers/kafka/pom.xml" && return
  mvn -q -B -f kafka/pom.xml dependency:copy-dependencies -DoutputDirectory="$scratch/kafka"
  cp kafka/pom.xml "$scratch/kafka/"
  keep kafka
}

{ has c++ && has make && has openssl && has pkg-config && pkg-config --exists openssl zlib; } ||
  install_packages build-essential openssl pkg-config libssl-dev zlib1g-dev

all=(kafka)
for server in "${@:-${all[@]}}"; do
  [[ " ${all[*]} " == *" $server "* ]] || die "there is no server '$server'; choose among: ${all[*]}"
  "install_$server"
done
