# Helpers of the scripts that test with containers: base systems, and a private podman without a network.
#
# usage: source scripts/packages.sh tests/install/containers.sh, in this order
# shellcheck shell=bash

# Prints the path of a cached archive of this machine's Debian release with further packages.
base_system() { # NAME PACKAGE,...
  local suite archive
  suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
  archive=${cache:?}/install/$1-$suite-$(cksum <<<"$2" | cut -d ' ' -f 1).tar
  if [ ! -e "$archive" ]; then
    has mmdebstrap || install_packages mmdebstrap
    say "building the base system '$1'"
    mkdir -p "$cache/install"
    # Download as this machine's apt does. The result has no sources, so its apt works offline.
    # shellcheck disable=SC2016 # mmdebstrap's hook expands $1.
    unshare --mount mmdebstrap --quiet --variant=minbase --format=tar --include="$2" \
      --aptopt="$(apt-config dump | grep -E '^Acquire(::(Check-|https?::Proxy)| )')" \
      --customize-hook='cd "$1/etc" && rm -f apt/sources.list apt/apt.conf.d/99mmdebstrap resolv.conf hostname' \
      "$suite" "$archive.$$" >&2 || { rm -f "$archive.$$"; die "cannot build the base system '$1'"; }
    mv "$archive.$$" "$archive"
  fi
  echo "$archive"
}

image_base() { base_system image ca-certificates,curl,tini,systemd-standalone-sysusers,systemd-standalone-tmpfiles; }

# Runs a command with only a loopback device, and with podman's storage in FOLDER.
# All processes and mounts of the command end with it.
isolated() { # FOLDER COMMAND...
  local folder=$1
  shift
  { has podman && has runc && has ip && has iptables && [ -e /usr/lib/podman/aardvark-dns ]; } ||
    install_packages podman runc netavark aardvark-dns iproute2 iptables
  cat >"$folder/storage.conf" <<END
[storage]
driver = "overlay"
graphroot = "$folder/storage"
runroot = "/run/containers"
END
  cat >"$folder/containers.conf" <<END
[containers]
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
default_capabilities = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "SETGID", "SETPCAP", "SETUID"]
http_proxy = false
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
pull_policy = "never"
runtime = "runc"
[network]
network_backend = "netavark"
network_config_dir = "$folder/networks"
END
  # The shell stays as process 1, to reap orphans.
  CONTAINERS_CONF=$folder/containers.conf CONTAINERS_STORAGE_CONF=$folder/storage.conf TIDEMILL_ISOLATED=1 \
    unshare --net --pid --mount-proc --kill-child bash -ec \
    'mount -t tmpfs none /run; mount -t tmpfs none /dev/shm; ip link set lo up; "$@"; exit' - "$@"
}
