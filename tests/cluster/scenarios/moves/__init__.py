"""Shards, keyspaces and tables move, split and merge."""
