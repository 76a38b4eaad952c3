# What a newcomer types. Everything that is more than one line is a script of its own, in tests/scripts.
# Every target honours CARGO_TARGET_DIR (default: target) and VT_MYSQL_PREFIX (see install-mysql).

.DEFAULT_GOAL := overview
.PHONY: overview help bench-movement movement-test test-all hosts-restore-test demo demo-stop run build build-tools packages test test-long versions upgrade-mysql upgrade-test check sim judge judge-router bench bench-coordinator bench-failover bench-sharding bench-backup restore-test streams-test suites chaos soak router-soak fire fuzz hosts-test install-mysql follow-test bench-import findings-test hosts-replace-test

scripts := tests/scripts
# Benchmarks and long suites use the optimised programs.
bench bench-import bench-movement movement-test bench-sharding bench-failover suites chaos soak router-soak fire hosts-test hosts-replace-test hosts-restore-test: export VT_BIN_DIR ?= $(abspath $(or $(CARGO_TARGET_DIR),target)/release)

# Prints the targets that match a regular expression, each with its description.
list = awk -F ':.*\#\# ' '/^($(1)):.*\#\# / { printf "  make %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

overview:
	@$(call list,demo|demo-stop|run|build|packages|test|check)
	@echo
	@echo '`make help` lists all targets, with the long test suites and the benchmarks.'

help: ## this list
	@$(call list,[a-z-]+)

demo: ## a replicated cluster on this machine that survives the death of its primary; installs what it needs
	$(scripts)/demo

demo-stop: ## end the demo's cluster and remove its data
	$(scripts)/demo stop

run: ## start a local cluster with the current code, or restart a running one with it (vtctl local)
	$(scripts)/run-cluster

build: ## the three programs, optimised, into target/release
	$(scripts)/build

packages: $(if $(VT_BIN_DIR),,build) ## Debian packages and an archive of the three programs, into target/packages
	$(scripts)/build-packages

build-tools: ## the test and benchmark programs too, optimised
	$(scripts)/build --all

test: ## every test: cores, simulator, real clusters on real mysqld; installs what they need
	$(scripts)/run-tests

test-all: ## SUITES="": every long suite, or those named, in turn, with a log of each and a table of results; takes hours
	$(scripts)/test-all $(SUITES)

test-long: ## cluster tests that take minutes, which `make test` leaves out
	$(scripts)/run-tests --ignore-default-filter -E 'binary(cluster) & test(/^(alone|missing_data|suites)::|^lost_acker::a_lost_host_leaves|^workflows::resharding/)'

findings-test: ## FAULTS="": each finding and each alert, caused by its fault on a real cluster; needs root
	$(scripts)/findings-test $(FAULTS)

versions: ## VERSIONS="": real clusters on the oldest and newest releases of MySQL, or on those named
	$(scripts)/versions $(VERSIONS)

upgrade-mysql: ## VERSIONS="": upgrade a cluster from one release of MySQL to the next under a write load
	$(scripts)/upgrade-mysql $(VERSIONS)

upgrade-test: ## BEFORE="": upgrade a cluster of each released version, or of that revision, to the current code, and back
	$(scripts)/upgrade-test $(BEFORE)

check: ## format and lints, also of new scripts, as CI wants them
	$(scripts)/need cc=gcc
	@cargo fmt --version >/dev/null && cargo clippy --version >/dev/null || rustup component add rustfmt clippy
	cargo fmt --all --check
	$(scripts)/lint-scripts
	cargo clippy --workspace --all-targets --locked -- -D warnings

sim: ## SEEDS=N FIRST_SEED=M: simulated coordinator groups, workflows, atomic commits and failovers, a seed each; prints the events of failing seeds
	$(scripts)/sim $(or $(SEEDS),5000) $(or $(FIRST_SEED),1)

judge: ## SEED=1 STATEMENTS=2000 CASES="": answers over shards compared with those of one server; CASES is a folder with Vitess' cases
	$(scripts)/judge $(or $(SEED),1) $(or $(STATEMENTS),2000) $(CASES)

judge-router: ## STATEMENTS=20000 STEPS=3000: the same through a real router on two replica sets, also prepared; then DDL and two sessions
	VT_JUDGE_STATEMENTS=$(or $(STATEMENTS),20000) VT_JUDGE_STEPS=$(or $(STEPS),3000) $(scripts)/run-tests --profile judge

bench: build-tools ## side by side with HAProxy and MySQL Router; figures into target/bench
	tests/bench/run

bench-coordinator: build-tools ## vt-coordinator side by side with etcd; figures into target/bench
	tests/bench/coordinator

bench-failover: build-tools ## TRIALS=20 EVENTS="": how long clients wait when hosts, servers and disks fail; needs root
	BENCH_TRIALS=$(or $(TRIALS),20) BENCH_EVENTS="$(EVENTS)" tests/bench/failover

bench-sharding: build ## a sharded keyspace beside the same work unsharded, also for queries on large tables; atomic commits
	tests/bench/sharding
	tests/bench/queries
	tests/movement/run --time-commits

bench-movement: build ## MIB=1024: an online ALTER TABLE beside INSERT ... SELECT and pt-online-schema-change, and moves of shards
	tests/movement/run --time-moves $(or $(MIB),1024)
	tests/bench/movement $(or $(MIB),1024)
bench-backup: ## MIB=2048 ROUNDS=5: backups, restores and the archive beside MySQL's own tools
	$(scripts)/bench-backup $(or $(MIB),2048) $(or $(ROUNDS),5)

restore-test: ## a table, a tablet, a replica set and a wiped cluster come back from a store
	$(scripts)/restore-test

movement-test: build ## SCENARIOS="": online ALTER TABLE, sharding, moves and atomic commits, under writers and faults
	tests/movement/run $(SCENARIOS)
streams-test: ## mysqlbinlog, a plain mysqld and Debezium read the binary log through failovers and a purge
	$(scripts)/streams-test

follow-test: ## a replica set follows a running MySQL and opens: from a CLONE, from a dump, and without GTIDs
	$(scripts)/run-tests --run-ignored all -E 'binary(cluster) & test(/^follow::|^import::late/)'

bench-import: build ## MIB=2048: `vtctl keyspace import` beside the mysql client into a plain server with a semi-sync replica
	tests/bench/import $(or $(MIB),2048)

suites: build ## SUITES="": clients' own test suites through the router and directly, failures compared; figures into target/bench
	tests/suites/run $(SUITES)

chaos: build-tools ## ROWS="": the fault matrix on three hosts with real mysqld, every row or some; needs root
	$(scripts)/chaos matrix $(ROWS)

soak: build-tools ## MINUTES=30 RESTORE_EVERY=10 SEED="": random faults of the matrix, also several at once, and restores to random moments; needs root
	$(scripts)/chaos soak --restore-every $(or $(RESTORE_EVERY),10) $(or $(MINUTES),30) $(SEED)

router-soak: build-tools ## MINUTES=60: routers used by sessions of every kind while connections are killed; checks isolation and leaks
	$(scripts)/router-soak $(or $(MINUTES),60)

# VT_FIRE_SEED=N runs the plan of that seed again, then the next.
fire: build-tools ## SECONDS=180 TIMES=1: three real coordinators killed, paused, cut off and starved, with a seed each time; needs root
	$(scripts)/fire $(or $(SECONDS),180) $(or $(TIMES),1)

fuzz: ## SECONDS=60 TARGETS="": fuzz the packet and SQL parsers, that long for each; the corpus is kept
	$(scripts)/fuzz $(or $(SECONDS),60) $(TARGETS)

hosts-test: build ## the packages and the playbooks on fresh hosts with systemd, on this machine; needs root and micromamba
	$(scripts)/hosts-test

hosts-replace-test: build ## the manual from the first playbook to a replaced host, on such hosts; needs root
	$(scripts)/hosts-replace-test

hosts-restore-test: build ## such hosts are wiped, and the cluster is restored from an S3 store; needs root and micromamba
	$(scripts)/hosts-restore-test

install-mysql: ## install MySQL outside the repository and print its directory
	@$(scripts)/install-mysql
