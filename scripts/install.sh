#!/usr/bin/env bash
# Installs or removes the cluster's binaries.
#
# usage: scripts/install.sh check|install|uninstall FOLDER [BUILT]    (`make install` and `make uninstall` call it)
#   FOLDER   destination, such as /usr/local/bin
#   BUILT    folder of the built binaries
#   check    suggests alternatives if FOLDER is not writable; runs before the build, which takes minutes
set -euo pipefail

programs=(tidemill tidemill-coordinator tidemill-taskmanager tidemill-jepsen tidemill-sql)
what=$1 folder=$(realpath -m "$2") built=${3:-}
# The chaos harness's own job, and the library with which it slows disks down.
harness_files=(tidemill-jepsen-job libtidemill_chaos.so)
harness_folder=$(dirname "$folder")/lib/tidemill

refuse_unwritable() {
  # Check the nearest existing ancestor.
  local existing=$folder
  while [ ! -e "$existing" ]; do existing=$(dirname "$existing"); done
  if [ -d "$existing" ] && [ -w "$existing" ]; then return; fi
  cat >&2 <<END
$folder cannot be written by you. Install for yourself:
  make install PREFIX="\$HOME/.local"
or build it first, and copy as root:
  make install PREFIX="${folder%/bin}" DESTDIR=/tmp/tidemill && sudo cp -r /tmp/tidemill${folder%/bin}/* "${folder%/bin}/"
END
  exit 1
}

case $what in
  check)
    refuse_unwritable
    ;;
  install)
    refuse_unwritable
    mkdir -p "$folder"
    for program in "${programs[@]}"; do
      # Replace by rename, since the program may be running.
      install -m 755 "$built/$program" "$folder/$program.new"
      mv "$folder/$program.new" "$folder/$program"
      echo "installed $folder/$program"
    done
    for file in "${harness_files[@]}"; do
      install -D -m 755 "$built/$file" "$harness_folder/$file"
      echo "installed $harness_folder/$file"
    done
    # The hints do not apply to a staged install.
    if [ -n "${DESTDIR:-}" ]; then exit; fi
    if [ "$(command -v tidemill || true)" != "$folder/tidemill" ]; then
      echo "next: put the folder into your PATH:  export PATH=\"$folder:\$PATH\""
    fi
    echo "next: start a cluster on this machine:  tidemill cluster start --dir /tmp/mill"
    ;;
  uninstall)
    for program in "${programs[@]}"; do
      if [ ! -e "$folder/$program" ]; then
        echo "$folder/$program is not there"
      else
        rm "$folder/$program"
        echo "removed $folder/$program"
      fi
    done
    for file in "${harness_files[@]}"; do
      [ -e "$harness_folder/$file" ] || continue
      rm "$harness_folder/$file"
      rmdir --ignore-fail-on-non-empty "$harness_folder"
      echo "removed $harness_folder/$file"
    done
    ;;
  *)
    echo "usage: scripts/install.sh check|install|uninstall FOLDER [BUILT]" >&2
    exit 2
    ;;
esac
