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
	python3 -B -m unittest discover --quiet --start-directory tests/scripts/long
	python3 -B -m unittest discover --quiet --start-directory tests/cluster/lives --top-level-directory tests
	python3 -B tests/bench/test_tables.py --quiet
	cargo clippy --workspace --all-targets --locked -- -D warnings

test: ## [T=name] [P=crate]: the quick tests, or some of them
	$(scripts)/run-tests $(if $(P),--package $(P)) $(T)

long: ## [SUITE=name|list] [MINUTES=60]: the long test suites
	@$(scripts)/need python3=python3
	@tests/scripts/long/run $(SUITE)

bench: ## [NAME=name|list]: a benchmark; it writes its table into the manual
	$(scripts)/bench $(filter-out list,$(or $(NAME),router))
