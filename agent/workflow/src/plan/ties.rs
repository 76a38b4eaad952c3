//! What ties a workflow's tables to others: foreign keys and triggers. It is read once and stored with the workflow,
//! because the tables that are not in use cannot keep them.

pub mod order;
mod switch;
pub mod widen;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use vt_sql::{
    IgnoreCase,
    ddl::{NameCase, TableChange},
};

use super::programs::{Program, Variables};
use super::table::{Name, joined, quoted};

/// What a foreign key does when its parent row is deleted or updated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    #[default]
    NoAction,
    Restrict,
    SetDefault,
    Cascade,
    SetNull,
}

const RULES: [(Rule, &str); 5] = [
    (Rule::NoAction, "NO ACTION"),
    (Rule::Restrict, "RESTRICT"),
    (Rule::SetDefault, "SET DEFAULT"),
    (Rule::Cascade, "CASCADE"),
    (Rule::SetNull, "SET NULL"),
];

impl Rule {
    pub fn of(sql: &str) -> Self {
        let found = RULES.into_iter().find(|it| it.1 == sql);
        found.map(|it| it.0).unwrap_or_default()
    }

    fn sql(self) -> &'static str {
        RULES
            .into_iter()
            .find(|it| it.0 == self)
            .map_or("", |it| it.1)
    }

    /// Whether MySQL changes child rows, which it leaves out of the binary log.
    pub fn changes_rows(self) -> bool {
        matches!(self, Self::Cascade | Self::SetNull)
    }
}

/// A foreign key between two tables of one schema. It is the same in each shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    pub name: String,
    pub table: String,
    pub columns: Vec<String>,
    pub parent: String,
    pub parent_columns: Vec<String>,
    pub on_delete: Rule,
    pub on_update: Rule,
    /// The indexes that can serve the key. They are known only if a switch adds it.
    pub indexes: Vec<String>,
}

/// A clause that keeps an index when a foreign key is added. If MySQL had created it for a key, it would build it again.
pub fn keep_index(name: &str) -> String {
    format!("RENAME INDEX {0} TO {0}", quoted(name))
}

impl ForeignKey {
    pub fn cascades(&self) -> bool {
        self.on_delete.changes_rows() || self.on_update.changes_rows()
    }

    pub fn sets_null(&self) -> bool {
        [self.on_delete, self.on_update].contains(&Rule::SetNull)
    }

    /// The key as in CREATE TABLE, with this name and parent.
    pub fn constraint(&self, name: &str, parent: &Name) -> String {
        let [columns, parent_columns] = [&self.columns, &self.parent_columns]
            .map(|all| joined(all.iter().map(|it| quoted(it)), ", "));
        format!(
            "CONSTRAINT {} FOREIGN KEY ({columns}) REFERENCES {parent} ({parent_columns}) ON DELETE {} ON UPDATE {}",
            quoted(name),
            self.on_delete.sql(),
            self.on_update.sql()
        )
    }

    /// The key with other names for its columns. `rename` gets a table and a column.
    pub fn renamed(&self, rename: impl Fn(&str, &str) -> String) -> Self {
        let all =
            |table: &str, names: &[String]| names.iter().map(|it| rename(table, it)).collect();
        Self {
            columns: all(&self.table, &self.columns),
            parent_columns: all(&self.parent, &self.parent_columns),
            ..self.clone()
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    pub name: String,
    pub table: String,
    /// Such as `BEFORE INSERT`.
    pub event: String,
    /// As `user@host`.
    pub definer: String,
    pub variables: Variables,
    pub body: Vec<u8>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ties {
    /// The tables that a switch exchanges. Foreign keys between them stay on both copies.
    pub tables: Vec<String>,
    /// The schema's foreign keys while the old tables are in use, and while the new ones are.
    pub keys: [Vec<ForeignKey>; 2],
    pub triggers: Vec<Trigger>,
    /// For a sharding: the views and routines that each new shard gets, and the events that the first one gets.
    pub programs: Vec<Program>,
    /// For each of `tables`, the new names of renamed columns, in lower case. A dropped column gets a name that is not valid.
    pub renamed: BTreeMap<String, BTreeMap<String, String>>,
    /// The statement's session had `foreign_key_checks = 0`, so existing rows need not satisfy new keys.
    pub skips_checks: bool,
}

impl Ties {
    /// The ties of a schema change. `added` are the keys that its statement has created on a copy that had none.
    pub fn of_change(
        keys: Vec<ForeignKey>,
        table: &str,
        change: &TableChange,
        added: Vec<ForeignKey>,
    ) -> Self {
        let dropped = change
            .dropped
            .iter()
            .map(|it| (it.clone(), format!("{it} ")));
        let renamed = BTreeMap::from_iter(change.renamed.iter().cloned().chain(dropped));
        let mut ties = Self {
            tables: vec![table.to_owned()],
            renamed: [(table.to_owned(), renamed)].into(),
            ..Self::default()
        };
        let is_kept = |it: &&ForeignKey| it.table != table || !change.drops_key(&it.name);
        let kept = keys.iter().filter(is_kept);
        let mut new =
            Vec::from_iter(kept.map(|it| it.renamed(|table, column| ties.new_name(table, column))));
        // MySQL numbers unnamed keys from the highest number that the table has.
        let prefix = format!("{table}_ibfk_");
        let number = |it: &ForeignKey| it.name.strip_prefix(&prefix)?.parse::<u64>().ok();
        let last = keys
            .iter()
            .filter(|it| it.table == table)
            .filter_map(number)
            .max();
        for mut key in added {
            let is_named = change.named_keys.contains(&key.name.to_lower_name());
            if let Some(own) = number(&key).filter(|_| !is_named) {
                key.name = format!("{prefix}{}", own.saturating_add(last.unwrap_or(0)));
            }
            new.push(key);
        }
        ties.keys = [keys, new];
        ties
    }

    /// The name of an old table's column in the new table, in lower case.
    pub fn new_name(&self, table: &str, column: &str) -> String {
        let column = column.to_lower_name();
        let renamed = self.renamed.get(table).and_then(|it| it.get(&column));
        renamed.cloned().unwrap_or(column)
    }

    /// The columns of an old table that are at either end of a foreign key, in lower case.
    pub fn key_columns(&self, table: &str) -> Vec<String> {
        let keys = self.keys[0].iter();
        let ends = keys.flat_map(|it| [(&it.table, &it.columns), (&it.parent, &it.parent_columns)]);
        let columns = ends.filter(|it| it.0 == table).flat_map(|it| it.1);
        columns.map(|it| it.to_lower_name()).collect()
    }

    pub fn has(&self, table: &str) -> bool {
        self.tables.iter().any(|it| it == table)
    }

    /// The exchanged tables of a side, in the order in which they are renamed.
    pub fn parents_first(&self, side: usize) -> Vec<String> {
        let (mut tables, keys) = (self.tables.clone(), &self.keys[side]);
        order::sort_parents_first(&mut tables, |it| it, keys, NameCase::Sensitive);
        tables
    }

    /// The keys of either side from or to an exchanged table.
    pub fn touching(&self) -> impl Iterator<Item = &ForeignKey> {
        let all = self.keys.iter().flatten();
        all.filter(|it| self.has(&it.table) || self.has(&it.parent))
    }

    /// Whether another shard's ties ask for the same statements. Tables that are not concerned may differ.
    pub fn is_like(&self, other: &Self) -> bool {
        self.touching().eq(other.touching()) && self.triggers == other.triggers
    }

    /// Whether the engine must look after keys or programs, besides the rows.
    pub fn matter(&self) -> bool {
        let is_change = !self.renamed.is_empty();
        let has_programs = !self.triggers.is_empty() || !self.programs.is_empty();
        has_programs || self.touching().any(|it| is_change || it.cascades())
    }

    /// Whether a foreign key connects an exchanged table with another.
    pub fn moves_keys(&self) -> bool {
        !self.neighbours().is_empty()
    }

    /// The other tables that foreign keys connect with the exchanged ones.
    pub fn neighbours(&self) -> BTreeSet<String> {
        let ends = self.touching().flat_map(|it| [&it.table, &it.parent]);
        ends.filter(|it| !self.has(it)).cloned().collect()
    }

    /// The old columns of a table that a foreign key of either side can set to NULL.
    pub fn nulled(&self, table: &str, columns: impl Iterator<Item = String>) -> Vec<String> {
        let is_in = |side: usize, name: &str| {
            let mut keys = self.keys[side]
                .iter()
                .filter(|it| it.table == table && it.sets_null());
            keys.any(|it| it.columns.iter().any(|it| it.to_lower_name() == name))
        };
        let lower = columns.map(|it| it.to_lower_name());
        lower
            .filter(|it| is_in(0, it) || is_in(1, &self.new_name(table, it)))
            .collect()
    }

    /// What MySQL would refuse only during the switch.
    pub fn problem(&self) -> Option<String> {
        let mut names = BTreeSet::new();
        let taken = self.keys[1]
            .iter()
            .find(|it| !names.insert(it.name.to_lower_name()));
        let taken = taken.map(|it| {
            format!(
                "Duplicate foreign key constraint name '{}' (error 1826)",
                it.name
            )
        });
        taken
            .or_else(|| self.triggers.iter().find_map(Trigger::problem))
            .or_else(|| self.programs.iter().find_map(Program::problem))
    }
}

#[cfg(test)]
pub mod tests {
    use vt_sql::LexOptions;

    use super::*;

    /// A key written as `child(a b) parent(x y) DELETE_RULE,UPDATE_RULE`. It is named after its child and first column.
    pub fn key(text: &str) -> ForeignKey {
        let parts = Vec::from_iter(text.split(['(', ')']).map(str::trim));
        let names = |at: usize| Vec::from_iter(parts[at].split(' ').map(str::to_owned));
        let (on_delete, on_update) = parts[4].split_once(',').unwrap_or((parts[4], ""));
        ForeignKey {
            name: format!("{}_{}", parts[0], names(1)[0]),
            table: parts[0].to_owned(),
            columns: names(1),
            parent: parts[2].to_owned(),
            parent_columns: names(3),
            on_delete: Rule::of(on_delete),
            on_update: Rule::of(on_update),
            indexes: Vec::new(),
        }
    }

    /// The ties of a change of table `t`.
    pub fn ties(keys: &[&str], clauses: &str, added: &[&str]) -> Ties {
        let change =
            TableChange::parse(&format!("ALTER TABLE t {clauses}"), &LexOptions::default());
        let [keys, added] = [keys, added].map(|all| all.iter().map(|it| key(it)).collect());
        Ties::of_change(keys, "t", &change.unwrap(), added)
    }

    #[test]
    fn the_new_keys_follow_renamed_columns_and_leave_out_dropped_keys() {
        let keys = ["c(t) t(id)", "t(a) p(id)", "t(b) p(id)", "p(g) g(id)"];
        let found = ties(
            &keys,
            "CHANGE id k INT, RENAME COLUMN a TO z, DROP FOREIGN KEY t_b",
            &[],
        );
        let columns = found.keys[1]
            .iter()
            .map(|it| format!("{}>{}", it.columns[0], it.parent_columns[0]));
        assert_eq!(joined(columns, " "), "t>k z>id g>id");
        assert_eq!(joined(found.neighbours(), " "), "c p");
    }

    #[test]
    fn a_new_key_without_a_name_gets_the_next_number() {
        let named = |name: &str| ForeignKey {
            name: name.to_owned(),
            ..key("t(a) p(id)")
        };
        let sql = "ALTER TABLE t ADD FOREIGN KEY (a) REFERENCES p (id), ADD CONSTRAINT t_ibfk_4 FOREIGN KEY (a) REFERENCES p (id)";
        let change = TableChange::parse(sql, &LexOptions::default()).unwrap();
        let found = Ties::of_change(
            vec![named("t_ibfk_4")],
            "t",
            &change,
            vec![named("t_ibfk_1"), named("t_ibfk_4")],
        );
        assert_eq!(found.keys[1][1].name, "t_ibfk_5");
        assert!(found.problem().unwrap().contains("'t_ibfk_4' (error 1826)"));
    }
}
