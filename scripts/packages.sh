# Helpers of the scripts that install programs. Downloads are kept below $cache.
#
# usage: source scripts/packages.sh

# shellcheck disable=SC2034 # For the calling script.
cache=$HOME/.cache/tidemill

say() { echo "setup: $*" >&2; }
die() { say "$*"; exit 1; }
has() { command -v "$1" >/dev/null; }

apt_as_root() {
  local as_root=()
  [ "$(id -u)" -eq 0 ] || as_root=(sudo -n)
  "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get -y -qq "$@" >&2
}

# Installs Debian packages as root or with passwordless sudo. Otherwise names them, and exits.
install_packages() {
  has apt-get || die "missing, by their Debian names: $*; install them with this system's package manager, then try again"
  say "installing $*"
  { apt_as_root update && apt_as_root install --no-install-recommends "$@"; } ||
    die "missing packages: run 'sudo apt-get install $*', then try again"
}

# Unpacks a Debian package into a new folder. Installing it would start a service.
unpack_package() { # PACKAGE FOLDER
  local scratch
  [ -e "$2" ] && return
  scratch=$(mktemp -d "$2.new.XXXXXX")
  if ! (cd "$scratch" && { apt-get -qq download "$1" 2>/dev/null || { apt_as_root update && apt-get -qq download "$1"; }; }); then
    rm -rf "$scratch"
    die "cannot download the Debian package $1: run 'sudo apt-get update', then try again"
  fi
  dpkg -x "$scratch/$1"_*.deb "$scratch/files"
  mv "$scratch/files" "$2"
  rm -rf "$scratch"
}
