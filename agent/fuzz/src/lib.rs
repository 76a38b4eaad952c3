//! Invariants of `vt-wire` and `vt-sql` that must hold for any input. `make long SUITE=fuzz` and the property tests run these
//! checks.
//!
//! Each check takes bytes. The first few select options (capabilities, character sets, split points), and the rest is
//! the data. A check panics if an invariant is violated, and has no other output. It uses only the public API of both
//! crates, and reads nothing but its input.

pub mod answers;
pub mod binlogs;
mod choices;
pub mod commands;
pub mod compression;
mod disguise;
pub mod keys;
pub mod large;
pub mod logins;
pub mod prepared;
pub mod results;
pub mod seeds;
pub mod sessions;
pub mod syntax;
pub mod texts;
pub mod uploads;

/// A fuzz target: a named check with its seed inputs.
#[derive(Debug, Clone, Copy)]
pub struct Target {
    pub name: &'static str,
    pub check: fn(&[u8]),
    /// Returns seed inputs that resemble real server and client traffic.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Fragments from which the fuzzer may assemble inputs.
    pub pieces: &'static [&'static [u8]],
}

const fn target(name: &'static str, check: fn(&[u8]), seeds: fn() -> Vec<Vec<u8>>) -> Target {
    Target {
        name,
        check,
        seeds,
        pieces: &[],
    }
}

const fn target_of_sql(
    name: &'static str,
    check: fn(&[u8]),
    seeds: fn() -> Vec<Vec<u8>>,
) -> Target {
    Target {
        pieces: seeds::SQL,
        ..target(name, check, seeds)
    }
}

/// All fuzz targets.
pub const TARGETS: [Target; 13] = [
    target("answers", answers::check, seeds::answers),
    target("commands", commands::check, seeds::commands),
    target("logins", logins::check, seeds::logins),
    target("compression", compression::check, seeds::compression),
    target("sessions", sessions::check, seeds::sessions),
    target("prepared", prepared::check, seeds::prepared),
    target("uploads", uploads::check, seeds::uploads),
    target("large", large::check, seeds::large),
    target("results", results::check, seeds::results),
    target("binlogs", binlogs::check, seeds::binlogs),
    target_of_sql("texts", texts::check, seeds::texts),
    target_of_sql("keys", keys::check, seeds::keys),
    Target {
        pieces: syntax::PIECES,
        ..target("syntax", syntax::check, syntax::seeds)
    },
];
