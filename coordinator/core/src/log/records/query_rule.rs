//! The record of a rule that blocks or limits statements. An expired rule has no effect.

use vt_proto::{query_rule::QueryRule, wire};

use super::{Concerns, Record};

impl Record for QueryRule {
    type Key = u64;
    type Wire = wire::QueryRule;
    const NOUN: &'static str = "query rule";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl queries`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }
}
