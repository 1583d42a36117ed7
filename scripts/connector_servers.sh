#!/usr/bin/env bash
# Installs what the connectors need to build, and the servers that their tests and examples start.
# Arguments choose connectors; the default is all. Downloads are kept in ~/.cache/tidemill/servers.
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

install_postgres() {
  local pattern='/usr/lib/postgresql/*/bin/postgres'
  [ -x "$servers/postgres/postgres" ] && return
  compgen -G "$pattern" >/dev/null || install_packages postgresql
  ln -sfn "$(dirname "$(compgen -G "$pattern" | sort -V | tail -n 1)")" "$servers/postgres"
}

install_files() {
  [ -x "$servers/moto_server" ] && return
  if has moto_server; then
    ln -sfn "$(command -v moto_server)" "$servers/moto_server"
    return
  fi
  python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
  python3 -m venv "$servers/moto"
  "$servers/moto/bin/pip" install -q --no-compile 'moto[s3]>=5.1,<6' flask flask-cors
  ln -sfn moto/bin/moto_server "$servers/moto_server"
}

install_formats() {
  install_kafka
  [ -e "$servers/registry" ] && return
  mvn -q -B dependency:copy -Dartifact=io.apicurio:apicurio-registry-app:2.6.13.Final:tar.gz:all -DoutputDirectory="$scratch"
  mkdir "$scratch/registry"
  tar -xzf "$scratch"/apicurio-*.tar.gz -C "$scratch/registry"
  mv "$scratch"/registry/*-runner.jar "$scratch/registry/registry.jar"
  keep registry
}

# Unpacks a Debian package. Installing it would start a service.
unpack() {
  [ -e "$servers/$1" ] && return
  (cd "$scratch" && { apt-get -qq download "$1" 2>/dev/null || { apt_as_root update && apt-get -qq download "$1"; }; }) ||
    die "cannot download the Debian package $1: run 'sudo apt-get update', then try again"
  dpkg -x "$scratch/$1"_*.deb "$scratch/$1"
  keep "$1"
}

install_http() { unpack nginx; }

install_nats() { unpack nats-server; }

install_redis() {
  # This tool is the server under another name, and its package starts no service.
  has redis-check-rdb || install_packages redis-tools
  ln -sfn "$(command -v redis-check-rdb)" "$servers/redis-server"
}

{ has c++ && has make && has openssl && has pkg-config && pkg-config --exists openssl zlib; } ||
  install_packages build-essential openssl pkg-config libssl-dev zlib1g-dev

all=(kafka postgres files formats http redis nats)
for server in "${@:-${all[@]}}"; do
  [[ " ${all[*]} " == *" $server "* ]] || die "there is no connector '$server'; choose among: ${all[*]}"
  "install_$server"
done
