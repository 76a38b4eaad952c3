# What a newcomer types. Everything that is more than one line is a script of its own, in tests/scripts.
# Every target honours CARGO_TARGET_DIR (default: target) and VT_MYSQL_PREFIX (see install-mysql).

.DEFAULT_GOAL := help
.PHONY: help demo demo-stop run build packages install-mysql check test long bench

scripts := tests/scripts
# Only the command line sets these, not the environment.
T =
P =
NAME =
SUITE =

help:
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

demo: ## start a local cluster, kill its primary, shard and move a database
	$(scripts)/demo

demo-stop: ## stop the demo's cluster and remove its data
	$(scripts)/demo stop

run: ## start or restart a local cluster with the current code
	$(scripts)/run-cluster

build: ## the three programs, optimised, into target/release
	$(scripts)/build

packages: $(if $(VT_BIN_DIR),,build) ## Debian packages and an archive, into target/packages
	$(scripts)/build-packages

install-mysql: ## install MySQL outside the repository, and print where
	@$(scripts)/install-mysql

check: ## formatting and lints
	$(scripts)/need cc=gcc python3=python3
	@cargo fmt --version >/dev/null && cargo clippy --version >/dev/null || rustup component add rustfmt clippy
	cargo fmt --all --check
	$(scripts)/lint-scripts
	python3 -B -m unittest discover --quiet --start-directory tests/long
	python3 -B -m unittest discover --quiet --start-directory tests/lives --top-level-directory tests
	python3 -B tests/bench/test_tables.py --quiet
	cargo clippy --workspace --all-targets --locked -- -D warnings

test: ## [T=name] [P=crate]: the quick tests, or some of them
	$(scripts)/run-tests $(if $(P),--package $(P)) $(T)

long: ## [SUITE=name|list] [MINUTES=60]: the long test suites
	@$(scripts)/need python3=python3
	@tests/long/run $(SUITE)

bench: ## [NAME=name|list]: a benchmark; it writes its table into the manual
	$(scripts)/bench $(filter-out list,$(or $(NAME),router))

# The names of release 0.3.0.
old_suites := sim judge judge-router versions upgrade-mysql suites chaos soak router-soak fire fuzz \
	$(addsuffix -test,findings upgrade restore movement streams follow hosts hosts-replace hosts-restore)
old_benchmarks := $(addprefix bench-,coordinator failover sharding movement backup import)
.PHONY: overview build-tools test-long test-all $(old_suites) $(old_benchmarks)

overview: help

build-tools:
	$(scripts)/build --all

test-long:
	@tests/long/run clusters

test-all:
	@SUITES= tests/long/run $(or $(patsubst test-long,clusters,$(SUITES:-test=)),all)

$(old_suites):
	@tests/long/run $(@:-test=)

$(old_benchmarks):
	$(scripts)/bench $(@:bench-%=%)
