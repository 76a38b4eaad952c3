"""Statements, sessions and keys over shards, beside one server."""
