"""Generated lives of a keyspace, played beside a plain MySQL server. docs/internals/lives.md describes them.

`life`, `draw`, `sql` and `shrink` are pure, and need only the standard library.
"""
