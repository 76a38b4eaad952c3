//! The flows between a keyspace's old and new layout, and the checks of the new vschema against the tables.

use vt_planner::ddl::{check_entry, unenforced_keys};
use vt_planner::sharding::{Keys, UniqueKey};

use super::flow::Flow;
use super::key::Key;
use super::layout::{Layout, Placement, facts};
use super::table::Table;

#[derive(Debug)]
pub struct Layouts {
    pub old: Layout,
    pub new: Layout,
}

fn flow(table: &Table, mut from: Placement, to: Placement) -> Result<Flow, String> {
    let mut flow = Flow::unchanged(table);
    if flow.source_key.columns.is_empty() {
        return Err(Key::missing(&table.name));
    }
    if from.sharding.is_none() {
        // All copies of a reference table are equal, so one is enough as the source.
        from.tables.truncate(1);
    }
    (flow.sources, flow.targets) = (from.tables, to.tables);
    (flow.sharding, flow.lookups) = (to.sharding, to.lookups);
    Ok(flow)
}

impl Layouts {
    /// The flows to the new layout and back. Routers maintain the lookup tables of the layout in use. Fails with a
    /// message if the table's vschema entries are unsuitable.
    pub fn flows(&self, table: &Table) -> Result<[Flow; 2], String> {
        let name = &table.name;
        let (before, entry) = (self.old.entry(name), self.new.entry(name));
        match &before.auto_increment {
            same if *same == entry.auto_increment => {}
            None => {
                return Err(format!(
                    "the entry of {name} names a sequence; remove `auto_increment`, because the column's own counter continues over all shards"
                ));
            }
            Some(_) => {
                return Err(format!(
                    "the entry of {name} must keep its `auto_increment`, or ids could repeat after a switch"
                ));
            }
        }
        check_entry(&self.new.vschema, &facts(table), None, entry)?;
        let old = self.old.placement(table);
        let old = old.map_err(|problem| format!("in the present vschema, {problem}"))?;
        let new = self.new.placement(table)?;
        Ok([
            flow(table, old.clone(), new.clone())?,
            flow(table, new, old)?,
        ])
    }

    /// A warning for each unique key that shards cannot enforce.
    pub fn warnings(&self, table: &Table) -> Vec<String> {
        let unique = table
            .indexes
            .iter()
            .filter(|it| it.is_unique)
            .map(|it| UniqueKey {
                name: it.name.clone(),
                columns: it.columns.clone(),
                // `is_plain: false` suppresses the advice that applies only to empty tables.
                is_plain: false,
            });
        let keys = Keys {
            unique: unique.collect(),
            is_referenced: false,
        };
        let warnings =
            unenforced_keys(&facts(table), self.new.entry(&table.name), &keys).into_iter();
        warnings
            .map(|it| format!("{it}; a unique lookup vindex would enforce it"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::keyrange::KeyRange;

    use super::*;
    use crate::plan::{
        layout::{Extent, compile},
        table::{Name, joined, tests::table},
    };

    /// Builds a layout. Each letter of `schemas` is the schema name of one shard.
    fn layout(entry: &str, schemas: &str, is_new: bool) -> Result<Layout, String> {
        let document = format!(
            r#"{{"sharded": true, "tables": {{{entry}}}, "vindexes": {{"hash": {{"type": "hash"}}, "xxhash": {{"type": "xxhash"}},
                "mail": {{"type": "lookup_unique", "owner": "t", "params": {{"table": "l", "from": "m", "to": "id"}}}}}}}}"#
        );
        let document = if schemas.len() == 1 { "" } else { &document };
        Ok(Layout {
            keyspace: "s".to_owned(),
            vschema: compile(document, &["t".to_owned()])?,
            ranges: KeyRange::split(schemas.len() as u16),
            schemas: schemas.chars().map(String::from).collect(),
            is_new,
            extent: Extent::Keyspace,
        })
    }

    fn flows(old: Layout, entry: &str) -> Result<[Flow; 2], String> {
        let new = layout(entry, "ab", true)?;
        let table = table(
            &["id int", "mail varchar(9) utf8mb4_0900_ai_ci", "day date"],
            &["id", "mail"],
        );
        Layouts { old, new }.flows(&table)
    }

    fn unsharded() -> Layout {
        layout("", "s", false).unwrap()
    }

    fn by(pairs: &[(&str, &str)]) -> String {
        let each = pairs
            .iter()
            .map(|(column, name)| format!(r#"{{"column": "{column}", "name": "{name}"}}"#));
        format!(r#""t": {{"column_vindexes": [{}]}}"#, joined(each, ","))
    }

    /// Formats a flow as its source schemas, `>`, its target schemas, and a `+` for each lookup.
    fn shown(flow: &Flow) -> String {
        let schemas = |names: &[Name]| joined(names.iter().map(|it| &it.schema), "");
        let lookups = "+".repeat(flow.lookups.len());
        format!(
            "{}>{}{lookups}",
            schemas(&flow.sources),
            schemas(&flow.targets)
        )
    }

    #[test]
    fn each_kind_of_table_is_copied_to_its_shards_and_each_row_is_copied_back_once() {
        for (entry, there, back) in [
            ("", "s>a", "a>s"),
            (r#""t": {"pinned": "c0"}"#, "s>b", "b>s"),
            (r#""t": {"type": "reference"}"#, "s>ab", "a>s"),
            (&by(&[("id", "hash"), ("mail", "mail")]), "s>ab+", "ab>s"),
        ] {
            let flows = flows(unsharded(), entry).unwrap();
            assert_eq!(flows.each_ref().map(shown), [there, back]);
        }
        let [forward, _] = flows(unsharded(), &by(&[("id", "hash")])).unwrap();
        let sharding = forward.sharding.unwrap();
        let shards = ["1", "4"].map(|id| sharding.place(&[Some(id)]).map(|it| it.1));
        assert_eq!(shards, [Some(0), Some(1)]);
        assert_eq!(sharding.place(&[None::<&str>]), None);
    }

    #[test]
    fn reverse_replication_uses_the_old_sharding_keys_and_lookup_vindexes() {
        let with_lookup = by(&[("id", "hash"), ("mail", "mail")]);
        for (old, new, there, back) in [
            (&with_lookup[..], "", "xyz>a", "a>xyz+"),
            (
                &by(&[("mail", "xxhash")]),
                &with_lookup,
                "xyz>ab+",
                "ab>xyz",
            ),
            (
                r#""t": {"type": "reference"}"#,
                &by(&[("id", "hash")]),
                "x>ab",
                "ab>xyz",
            ),
        ] {
            let flows = flows(layout(old, "xyz", false).unwrap(), new).unwrap();
            assert_eq!(flows.each_ref().map(shown), [there, back]);
        }
        let (old, tables) = (layout(&with_lookup, "xy", false).unwrap(), ["t".to_owned()]);
        assert!(old.is_lookup_table("l", &tables) && !old.is_lookup_table("l", &[]));
    }

    #[test]
    fn vschema_entries_that_would_make_queries_miss_rows_are_refused() {
        for (entry, words) in [
            (by(&[("mail", "xxhash")]), "ignores case"),
            (by(&[("gone", "hash")]), "gone"),
            (by(&[("day", "xxhash")]), "day"),
            (by(&[("id", "hash"), ("id", "xxhash")]), "cannot be filled"),
            (by(&[("id", "hash"), ("day", "mail")]), "needs an index"),
            (
                by(&[("id", "hash"), ("mail", "mail")]) + r#", "l": {"type": "reference"}"#,
                "sharded or pinned",
            ),
        ] {
            let problem = flows(unsharded(), &entry).unwrap_err();
            assert!(problem.contains(words), "{problem}");
        }
    }
}
