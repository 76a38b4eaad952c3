"""What the tests in Python share: a local cluster, its faults, sessions and assertions. `src` has the same for Rust."""
