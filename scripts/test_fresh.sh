#!/usr/bin/env bash
# Runs the README's commands on a clone of HEAD in a minimal Debian system, as root and as an ordinary user. Needs root.
#
# usage: scripts/test_fresh.sh    (`make verify-all PARTS=test-fresh`)
#
# The system gets git, make, a linker, and this machine's Rust and downloaded crates. tests/install/fresh.sh runs in it.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/packages.sh

if [ "$(id -u)" -ne 0 ]; then
  echo "SKIPPED: a fresh Debian system: not root"
  exit
fi
has debootstrap || install_packages debootstrap debian-archive-keyring
cargo fetch --quiet --locked

# The temporary folder may be too small, or forbid devices and programs.
mkdir -p "${CARGO_TARGET_DIR:=$PWD/target}"
root=$(mktemp -d "$CARGO_TARGET_DIR/fresh.XXXXXX")
trap 'rm -rf --one-file-system "$root"' EXIT
chmod 755 "$root"

say "building a minimal Debian system"
unshare --mount debootstrap --variant=minbase --include=git,make,gcc,libc6-dev bookworm "$root" >/dev/null
# Download as this machine's apt does.
apt-config dump | sed -n -E '/^Acquire::(Check-|https?::Proxy)/p' >"$root/etc/apt/apt.conf.d/99downloads"
cp /etc/hosts "$root/etc/"
mkdir -p "$root/opt/rust" "$root/home/user/.cargo/registry"
cp -r "${CARGO_HOME:-$HOME/.cargo}"/registry/{index,cache} "$root/home/user/.cargo/registry/"
git clone --quiet --no-local . "$root/home/user/tidemill"

# Root gets no more rights than it has in a container.
RIGHTS=-all,+chown,+dac_override,+fowner,+fsetid,+kill,+setgid,+setuid,+setpcap,+setfcap,+sys_chroot,+audit_write

# Elsewhere, this reason for a skipped check is not excused.
mark_skips() { sed --unbuffered 's/SKIPPED.*: no mount namespace$/& in a container/'; }

# All processes and mounts end with the namespaces.
unshare --mount --pid --kill-child --mount-proc="$root/proc" bash -ec '
  mount --bind -o ro "$1" "$0/opt/rust"
  mount -t sysfs -o ro none "$0/sys"
  mount -t tmpfs none "$0/dev/shm"
  exec setpriv --bounding-set "$2" \
    chroot "$0" /usr/bin/env -i HOME=/home/user PATH=/opt/rust/bin:/usr/bin:/usr/sbin CARGO_NET_OFFLINE=true \
    /home/user/tidemill/tests/install/fresh.sh' "$root" "$(rustc --print sysroot)" "$RIGHTS" 2>&1 | mark_skips | tee "$root/log"
scripts/check_skips.sh "$root/log"
