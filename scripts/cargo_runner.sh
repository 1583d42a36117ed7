#!/bin/sh
# Cargo starts each program through this script, so that a plain `cargo test` leaves nothing behind after Ctrl-C.
# Test programs lie in the folder `deps`. Those of `cargo run` start unchanged.
case ${1%/*} in
  */deps) exec "${0%/*}/contain.sh" "$@" ;;
  *) exec "$@" ;;
esac
