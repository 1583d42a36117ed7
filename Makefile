# Entry point for building, testing and trying Tidemill. `make` lists the main targets.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
MAKEFLAGS += --no-print-directory
.DEFAULT_GOAL := help
.PHONY: help help-all matrix-stored chaos chaos-proxies chaos-random chaos-mutants demo docs install uninstall test test-cgroups test-failpoints test-operations pictures matrix verify verify-builds verify-unsafe verify-speed fix sim sim-pairs sim-soak mutants bench bench-checkpoints bench-control bench-disk bench-large-state bench-outage bench-release bench-reshape bench-scale bench-slow bench-sql record-flink \
  package test-install test-chart soak bench-sizing fuzz soak-elections microbench golden setup build-release connectors connectors-slow bench-kafka bench-buckets build build-programs servers advisories \
  test-all test-repeats test-benchmarks test-upgrade test-fresh verify-all release record-snapshots requirements list-parts

# Build output folder. Set it to share one folder between checkouts.
override CARGO_TARGET_DIR := $(abspath $(or $(CARGO_TARGET_DIR),target))
export CARGO_TARGET_DIR
# In a shell with the tests' environment, this would make benchmarks start debug servers.
unexport TIDEMILL_BIN_DIR

# Build environment written by scripts/setup.sh.
ENVIRONMENT := source "$(CARGO_TARGET_DIR)/tidemill-env.sh"
TEST_ENVIRONMENT := source "$(CARGO_TARGET_DIR)/tidemill-test-env.sh"

# The cluster's binaries.
PROGRAMS := -p tidemill-coordinator -p tidemill-taskmanager -p tidemill-cli --bins --features tidemill-coordinator/raft

# Another selection of crates may give their dependencies other features, and Cargo would then compile them again.
# `make test` and `make demo` build the first, which tests/features makes a part of the others.
CORE := $(addprefix -p tidemill-,model proto $(notdir $(wildcard lib/*)) dataflow coordinator taskmanager job-client cli demo tests simulation) \
  -p tidemill --features tidemill-tests/failpoints
WORKSPACE := --workspace --features tidemill-tests/failpoints
# The drivers of benchmarks are built only for their own tests. Clippy checks them.
EVERYTHING = $(WORKSPACE) $(if $(filter benchmarks,$(BUILT_SUITES)),,--exclude tidemill-benchmarks)
# The benchmarks share one build. Each builds an example, because that too changes the dependencies' features.
BENCHMARKS := $(addprefix -p tidemill-,coordinator taskmanager cli tests benchmarks workloads jepsen sql kafka) -p tidemill \
  --example generate_text
# This compiles only Tidemill's own crates again.
MUTANTS := $(WORKSPACE) $(patsubst %,--features tidemill-%/mutants,coordinator taskmanager jepsen tests simulation)

CORE_PROGRAMS := $(addprefix --test ,cluster simulation parsers tidy)

MAIN_TARGETS := demo docs install package test test-all chaos sim fix verify verify-all bench help-all
# Prints the comments of the targets whose names match the pattern.
describe = awk -F ':.*\#\# ' '/^[a-z%-]+:.*\#\# / && $$1 ~ /^($(1))$$/ { printf "  make %-17s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

help:
	@echo "Tidemill: a distributed stream processor. Start with 'make demo'."
	@echo
	@for target in $(MAIN_TARGETS); do $(call describe,'"$$target"'); done
	@echo
	@echo "The first build makes RocksDB: 4 to 10 minutes on two idle cores, once, kept in ~/.cache/tidemill."

help-all: ## List all targets.
	@$(call describe,.*)
	@echo
	@echo "To call cargo yourself: scripts/setup.sh && source $(CARGO_TARGET_DIR)/tidemill-test-env.sh"

demo: setup ## Run a job on a local cluster, and kill the machine of the job and the leader.
	$(TEST_ENVIRONMENT)
	cargo build $(CORE) --profile test --bin tidemill $(addprefix --bin tidemill-,coordinator taskmanager demo demo-job) \
	  --example word_count --example generate_text
	exec scripts/contain.sh --strict "$(CARGO_TARGET_DIR)/debug/tidemill-demo"

docs: ## Build the manual as a book with search.
	@scripts/book.sh "$(CARGO_TARGET_DIR)/book"
	echo "Open file://$(CARGO_TARGET_DIR)/book/index.html in a browser."

PREFIX ?= /usr/local
BIN = "$(DESTDIR)$(PREFIX)/bin"

install: ## Install the command line, both servers, SQL and the chaos harness into PREFIX=/usr/local, under DESTDIR if set.
	scripts/install.sh check $(BIN)
	scripts/setup.sh
	scripts/requirements.sh connectors
	$(ENVIRONMENT)
	cargo build --release $(PROGRAMS) -p tidemill-jepsen -p tidemill-sql
	cargo build --release -p tidemill-chaos
	scripts/install.sh install $(BIN) "$(CARGO_TARGET_DIR)/release"

package: setup ## Build a Debian package and an archive for other systems into dist/.
	scripts/requirements.sh connectors
	$(ENVIRONMENT)
	cargo build --release $(PROGRAMS) -p tidemill-jepsen -p tidemill-sql
	cargo build --release -p tidemill-chaos
	scripts/package.sh "$(CARGO_TARGET_DIR)/release" dist

uninstall: ## Remove the installed programs.
	scripts/install.sh uninstall $(BIN)

release: ## Release the checked-out commit into dist/, record its snapshots, and begin the next version; NEXT=1.0.0.
	scripts/release.sh make $(NEXT)

test: setup ## Run the unit tests, the simulation, and clusters with killed processes; FILTER=savepoint selects tests.
	$(TEST_ENVIRONMENT)
	cargo build $(CORE) --profile test --bins --example word_count $(CORE_PROGRAMS)
	exec scripts/contain.sh scripts/test.sh core '$(FILTER)' '--lib $(CORE_PROGRAMS)' $(CORE)

SUITE ?= core extended repeats benchmarks
test-all: BUILT_SUITES = $(SUITE)
test-all: requirements servers build ## Also test the API, connectors, SQL and all cluster scenarios; SUITE=extended, FILTER=kafka.
	$(TEST_ENVIRONMENT)
	$(if $(filter benchmarks,$(SUITE)),cargo build $(EVERYTHING) --profile test --examples)
	exec scripts/contain.sh scripts/test.sh '$(SUITE)' '$(FILTER)' --tests $(EVERYTHING)

test-repeats: requirements setup ## Run the further kills, heavy loads, long outages, documented examples and older releases' upgrades, which the gate leaves out.
	$(TEST_ENVIRONMENT)
	releases=$$(scripts/earlier_releases.sh programs all)
	TIDEMILL_RELEASES_DIR=$$releases $(MAKE) test-all SUITE=repeats

test-benchmarks: ## Build all examples, and check the results of the benchmarks' programs.
	$(MAKE) test-all SUITE=benchmarks

RELEASE ?= newest
test-upgrade: setup ## Take over from an earlier release, which is built from git; RELEASE=0.2.0, or all.
	$(TEST_ENVIRONMENT)
	releases=$$(scripts/earlier_releases.sh programs $(RELEASE))
	cargo build $(CORE) --profile test --bins --test cluster
	for commit in $$(scripts/earlier_releases.sh commits $(RELEASE)); do
	  echo "== upgrade from $$commit"
	  TIDEMILL_RELEASES_DIR=$$releases TIDEMILL_RELEASE=$$commit cargo test $(CORE) --test cluster releases::
	done

test-fresh: ## Run the README's commands on a clone in a minimal Debian system; needs root.
	scripts/test_fresh.sh

test-failpoints: build-programs ## Run only the tests that inject crashes, panics and errors at fail points.
	$(TEST_ENVIRONMENT)
	cargo test $(EVERYTHING) --test cluster -- failpoints:: checkpoint_windows:: sinks::

test-operations: build-programs ## Test causes, REST and the dashboard with a browser and Flink's tools; FILTER=rest selects a file.
	$(TEST_ENVIRONMENT)
	scripts/operations.sh test $(FILTER)

pictures: build-programs ## Renew the README's picture of the dashboard; FOLDER=... also takes every page at several sizes.
	$(TEST_ENVIRONMENT)
	scripts/operations.sh pictures $(FOLDER)

test-cgroups: build-programs ## Run the tests of executors' control groups in an emulated machine.
	$(TEST_ENVIRONMENT)
	scripts/test_cgroups.sh $(EVERYTHING)

test-install: build-programs ## Follow docs/install.md with the package, the archive and Compose, in containers; needs root.
	$(TEST_ENVIRONMENT)
	scripts/test_install.sh full

test-chart: build-programs ## Install, upgrade and repair the Helm chart under Kubernetes' controllers; needs root.
	$(TEST_ENVIRONMENT)
	scripts/test_chart.sh full

fuzz: setup ## Run libFuzzer on each parser; SECONDS=60, FILTER='csv frames' selects a subset.
	$(ENVIRONMENT)
	scripts/fuzz.sh $(or $(SECONDS),60) $(FILTER)

MATRIX = scripts/contain.sh --strict "$(CARGO_TARGET_DIR)/debug/tidemill-matrix"
matrix: build-programs ## Compare every operator in every setting with a reference; FILTER='join failure' selects a subset.
	$(MATRIX) $(FILTER)
	$(if $(FILTER),,$(MAKE) matrix-stored)

matrix-stored: build-programs ## Restore all snapshots of operators that releases have recorded; FILTER=rocksdb selects a subset.
	for archive in tests/matrix/golden/*; do $(MATRIX) --restore "$$archive" $(FILTER); done

verify: requirements setup ## Run every check that a change must pass, and print each step's time; modifies no file.
	$(TEST_ENVIRONMENT)
	checkers=$$(scripts/checkers.sh)
	PATH="$$PATH:$$checkers" exec scripts/contain.sh scripts/verify.sh $(WORKSPACE)

verify-all: ## Run the gate and the longer suites, and go on where the last run stopped; MINUTES=30, PARTS='matrix chaos'.
	scripts/verify_all.sh run $(PARTS)

verify-builds: setup ## Check users' builds: jobs with each feature and the installed programs, with the newest crates.
	$(ENVIRONMENT)
	scripts/check_builds.sh

advisories: ## Look up the dependencies in the RustSec database; needs the internet.
	checkers=$$(scripts/checkers.sh)
	PATH="$$PATH:$$checkers" cargo deny --workspace check advisories

connectors: build-programs servers ## Run only the connectors' tests against real servers; FILTER=kafka selects tests.
	$(TEST_ENVIRONMENT)
	cargo test $(EVERYTHING) --test connectors -- --test-threads 3 --skip slow:: $(if $(FILTER),--nocapture $(FILTER))

connectors-slow: build-programs servers ## Run the connectors' tests that need three brokers, access rules or quotas.
	$(TEST_ENVIRONMENT)
	cargo test $(EVERYTHING) --test connectors -- --test-threads 2 slow::

example-%: ## Run a connector's example with its own server, such as example-kafka; see docs/connectors.
	scripts/connector_servers.sh $*
	cargo run -p tidemill-$* --example $*

example-sql: build-programs ## Run a script over PostgreSQL, Kafka and S3 through four faults; see docs/sql-tables.md.
	scripts/connector_servers.sh
	$(TEST_ENVIRONMENT)
	cargo build $(EVERYTHING) --profile test --example sql
	exec scripts/contain.sh --strict "$(CARGO_TARGET_DIR)/debug/examples/sql"

bench-buckets: setup ## Write and read partitions in a local S3 server with 30 ms of delay; REPETITIONS=3.
	scripts/requirements.sh connectors
	scripts/connector_servers.sh files
	$(ENVIRONMENT)
	cargo build --release $(BENCHMARKS) --bin tidemill-sql
	python3 tests/bench/peers/buckets_sql.py "$(CARGO_TARGET_DIR)/release/tidemill-sql" $(or $(REPETITIONS),3)

bench-kafka: setup ## Compare the Kafka connector's throughput and delay with plain rdkafka; ARGS=json converts orders.
	scripts/requirements.sh connectors
	scripts/connector_servers.sh kafka
	$(ENVIRONMENT)
	cargo build --release $(BENCHMARKS) --example kafka_bench
	"$(CARGO_TARGET_DIR)/release/examples/kafka_bench" $(ARGS)

verify-unsafe: servers build ## Run the tests of unsafe code under valgrind.
	$(TEST_ENVIRONMENT)
	exec scripts/contain.sh scripts/verify_unsafe.sh $(EVERYTHING)

SUITES ?= smoke workers reshape sick zones slow
NET ?= auto
chaos: build-programs ## Inject faults into real clusters for an hour and check their history; SEED=n repeats the faults.
	for suite in $(SUITES); do
	  report="$(CARGO_TARGET_DIR)/chaos/$$suite$(if $(SHARD),-$(subst /,-of-,$(SHARD)))"
	  rm -rf "$$report"
	  "$(CARGO_TARGET_DIR)/debug/tidemill-jepsen" run --suite $$suite --net $(NET) --out "$$report" $(if $(SEED),--seed $(SEED)) \
	    $(if $(SHARD),--shard $(SHARD))
	done

chaos-proxies: ## Run the smoke suite on the network of proxies, which users without root get.
	$(MAKE) chaos SUITES=smoke NET=proxy

RUNS ?= 12
chaos-random: build-programs ## Run all faults at random, ten minutes a run, every other with TLS; RUNS=12, SEED=n is the first seed.
	first=$(or $(SEED),$$RANDOM)
	for ((seed = first; seed < first + $(RUNS); seed++)); do
	  if ((seed % 2)); then secured=--secured; else secured=; fi
	  "$(CARGO_TARGET_DIR)/debug/tidemill-jepsen" run --suite random --time 600 --seed $$seed $$secured
	done

# A single seed or scenario prints a trace. The default runs the same 200 seeds as the tests.
SIM_ARGUMENTS = $(if $(SCENARIO),--scenario $(SCENARIO),$(if $(SEED),--seed $(SEED),--count 200))

sim: build-programs ## Simulate the control plane and check all invariants; SEED=7 or SCENARIO=... traces one run.
	"$(CARGO_TARGET_DIR)/debug/tidemill-sim" $(SIM_ARGUMENTS)

sim-pairs: build-programs ## Simulate all pairs of aimed faults, with deadlines for progress; ROUNDS=27 covers all their moments.
	"$(CARGO_TARGET_DIR)/debug/tidemill-sim" --pairs $(or $(ROUNDS),1)

sim-soak: setup ## Simulate 20,000 seeds in a release build; FIRST=n sets the first seed.
	$(ENVIRONMENT)
	cargo run -q --release -p tidemill-simulation -- --first $(or $(FIRST),0) --count $(or $(COUNT),20000)

KINDS ?= simulation servers dataflow
mutants: setup ## Inject known bugs one at a time and report the invariant or test that detects each; KINDS=servers.
	scripts/requirements.sh connectors
	$(TEST_ENVIRONMENT)
	exec scripts/contain.sh scripts/mutants.sh '$(KINDS)' $(MUTANTS)

chaos-mutants: setup ## Inject known bugs into real processes and verify that the expected checker detects each.
	scripts/requirements.sh connectors
	$(TEST_ENVIRONMENT)
	cargo build $(MUTANTS) --profile test --example word_count --bin tidemill --bin=tidemill-{coordinator,taskmanager,jepsen,jepsen-job}
	cargo build -p tidemill-chaos
	"$(CARGO_TARGET_DIR)/debug/tidemill-jepsen" mutants $(if $(SHARD),--shard $(SHARD))

fix: setup ## Apply Clippy's fixes and format the code.
	scripts/requirements.sh connectors
	$(TEST_ENVIRONMENT)
	cargo clippy $(WORKSPACE) --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all
	scripts/operations.sh fix

bench: build-release ## Compare the workloads with plain loops, DuckDB, Flink and timely dataflow; run Nexmark and ten leader kills.
	scripts/bench.sh

verify-speed: setup ## Count the instructions of eight workloads beside the newest release; fails at 3 % more.
	scripts/beside_release.sh instructions $(RELEASE)

bench-release: setup ## Time eight workloads beside an earlier release, on all cores and pinned to one; RELEASE=0.2.0, REPETITIONS=5.
	scripts/beside_release.sh times $(RELEASE) --repetitions $(or $(REPETITIONS),5)

bench-control: build-release ## Measure idle load, leader failover, submissions against etcd, and takeover of 1,000 jobs; REPETITIONS=20, TLS=1.
	scripts/bench_control.sh --repetitions $(or $(REPETITIONS),20) $(if $(TLS),--tls)

bench-checkpoints: build-release ## Measure checkpoint overhead (W2 and W6) and recovery time; REPETITIONS=5.
	scripts/bench_checkpoints.sh

bench-large-state: setup ## Measure jobs whose state is ten times their memory, some beside Flink; FILTER='join sliding'.
	$(ENVIRONMENT)
	cargo build --release $(BENCHMARKS) --example workloads
	scripts/bench_large_state.sh $(FILTER)

bench-sql: setup ## Run SQL beside DuckDB, typed jobs and Flink; FILTER='distinct q5', REPETITIONS=3, SCALE=1, EVENTS=1000000.
	scripts/requirements.sh connectors
	$(ENVIRONMENT)
	cargo build --release $(BENCHMARKS) --bin tidemill-sql --example workloads
	scripts/bench_peers.sh "$(CARGO_TARGET_DIR)/bench/peers"
	python3 tests/bench/peers/clicks_sql.py "$(CARGO_TARGET_DIR)/release" "$(CARGO_TARGET_DIR)/bench" \
	  --scale $(or $(SCALE),1) --repetitions $(or $(REPETITIONS),3) $(FILTER)
	python3 tests/bench/peers/nexmark_sql.py "$(CARGO_TARGET_DIR)/release/tidemill-sql" "$(CARGO_TARGET_DIR)/bench" \
	  $(or $(EVENTS),1000000) $(or $(REPETITIONS),3) $(FILTER)

record-flink: ## Record Flink's answers to the expressions and queries of SQL's tests.
	scripts/bench_peers.sh "$(CARGO_TARGET_DIR)/bench/peers"
	env -C sql/program/tests/flink "$(CARGO_TARGET_DIR)/bench/peers/flink-sql-recorder"

bench-reshape: setup ## Measure the gap in output of rescales, drains and upgrades; REPETITIONS=3, STATES=none,heap:1gb, ARGS=--help.
	$(ENVIRONMENT)
	cargo build --release $(BENCHMARKS) $(addprefix --bin tidemill-,coordinator taskmanager bench-reshape bench-reshape-job)
	export TIDEMILL_BIN_DIR="$(CARGO_TARGET_DIR)/release"
	"$$TIDEMILL_BIN_DIR/tidemill-bench-reshape" --dir "$(CARGO_TARGET_DIR)" \
	  $(if $(REPETITIONS),--repetitions $(REPETITIONS)) $(if $(STATES),--states $(STATES)) $(ARGS)

bench-outage: setup ## Measure the pause in output after a killed or frozen machine, beside Flink; REPETITIONS=3, ARGS=--help.
	$(ENVIRONMENT)
	cargo build --release $(BENCHMARKS) $(addprefix --bin tidemill-,coordinator taskmanager bench-outage bench-reshape-job)
	scripts/bench_peers.sh "$(CARGO_TARGET_DIR)/bench/peers"
	exec scripts/contain.sh "$(CARGO_TARGET_DIR)/release/tidemill-bench-outage" --dir "$(CARGO_TARGET_DIR)" \
	  --peers "$(CARGO_TARGET_DIR)/bench/peers" $(if $(REPETITIONS),--repetitions $(REPETITIONS)) $(ARGS)

bench-scale: setup ## Measure the leader of 50 and of 500 simulated machines, and kill it under 300 real jobs; ARGS=--help.
	scripts/requirements.sh connectors
	$(ENVIRONMENT)
	cargo build --release $(BENCHMARKS) $(addprefix --bin tidemill-,coordinator taskmanager sql bench-scale)
	exec scripts/contain.sh "$(CARGO_TARGET_DIR)/release/tidemill-bench-scale" --dir "$(CARGO_TARGET_DIR)/bench-scale" \
	  --bin-dir "$(CARGO_TARGET_DIR)/release" $(ARGS)

bench-slow: setup ## Give Tidemill and etcd the same slow disks, links and processors, and compare their elections; needs root.
	$(ENVIRONMENT)
	cargo build --release $(BENCHMARKS) --bin tidemill $(addprefix --bin tidemill-,coordinator taskmanager jepsen jepsen-job)
	cargo build --release -p tidemill-chaos
	report="$(CARGO_TARGET_DIR)/chaos/bench-slow"
	rm -rf "$$report"
	"$(CARGO_TARGET_DIR)/release/tidemill-jepsen" run --suite slow --etcd --out "$$report" $(if $(SEED),--seed $(SEED))

soak: build-release ## Kill and restart a cluster's processes for two hours, and check output and resources; MINUTES=120.
	rm -rf "$(CARGO_TARGET_DIR)/soak"
	"$(CARGO_TARGET_DIR)/release/tidemill-soak" --minutes $(or $(MINUTES),120) --dir "$(CARGO_TARGET_DIR)/soak"

bench-sizing: build-release ## Measure the memory, CPU time and disk of a job and of a task.
	"$(CARGO_TARGET_DIR)/release/tidemill-sizing"

soak-elections: build-release ## Count elections and new epochs while a mirrored job saturates all cores; SECONDS=600.
	scripts/bench_control.sh --parts soak --seconds $(or $(SECONDS),600)

bench-disk: build-release ## Measure disk usage and time of a coordinator's log and snapshots; JOBS=1000000 for a million submissions.
	"$(CARGO_TARGET_DIR)/release/tidemill-disk" --submissions "$(or $(JOBS),100000)"

microbench: setup ## Measure CPU time of chains, exchanges, state, windows and codec; FILTER=state selects a subset.
	$(ENVIRONMENT)
	cargo bench -p tidemill-dataflow --bench hot_path -- $(FILTER)

golden: ## Rewrite generated code, golden files and expected texts; review the diff before committing.
	TIDEMILL_UPDATE_GOLDEN=1 UPDATE_EXPECT=1 $(MAKE) test-all SUITE='core extended'

# A part of `make release`. The last line restores what the others have recorded.
record-snapshots: requirements servers build
	$(if $(COMMIT),,$(error cannot name the snapshots: set COMMIT))
	$(MATRIX) --record tests/matrix/golden/$(COMMIT).tar.xz
	TIDEMILL_RECORD_DIR=$$PWD/connectors/tests/golden/$(COMMIT) TIDEMILL_RECORD_COMMIT=$(COMMIT) \
	  $(MAKE) test-all SUITE='extended repeats' FILTER=stored::record
	$(MAKE) test-all SUITE=extended FILTER=stored

# For the nightly workflow, which gives each part a machine.
list-parts:
	@echo "parts=[$$(scripts/verify_all.sh parts | sed 's/.*/"&"/' | paste -s -d ,)]"

requirements:
	@scripts/requirements.sh all

setup:
	@scripts/setup.sh

servers:
	@scripts/connector_servers.sh

# Cargo chooses the tests' features as soon as it builds an example or a test. Clippy checks the other examples.
build: TARGETS := --tests
build build-programs: setup
	scripts/requirements.sh connectors
	$(TEST_ENVIRONMENT)
	cargo build $(EVERYTHING) --profile test --lib --bins $(addprefix --example ,word_count generate_text primes service fake_executor own_sql) $(TARGETS)

# Binaries that the benchmarks start. Optimising the matrix and the chaos harness as well would add minutes.
BENCH_BINARIES := coordinator taskmanager test-job bench bench-control bench-recovery disk failover sizing soak
BENCH_EXAMPLES := workloads hand_written_loop timely_peer orders lean_orders parquet_orders nexmark

build-release: setup
	$(ENVIRONMENT)
	cargo build --release $(BENCHMARKS) --bin tidemill $(BENCH_BINARIES:%=--bin tidemill-%) $(BENCH_EXAMPLES:%=--example %)

.ONESHELL:
# Requirements are checked before anything is compiled, also with -j.
.NOTPARALLEL:
