"""Six real replica sets in three cells: one cell is lost, drained or excluded."""

SHAPE, CELLS, OWN_NETWORK = (6, 3), ("a", "b", "c"), True
