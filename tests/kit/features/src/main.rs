//! This program is never built. Its package exists for its list of dependencies: see its `Cargo.toml`.

fn main() {}
