#!/usr/bin/env bash
# Lints the Python programs of the tests and checks, and checks the types of the installation tests and SQL's benchmark.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/packages.sh

scripts/connector_servers.sh peers
"$cache/servers/peers/ruff" check --no-cache --isolated --select E4,E7,E9,F,I,B,ANN connectors scripts tests/bench/peers tests/operations tests/install
MYPYPATH=tests/install "$cache/servers/peers/mypy" --strict --cache-dir "$cache/mypy" tests/install tests/bench/peers/*_sql.py connectors/tests/debezium/record.py
