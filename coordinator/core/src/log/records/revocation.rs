//! The record of a revoked certificate or console link.

use vt_proto::{
    revocation::{Revocation, RevokedId},
    wire,
};

use super::{Concerns, Record};

impl Record for Revocation {
    type Key = RevokedId;
    type Wire = wire::Revocation;
    const NOUN: &'static str = "revocation";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl certificate`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }
}
