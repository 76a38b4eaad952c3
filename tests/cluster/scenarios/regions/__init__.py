"""Moves between two regions, on real servers."""

SHAPE, CELLS, OWN_NETWORK = (2, 4), ("east1", "east2", "west1", "west2"), True
