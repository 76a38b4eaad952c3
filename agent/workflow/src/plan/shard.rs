//! The flows between a keyspace's old and new layout, and the checks of the new vschema against the tables.

use vt_planner::ddl::{
    Cascade, Changes, Definition, Program, Programs, TableFacts, check_entry,
    check_foreign_key_mode, unenforceable_keys,
};
use vt_planner::sharding::{ForeignKey, Keys};
use vt_sql::{IgnoreCase, LexOptions};

use super::flow::Flow;
use super::identity;
use super::key::Key;
use super::layout::{Layout, Placement, facts};
use super::table::Table;
use super::ties::{Rule, Ties};

#[derive(Debug)]
pub struct Layouts {
    pub old: Layout,
    pub new: Layout,
}

fn flow(table: &Table, mut from: Placement, to: Placement) -> Result<Flow, String> {
    let mut flow = Flow::unchanged(table);
    let is_whole = |it: &Placement| it.tables.len() < 2 && it.sharding.is_none();
    let by_values = || identity::by_values(table).filter(|_| is_whole(&from) && is_whole(&to));
    let key = Key::all_unique(table).next().or_else(by_values);
    flow.source_key = key.ok_or_else(|| Key::missing(&table.name))?;
    flow.target_key = flow.source_key.clone();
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
        check_entry(&facts(table), None, entry)?;
        let old = self.old.placement(table);
        let old = old.map_err(|problem| format!("in the present vschema, {problem}"))?;
        let new = self.new.placement(table)?;
        Ok([
            flow(table, old.clone(), new.clone())?,
            flow(table, new, old)?,
        ])
    }

    /// Fails if one of the table's foreign keys or triggers would move a row to another shard, or bypass a lookup.
    pub fn check_ties(&self, table: &Table, ties: &Ties) -> Result<(), String> {
        let triggers = ties.triggers.iter().filter(|it| it.table == table.name);
        let own = ties.keys[0]
            .iter()
            .filter(|it| it.table == table.name && it.cascades());
        let cascades = own.map(|it| Cascade {
            columns: it.columns.iter().map(|it| it.to_lower_name()).collect(),
            parent: it.parent.clone().into_bytes(),
            deletes_rows: it.on_delete == Rule::Cascade,
            copies_updates: it.on_update == Rule::Cascade,
            sets_null: it.sets_null(),
        });
        let facts = TableFacts {
            cascades: cascades.collect(),
            triggers: triggers.map(|it| it.body.clone()).collect(),
            ..facts(table)
        };
        check_entry(&facts, None, self.new.entry(&table.name)).map(drop)
    }

    /// Fails if a foreign key can change the columns by which the copy finds a row, without an event in the binary log.
    pub fn check_copy_key(table: &Table, key: &Key, ties: &Ties) -> Result<(), String> {
        let nulling = ties.keys[0]
            .iter()
            .filter(|it| it.table == table.name && it.sets_null());
        let mut nulled = nulling.flat_map(|it| &it.columns);
        if nulled.any(|name| key.columns.iter().any(|it| it.name.eq_ignore_case(name))) {
            return Err(format!(
                "table {} has only nullable columns, and a foreign key with SET NULL; add a primary key",
                table.name
            ));
        }
        Ok(())
    }

    /// The statement that creates a view, function or trigger of the first old shard in `schema`. Fails if a sharded
    /// keyspace cannot have that object.
    pub fn in_shard(
        &self,
        statement: &[u8],
        options: &LexOptions,
        schema: &str,
    ) -> Result<Vec<u8>, String> {
        let read = Definition::read(statement, options, &self.old.schemas[0], &self.new.vschema);
        Ok(read.map_err(|it| it.to_string())?.text(schema))
    }

    /// A problem for each view, routine and trigger that the shards cannot have.
    pub fn program_problems(&self, ties: &Ties) -> Vec<String> {
        let (old, new) = (&self.old.schemas[0], &self.new.schemas[0]);
        let programs = ties.programs.iter().filter_map(|it| {
            let problem = self
                .in_shard(&it.statement, &it.variables.lex(), new)
                .err()?;
            Some((it.kind.as_str(), &it.name, problem))
        });
        let triggers = ties.triggers.iter().filter_map(|it| {
            let head = format!("CREATE TRIGGER t {} ON t FOR EACH ROW ", it.event);
            let statement = [head.as_bytes(), &it.body].concat();
            let problem = match self.in_shard(&statement, &it.variables.lex(), new) {
                Ok(same) if same == statement => return None,
                Ok(_) => format!("it names the schema {old}"),
                Err(problem) => problem,
            };
            Some(("trigger", &it.name, problem))
        });
        let all = programs.chain(triggers);
        let each = all.map(|(kind, name, why)| {
            format!("{kind} {name} cannot be copied to the shards; drop it. The reason: {why}")
        });
        let partial = self
            .new
            .is_whole()
            .then(|| programs_of(ties).problems(&self.new.vschema));
        each.chain(partial.into_iter().flatten())
            .chain(ties.problem())
            .collect()
    }

    /// A problem for each key of the table that would not hold over the new shards.
    pub fn key_problems(&self, table: &Table, ties: &Ties) -> Vec<String> {
        let unique = table.indexes.iter().filter(|it| it.is_unique);
        let parts = unique.flat_map(|index| {
            index
                .columns
                .iter()
                .map(|it| (index.name.clone(), it.clone()))
        });
        let keys = Keys {
            foreign: foreign_keys(ties)
                .filter(|it| it.child == table.name)
                .collect(),
            ..Keys::of_rows(parts)
        };
        let mode = keys
            .foreign
            .first()
            .and_then(|_| check_foreign_key_mode(table.name.as_bytes(), &self.new.vschema).err());
        let problems = unenforceable_keys(&facts(table), &keys, &self.new.vschema);
        problems.into_iter().chain(mode).collect()
    }
}

fn foreign_keys(ties: &Ties) -> impl Iterator<Item = ForeignKey> {
    let rule = |rule: Rule| match rule {
        Rule::Cascade => "CASCADE".to_owned(),
        Rule::SetNull => "SET NULL".to_owned(),
        _ => "RESTRICT".to_owned(),
    };
    ties.keys[0].iter().map(move |it| ForeignKey {
        name: it.name.clone(),
        child: it.table.clone(),
        columns: it.columns.clone(),
        parent: it.parent.clone(),
        parent_columns: it.parent_columns.clone(),
        delete_rule: rule(it.on_delete),
        update_rule: rule(it.on_update),
    })
}

fn programs_of(ties: &Ties) -> Programs {
    let triggers = ties.triggers.iter().map(|it| Program {
        kind: "trigger".to_owned(),
        name: it.name.clone(),
        table: Some(it.table.clone()),
        body: it.body.clone(),
    });
    let others = ties
        .programs
        .iter()
        .filter_map(|it| Changes::read(&it.statement, &it.variables.lex()).program);
    Programs {
        all: triggers.chain(others).collect(),
        foreign_keys: foreign_keys(ties).collect(),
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
        assert_eq!(sharding.place(&[None::<&str>]).map(|it| it.1), Some(1));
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
