//! Finds tablets that lack the rows of non-InnoDB tables, which a clone leaves empty. The missing rows go unnoticed
//! until such a tablet is primary.

use vt_proto::ids::TabletAlias;

use super::Situation;

/// The tables whose rows a tablet lacks while another tablet may have them; it must not become primary then. Once all
/// tablets that may have the rows are deleted, the rows count as lost.
pub fn lacking(situation: &Situation<'_>, alias: &TabletAlias) -> Option<String> {
    let report = situation.last_report(alias).filter(|it| it.lacks_rows)?;
    let may_have = |other: &TabletAlias| {
        let theirs = situation.last_report(other);
        other != alias && theirs.is_none_or(|theirs| !theirs.lacks_rows)
    };
    let mut others = situation.promotable().map(|tablet| &tablet.alias);
    others.any(may_have).then(|| report.not_copied.join(", "))
}
