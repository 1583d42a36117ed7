# Builds a static library from C++ files grouped into units, so that each header is parsed once per unit.
#
# usage: source scripts/compile_units.sh; compile_units LIBRARY FILES [flag of the compiler...]
#   LIBRARY         the output archive; an interrupted build resumes from the objects in LIBRARY.units
#   FILES           a list of `#include` paths, one per line, resolved with the given flags
#   FILES_PER_UNIT  default 28
#   CXX, AR         the programs, default c++ and ar
#
# A unit that fails to compile, for example because static names clash, is split in half.
# All compilers stop when the calling shell exits, even by SIGKILL.

# GCC 12 takes 0.8 to 1.8 GiB for a unit of RocksDB.
MEBIBYTES_PER_COMPILER=1500

compile_units() {
  local library=$1 files=$2 units=$1.units per_unit=${FILES_PER_UNIT:-28} recipe
  shift 2
  # Discard objects built with different settings.
  recipe=$(printf '%s\n' "${CXX:-c++}" "$per_unit" "$@" && cat "$files") || return
  if [ "$(cat "$units/recipe" 2>/dev/null)" != "$recipe" ]; then rm -rf "$units"; fi
  mkdir -p "$units" || return
  printf '%s\n' "$recipe" >"$units/recipe"
  printf '"%s"\n' "$@" >"$units/flags"
  sed 's/.*/#include "&"/' "$files" | split -d -a 3 -l "$per_unit" --additional-suffix .cc - "$units/" || return

  # The compilers form a process group that kills itself at the end of a pipe. This shell is the pipe's only writer.
  rm -f "$units/alive"
  mkfifo "$units/alive" || return
  exec 8<>"$units/alive" 7<"$units/alive"
  set -m
  {
    set +m
    { read -r -u 7 || kill 0; } &
    cd "$units" && compile_all
  } 8>&- &
  set +m
  exec 7<&-
  local result=0
  { wait $!; } 2>/dev/null || result=1
  exec 8>&-
  if [ $result != 0 ]; then return 1; fi

  rm -f "$units/library"
  ${AR:-ar} crs "$units/library" "$units"/*.o && mv "$units/library" "$library" && rm -rf "$units"
}

compile_all() {
  local names=([0-9]*[0-9].cc)
  export -f compile_unit compile
  export count=${#names[@]}
  printf '%s\n' "${names[@]%.cc}" | xargs -P "$(compilers)" -I '{}' bash -euo pipefail -c 'compile_unit {}'
}

# Prints the number of parallel compilers: one per core, limited by the machine's or container's memory.
compilers() {
  local mebibytes fit cores
  mebibytes=$({
    awk '/^MemAvailable/ { print $2 * 1024 }' /proc/meminfo
    cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes
  } 2>/dev/null | awk '/^[0-9]/ && (!least || $1 < least) { least = $1 } END { printf "%d", least / 1048576 }')
  fit=$((mebibytes / MEBIBYTES_PER_COMPILER))
  cores=$(nproc)
  echo $((fit < 1 ? 1 : fit < cores ? fit : cores))
}

compile_unit() {
  local finished
  if [ ! -e "$1.done" ]; then
    compile "$1"
    touch "$1.done"
  fi
  finished=(*.done)
  echo "  unit ${#finished[@]} of $count" >&2
}

# Compiles UNIT.cc to UNIT.o, or its halves to UNIT-a.o and UNIT-b.o.
compile() {
  local unit=$1 lines
  if [ -e "$unit.o" ]; then return; fi
  # CXX may have arguments.
  if ${CXX:-c++} @flags -c "$unit.cc" -o "$unit.part" 2>"$unit.log"; then
    mv "$unit.part" "$unit.o"
    return
  fi
  lines=$(wc -l <"$unit.cc")
  if [ "$lines" -le 1 ]; then
    { echo "the compiler refuses $(cut -d '"' -f 2 "$unit.cc"):"; cat "$unit.log"; } >&2
    # Stop the other compilers too.
    kill 0
  fi
  head -n $((lines / 2)) "$unit.cc" >"$unit-a.cc"
  tail -n +$((lines / 2 + 1)) "$unit.cc" >"$unit-b.cc"
  compile "$unit-a"
  compile "$unit-b"
}
