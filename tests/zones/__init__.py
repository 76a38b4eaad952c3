"""Six real replica sets in three cells: one cell is lost, drained or excluded."""
