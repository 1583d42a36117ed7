#!/bin/sh
# Installs or upgrades Tidemill below /usr/local. Keeps existing configuration, and starts and restarts nothing.
#
# usage: ./install.sh    (as root)
set -eu
cd "$(dirname "$0")"

die() { echo "cannot install Tidemill: $*" >&2; exit 1; }

[ $# -eq 0 ] || die "this script takes no arguments"
[ "$(id -u)" -eq 0 ] || die "only root can create the users; run this script as root"
command -v systemd-sysusers >/dev/null || die "systemd is missing; run the programs in usr/bin under your own supervisor"
[ ! -e /usr/bin/tidemill ] || die "the archive would hide the package's /usr/bin/tidemill; upgrade or remove the package"
for program in usr/bin/*; do
  "$program" --version >/dev/null || die "$program does not run here; build the archive on this system"
done

find usr etc -type f | while read -r file; do
  case $file in
    usr/*) target=/usr/local/${file#usr/} ;;
    *) if [ -e "/$file" ]; then continue; else target=/$file; fi ;;
  esac
  case $file in
    usr/bin/* | usr/lib/tidemill/tidemill-*) mode=755 ;;
    *) mode=644 ;;
  esac
  # Replace by rename, since the program may be running.
  install -D -m "$mode" "$file" "$target.new"
  mv "$target.new" "$target"
done
sh ./postinst configure
