"""Statements on large tables, sharded and unsharded. The script tests/bench/queries runs this package."""
