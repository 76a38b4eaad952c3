"""Restores of keyspaces and of the topology."""
