//! Decides whether a vindex still finds a table's rows after its column has got another character set or collation,
//! or has become text.

use vt_sql::ddl::ColumnDefinition;
use vt_vschema::{CompiledKeyspace, OWN_LOOKUP_SUFFIX, TableVindex, vindex::Reads};

use super::changes::{Changes, collation, data_type, is_of_language};
use super::check::{TableFacts, keeps_values};
use crate::sharding::{Column, ColumnKind};

fn charset(collation: &str) -> &str {
    match collation.split('_').next() {
        Some("utf8") => "utf8mb3",
        other => other.unwrap_or_default(),
    }
}

/// Whether a loose vindex may tell texts apart that are equal in the collation `after`, but were not before.
fn equates_more([before, after]: [&str; 2], is_unicode_loose: bool) -> bool {
    // The first makes ß equal to s, and the second ü to y.
    let is_new = |end: &&str| after.ends_with(end) && !before.ends_with(end);
    is_of_language(after)
        || is_unicode_loose && ["_general_ci", "latin1_swedish_ci"].iter().any(is_new)
}

impl Changes {
    /// The collation of a text column after the statement. `new` is the column's new definition, if it gets one.
    fn collation_after(
        &self,
        old: &Column,
        new: Option<&ColumnDefinition>,
        facts: &TableFacts,
    ) -> String {
        let default = self
            .converts_to
            .as_ref()
            .or(self.collation.as_ref())
            .unwrap_or(&facts.collation);
        let Some(new) = new else {
            return self.converts_to.clone().unwrap_or(old.collation.clone());
        };
        match collation(&new.encoding) {
            _ if self.converts_to.is_some() => default.clone(),
            Some(name) if name == "BINARY" => {
                let named = new.encoding.charset.as_ref().map(|it| it.lowercase());
                format!("{}_bin", charset(named.as_ref().unwrap_or(default)))
            }
            named => named.unwrap_or(default.clone()),
        }
    }

    /// Whether each row stays where the vindex looks for it, under every spelling that the column will treat as equal.
    pub(super) fn keeps_rows_findable(
        &self,
        (vindex, place): (&TableVindex, usize),
        (old, new): (&Column, Option<&ColumnDefinition>),
        facts: &TableFacts,
        vschema: &CompiledKeyspace,
    ) -> bool {
        let after = self.collation_after(old, new, facts);
        if old.collation.is_empty() {
            let is_loose = vindex
                .vindex
                .function()
                .is_some_and(|it| it.is_loose(place));
            return new.is_none_or(|it| {
                keeps_values(old, it, "") || is_loose && spells_out(old, it, &after)
            });
        }
        let is_no_shorter = new.is_none_or(|new| {
            let collation = collation(&new.encoding).unwrap_or_default();
            keeps_values(
                &Column {
                    collation,
                    ..old.clone()
                },
                new,
                "",
            )
        });
        is_no_shorter
            && (after == old.collation
                || follows((vindex, place), [&old.collation, &after], vschema))
    }
}

/// Whether an integer column becomes text that has the plain digits of each value.
fn spells_out(old: &Column, new: &ColumnDefinition, collation: &str) -> bool {
    let ColumnKind::Integer { min, max } = old.kind else {
        return false;
    };
    let length = min.to_string().len().max(max.to_string().len());
    ["char", "varchar"].contains(&&*data_type(new))
        && new.size.is_some_and(|it| it >= length)
        && !old.definition.contains("zerofill")
        && ["ascii", "latin1", "utf8mb3", "utf8mb4"].contains(&charset(collation))
}

/// Whether the vindex is right for the values of its column number `place` under both collations.
fn follows(
    (vindex, place): (&TableVindex, usize),
    [before, after]: [&str; 2],
    vschema: &CompiledKeyspace,
) -> bool {
    let (from, to) = (charset(before), charset(after));
    let keeps_bytes = from == to || to == "utf8mb4" && ["ascii", "utf8mb3"].contains(&from);
    if let Some(function) = vindex.vindex.function() {
        return if function.is_loose(place) {
            (keeps_bytes || [from, to] == ["latin1", "utf8mb4"])
                && !equates_more([before, after], function.is_unicode_loose(place))
        } else {
            keeps_bytes && after.ends_with("_bin") && function.reads(place) == Reads::Bytes
        };
    }
    // The router gives its own lookup tables the new collation too.
    let lookup = vindex
        .vindex
        .lookup()
        .filter(|_| vindex.is_owned && keeps_bytes);
    lookup.is_some_and(|lookup| {
        let own = vschema
            .table(lookup.table_name().as_bytes())
            .and_then(|it| it.primary());
        lookup.table.ends_with(OWN_LOOKUP_SUFFIX)
            && lookup.keyspace().is_none()
            && own.is_none_or(|own| {
                let column = lookup.from.get(place).map(|it| it.to_lowercase());
                let place = own
                    .columns
                    .iter()
                    .position(|it| Some(it) == column.as_ref());
                place.is_none_or(|it| {
                    own.vindex.function().is_some() && follows((own, it), [before, after], vschema)
                })
            })
    })
}

#[cfg(test)]
mod tests {
    use vt_sql::LexOptions;
    use vt_vschema::Keyspace;

    use super::super::check_statement;
    use super::*;

    #[test]
    fn a_sharding_column_may_change_its_collation_if_its_vindex_does_not_depend_on_that() {
        let text = r#"{"sharded": true, "vindexes": {"hash": {"type": "hash"}, "exact": {"type": "xxhash"}, "loose": {"type": "unicode_loose_xxhash"}},
            "tables": {"exact": {"column_vindexes": [{"column": "w", "name": "exact"}]},
            "number": {"column_vindexes": [{"column": "w", "name": "hash"}]},
            "loose": {"column_vindexes": [{"column": "w", "name": "loose"}]}}}"#;
        let vschema = Keyspace::parse(text).unwrap().document.compile().unwrap();
        for (table, clause, is_allowed) in [
            (
                "loose",
                "CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci",
                true,
            ),
            (
                "loose",
                "MODIFY w VARCHAR(9) CHARACTER SET utf8mb4 BINARY",
                true,
            ),
            ("loose", "MODIFY w VARCHAR(8) CHARACTER SET utf8mb4", false),
            ("loose", "CONVERT TO CHARACTER SET latin1", false),
            ("loose", "CONVERT TO CHARACTER SET binary", false),
            ("number", "MODIFY w VARCHAR(11)", true),
            ("number", "MODIFY w VARCHAR(10)", false),
            ("number", "MODIFY w DECIMAL(20)", false),
            ("exact", "MODIFY w VARCHAR(20) BINARY", true),
            (
                "exact",
                "CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
                true,
            ),
            ("exact", "CONVERT TO CHARACTER SET utf8mb4", false),
        ] {
            let column = Column {
                collation: "utf8mb3_bin".to_owned(),
                ..Column::of_type("w", "varchar", "varchar(9)")
            };
            let facts = TableFacts {
                name: table.into(),
                columns: vec![if table == "number" {
                    Column::of_type("w", "int", "int")
                } else {
                    column
                }],
                collation: "utf8mb3_general_ci".to_owned(),
                filled_shards: vec![0],
                ..TableFacts::default()
            };
            let sql = format!("ALTER TABLE {table} {clause}");
            let changes = Changes::read(sql.as_bytes(), &LexOptions::default());
            assert_eq!(
                check_statement(&changes, &vschema, &facts).is_ok(),
                is_allowed,
                "{sql}"
            );
        }
    }
}
