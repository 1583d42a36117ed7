#!/usr/bin/env bash
# Builds the Debian package, and an archive of the same files for other systems. Replaces earlier ones in OUT_DIR.
#
# usage: scripts/package.sh BIN_DIR OUT_DIR    (`make package` builds first)
#   TIDEMILL_COMPRESSION   gzip's level, from 1 (quick) to 9 (small, the default)
set -euo pipefail
umask 022
[ $# -eq 2 ] || { echo "usage: scripts/package.sh BIN_DIR OUT_DIR" >&2; exit 2; }
built=$(realpath -e "$1") out=$(realpath -m "$2") level=${TIDEMILL_COMPRESSION:-9}
cd "$(dirname "$0")/.."
source scripts/packages.sh

{ has dpkg-shlibdeps && has strip && has help2man; } || install_packages dpkg-dev binutils help2man
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
# A fixed date makes the output reproducible.
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
tree=$scratch/debian/tidemill
share=$tree/usr/share
doc=$share/doc/tidemill

# Writes standard input to a file of the tree.
put() { mkdir -p "$(dirname "$1")" && cat >"$1"; }

stage_programs() {
  mkdir -p "$tree/usr/bin" "$share/man/man1"
  for program in tidemill tidemill-{coordinator,taskmanager,jepsen,sql}; do
    [ "$("$built/$program" --version)" = "$program $version" ] ||
      die "cannot package $built/$program: release $version is expected there; run 'make package'"
    strip --remove-section=.comment -o "$tree/usr/bin/$program" "$built/$program"
    chmod 755 "$tree/usr/bin/$program"
  done
  install -D -m 644 -t "$tree/usr/lib/tidemill" "$built/libtidemill_chaos.so"
  install -m 755 -t "$tree/usr/lib/tidemill" "$built/tidemill-jepsen-job"
  strip --strip-unneeded --remove-section=.comment "$tree"/usr/lib/tidemill/*
}

stage_help() {
  "$built/tidemill" completions bash | put "$share/bash-completion/completions/tidemill"
  "$built/tidemill" completions zsh | put "$share/zsh/vendor-completions/_tidemill"
  "$built/tidemill" completions fish | put "$share/fish/vendor_completions.d/tidemill.fish"
  "$built/tidemill" man-pages "$share/man/man1" >/dev/null
  # The subcommand `tidemill taskmanager` has a page of the server's name, so servers are in section 8.
  for page in tidemill-{coordinator.8,taskmanager.8,jepsen.1,sql.1}; do
    local program=$built/${page%.*} section=${page#*.}
    help2man --no-info --section "$section" --name "$("$program" --help | sed -n 1p)" "$program" |
      put "$share/man/man$section/$page"
  done
  gzip -9nr "$share/man"
}

stage_files() {
  install -D -m 644 -t "$tree/usr/lib/systemd/system" packaging/systemd/*.service
  put "$tree/usr/lib/sysusers.d/tidemill.conf" <packaging/systemd/sysusers.conf
  put "$tree/usr/lib/tmpfiles.d/tidemill.conf" <packaging/systemd/tmpfiles.conf
  put "$tree/etc/needrestart/conf.d/tidemill.conf" <packaging/systemd/needrestart.conf
  put "$share/tidemill/tidemill.toml" <packaging/tidemill.toml
  install -D -m 644 -t "$doc" docs/*.{md,svg,png}
  install -D -m 644 -t "$doc/tutorials" docs/tutorials/*.md
  install -D -m 644 -t "$doc/connectors" docs/connectors/*.md
  scripts/book.sh "$doc/html"
  find "$doc/html" -type f -exec chmod 644 {} +
  gzip -9n <CHANGELOG.md >"$doc/NEWS.gz"
}

build_archive() {
  local name=tidemill-$version
  local folder=$scratch/$name
  cp -al "$tree" "$folder"
  sed -i 's|/usr/|/usr/local/|' "$folder"/usr/{lib/systemd/system,lib/tmpfiles.d,share/tidemill}/*
  mv "$folder"/usr/share/zsh/{vendor-completions,site-functions}
  install -m 644 LICENSE "$folder/usr/share/doc/tidemill"
  install packaging/archive/install.sh packaging/debian/postinst "$folder"
  tar -c -C "$scratch" --sort=name --owner=root:0 --group=root:0 --mtime="@$SOURCE_DATE_EPOCH" "$name" |
    gzip -n "-$level" >"$scratch/$name-linux-$(uname -m).tar.gz"
}

build_package() (
  install -D -t "$tree/DEBIAN" packaging/debian/{preinst,postinst,prerm,postrm}
  put "$doc/copyright" <packaging/debian/copyright
  put "$share/lintian/overrides/tidemill" <packaging/debian/lintian-overrides
  cp packaging/debian/control "$scratch/debian"
  cd "$scratch"
  # Debian sorts a pre-release first only after a tilde.
  printf 'tidemill (%s) unstable; urgency=medium\n\n  * NEWS.gz lists the changes.\n\n -- %s  %s\n' "${version/-/\~}" \
    "$(sed -n 's/^Maintainer: //p' debian/control)" "$(date -uR -d "@$SOURCE_DATE_EPOCH")" >debian/changelog
  gzip -9n <debian/changelog >"$doc/changelog.gz"
  dpkg-shlibdeps "$tree"/usr/bin/* "$tree"/usr/lib/tidemill/*
  dpkg-gencontrol "-P$tree"
  cd "$tree"
  find etc -type f -printf '/%p\n' | LC_ALL=C sort >DEBIAN/conffiles
  find usr -type f | LC_ALL=C sort | xargs md5sum >DEBIAN/md5sums
  dpkg-deb --root-owner-group -Zgzip "-z$level" --build "$tree" "$scratch" >/dev/null
)

stage_programs
stage_help
stage_files
build_archive
build_package

# The Dockerfile and the manual expect one package in the folder.
mkdir -p "$out"
rm -f "$out"/tidemill_*.deb "$out"/tidemill-*-linux-*.tar.gz
for file in "$scratch"/*.{deb,tar.gz}; do
  mv "$file" "$out"
  echo "$out/${file##*/}"
done
