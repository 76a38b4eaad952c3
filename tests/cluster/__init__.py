"""Tests on real clusters. `src` and `tests` have those in Rust."""
