//! The names of the collations that clients request by number in the handshake.
//!
//! It covers all numbers up to 255 except those of UCS-2, UTF-16 and UTF-32, which clients may not use.

use mysql_common::collations::{self, CollationId};

/// The id of MySQL's default collation, utf8mb4_0900_ai_ci.
pub const OF_SERVER: u8 = 255;

/// A collation by its number in the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Collation {
    pub name: &'static str,
    pub character_set: &'static str,
}

#[must_use]
pub fn by_id(id: u8) -> Option<Collation> {
    let found = collations::Collation::resolve(CollationId::from(u16::from(id)));
    let is_wide = matches!(found.charset, "ucs2" | "utf16" | "utf16le" | "utf32");
    (found.id != CollationId::UNKNOWN_COLLATION_ID && !is_wide).then_some(Collation {
        name: found.collation,
        character_set: found.charset,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_collations_that_clients_may_use_are_found() {
        assert_eq!(by_id(255).unwrap().character_set, "utf8mb4");
        assert_eq!([0, 17, 35, 54, 56, 60, 254].map(by_id), [None; 7]);
    }
}
