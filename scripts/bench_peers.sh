#!/usr/bin/env bash
# Installs DuckDB from PyPI, and Flink and ZooKeeper from Maven Central, and writes the programs `duckdb`,
# `flink`, `flink-large-state`, `flink-sql`, `flink-sql-recorder` and `flink-java` into a folder.
# The last runs any class, with a log.
#
# usage: scripts/bench_peers.sh FOLDER    (the benchmarks and `make verify-all PARTS=record-flink` call it)
set -euo pipefail
mkdir -p "$1"
folder=$(realpath "$1")
cd "$(dirname "$0")/.."
source scripts/packages.sh
peers=$PWD/tests/bench/peers

launcher() { # name, command...
  printf '#!/usr/bin/env bash\nexec %s "$@"\n' "$(printf '%q ' "${@:2}")" >"$folder/$1"
  chmod +x "$folder/$1"
}

python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
[ -e "$folder/python" ] || python3 -m venv "$folder/python"
"$folder/python/bin/pip" install -q --disable-pip-version-check duckdb==2.0.1
launcher duckdb "$folder/python/bin/python" "$peers/duckdb_orders.py"

{ has javac && has mvn; } || install_packages default-jdk-headless maven
if ! cmp -s "$peers/pom.xml" "$folder/jars/pom.xml"; then
  rm -rf "$folder/jars"
  mvn --quiet --batch-mode --file "$peers/pom.xml" dependency:copy-dependencies -DoutputDirectory="$folder/jars"
  cp "$peers/pom.xml" "$folder/jars/"
fi
javac -Xlint:all,-classfile,-path,-processing -Werror -cp "$folder/jars/*" -d "$folder/classes" "$peers"/*.java
quiet_java=(java -XX:+UseParallelGC -Dorg.slf4j.simpleLogger.defaultLogLevel=off)
launcher flink "${quiet_java[@]}" -Xmx2g -cp "$folder/classes:$folder/jars/*" FlinkOrders
launcher flink-large-state "${quiet_java[@]}" -Xmx2g -cp "$folder/classes:$folder/jars/*" FlinkLargeState
launcher flink-sql "${quiet_java[@]}" -Xmx4g -cp "$folder/classes:$folder/jars/*" FlinkSql
launcher flink-sql-recorder "${quiet_java[@]}" -XX:TieredStopAtLevel=1 -cp "$folder/classes:$folder/jars/*" FlinkSqlRecorder
launcher flink-java java -Xmx1g -XX:-UsePerfData -cp "$folder/classes:$folder/jars/*"
