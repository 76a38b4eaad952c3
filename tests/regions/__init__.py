"""Moves between two regions, on real servers."""
