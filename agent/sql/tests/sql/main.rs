//! Tests of this crate's public API. They use no server.

mod cases;
mod charsets;
mod properties;
