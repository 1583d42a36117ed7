#!/usr/bin/env bash
# Runs the task manager's tests of control groups in an emulated machine without a network, on Debian's kernel.
# The groups of this machine are not touched.
#
# usage: scripts/test_cgroups.sh CARGO_ARGUMENT...    (`make verify-all PARTS=test-cgroups` builds first)
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/packages.sh

{ has qemu-system-x86_64 && has busybox && has cpio; } || install_packages qemu-system-x86 busybox-static cpio
mkdir -p "$cache"
unpack_package "$(apt-cache depends linux-image-cloud-amd64 | awk '/Depends/ { print $2; exit }')" "$cache/kernel"

tests=$(cargo test --quiet "$@" --test agent --no-run --message-format json |
  grep '"name":"agent"' | grep -o '"executable":"[^"]*"' | cut -d '"' -f 4)
built=$(dirname "$(dirname "$tests")")

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
root=$scratch/root
mkdir -p "$root"/{bin,dev,proc,sys,tmp}
programs=("$tests" "$built/tidemill-taskmanager" "$built/examples/fake_executor")
mapfile -t libraries < <(ldd "${programs[@]}" "$(command -v busybox)" 2>/dev/null | grep -o '/[^ ]* (' | cut -d ' ' -f 1 | sort -u)
cp --parents --dereference "${programs[@]}" "${libraries[@]}" "$root"
cp "$(command -v busybox)" "$root/bin/busybox"
cat >"$root/init" <<END
#!/bin/busybox sh
/bin/busybox --install -s /bin
export PATH=/bin
mount -t proc none /proc
mount -t sysfs none /sys
mount -t devtmpfs none /dev
mkdir /dev/shm && mount -t tmpfs none /dev/shm
mount -t cgroup2 none /sys/fs/cgroup
echo +memory +pids +cpu >/sys/fs/cgroup/cgroup.subtree_control
ip link set lo up
RUST_LOG=error TIDEMILL_TEST_CGROUP=/sys/fs/cgroup "$tests" control_groups:: --test-threads 1 --color never
poweroff -f
END
chmod +x "$root/init"
(cd "$root" && find . | cpio --quiet --create --format newc) >"$scratch/initrd"

timeout 900 qemu-system-x86_64 -accel tcg -m 1536 -nographic -nic none -no-reboot -kernel "$cache"/kernel/boot/vmlinuz-* \
  -initrd "$scratch/initrd" -append 'console=ttyS0 quiet loglevel=1 panic=-1' </dev/null >"$scratch/console"
sed -n '/running [0-9]* test/,$p' "$scratch/console"
grep -q 'test result: ok. [1-9]' "$scratch/console"
