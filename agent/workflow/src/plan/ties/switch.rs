//! The statements with which a switch moves foreign keys and triggers.
//!
//! A child's key follows its parent through RENAME TABLE, and a table with triggers cannot leave its schema. So more
//! than one statement is needed, and a crash can come between any two. Such a table therefore has a hidden name from the
//! first statement to the last, and nothing can write to it. Its parents can still be deleted from. That is safe because
//! both copies have their keys whenever the children refer to the one that is not in use.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::workflow::{HIDDEN_PREFIX, Mark};
use vt_sql::{IgnoreCase, ddl::file_names::interim_name};

use super::{ForeignKey, Ties, Trigger, keep_index};
use crate::plan::{
    places::{Places, Side},
    rename,
    table::{Name, Table, joined, quoted},
};

const NAME_LENGTH_MAX: usize = 64;
/// Stands for the id of a workflow that is only being checked.
const LONG_ID: u64 = 999_999;

/// SQL in the character set that the statements before it have chosen.
pub type Statements = Vec<Vec<u8>>;

impl Trigger {
    pub fn problem(&self) -> Option<String> {
        let are_ascii = [&self.name, &self.definer].iter().all(|it| it.is_ascii());
        (!are_ascii && !self.variables.charset.starts_with("utf8")).then(|| {
            format!("trigger {} was created in the character set {}, and its name or definer is not ASCII; create it again in utf8mb4", self.name, self.variables.charset)
        })
    }

    /// Creates the trigger on `table`, with the session variables that it was first created with.
    pub fn create(&self, table: &Name, mark: &str) -> [Vec<u8>; 3] {
        let (user, host) = self.definer.rsplit_once('@').unwrap_or_default();
        let head = format!(
            "CREATE DEFINER={}@{} TRIGGER {mark}{} {} ON {table} FOR EACH ROW ",
            quoted(user),
            quoted(host),
            Name::new(&table.schema, &self.name),
            self.event
        );
        self.variables
            .around([head.as_bytes(), &self.body].concat())
    }
}

/// One side's view of a switch: the schemas of the tables in use, each with that of their copies.
struct Pairs<'a> {
    ties: &'a Ties,
    id: u64,
    mark: String,
    /// The index in `Ties::keys` of the side in use.
    used: usize,
    schemas: Vec<(String, String)>,
}

impl Ties {
    /// Whether the switch needs a hidden name for this table. One that only has parents is whole after every statement.
    fn hides(&self, table: &str) -> bool {
        self.triggers.iter().any(|it| it.table == table) || self.incoming(0).next().is_some()
    }

    pub fn hides_tables(&self) -> bool {
        self.tables.iter().any(|it| self.hides(it))
    }

    /// The name that a table in use has during the switch.
    pub fn name_in_switch(&self, id: u64, table: &str) -> String {
        let number = self.tables.iter().position(|it| it == table);
        let hidden = number.filter(|_| self.hides(table));
        hidden.map_or(table.to_owned(), |it| format!("{HIDDEN_PREFIX}{id}_{it}"))
    }

    /// RENAME TABLE puts the hidden name into the names of constraints that look generated, which may get too long.
    pub fn name_problem<'a>(
        &'a self,
        table: &str,
        constraints: impl Iterator<Item = &'a str>,
    ) -> Option<String> {
        let hidden = self
            .hides(table)
            .then(|| self.name_in_switch(LONG_ID, table))?;
        let room = NAME_LENGTH_MAX.saturating_sub(interim_name(table, &hidden).len());
        let keys = self
            .touching()
            .filter(|it| it.table == table)
            .map(|it| it.name.as_str());
        let is_too_long = |rest: &str| {
            (rest.starts_with("_chk_") || rest.starts_with("_ibfk_")) && rest.chars().count() > room
        };
        let name = constraints
            .chain(keys)
            .find(|it| it.strip_prefix(table).is_some_and(is_too_long))?;
        Some(format!(
            "the name of constraint {name} would get too long during the switch; give it a shorter one first"
        ))
    }

    /// Without `foreign_key_checks`, MySQL lets one end of a key change its collation. But it adds no such key again.
    pub fn collation_problem(&self, table: &str, [old, new]: [&Table; 2]) -> Option<String> {
        let changes_collation = |name: &String| {
            let before = old
                .columns
                .iter()
                .find(|it| self.new_name(table, &it.name) == name.to_lower_name());
            before
                .zip(new.column(name))
                .is_some_and(|(old, new)| old.collation != new.collation)
        };
        let is_kept = |key: &ForeignKey| self.keys[0].iter().any(|it| it.name == key.name);
        let key = self.keys[1].iter().filter(|it| is_kept(it)).find(|it| {
            it.table == table && !self.has(&it.parent) && it.columns.iter().any(changes_collation)
                || it.parent == table
                    && !self.has(&it.table)
                    && it.parent_columns.iter().any(changes_collation)
        })?;
        Some(format!(
            "foreign key {} would connect columns of different collations; drop it, change both tables, and add it again",
            key.name
        ))
    }

    /// The keys from other tables to exchanged ones. Both sides have the same ones, in the same order.
    fn incoming(&self, side: usize) -> impl Iterator<Item = &ForeignKey> {
        let all = self.keys[side].iter();
        all.filter(|it| !self.has(&it.table) && self.has(&it.parent))
    }

    /// The tables that the switch alters besides the exchanged ones.
    pub fn children(&self) -> BTreeSet<String> {
        self.incoming(0).map(|it| it.table.clone()).collect()
    }

    /// The other tables that MySQL locks for the switch's statements: the neighbours, and those of the children.
    pub fn altered_by_switch(&self, keys: &[ForeignKey]) -> BTreeSet<String> {
        let children = self.children();
        let near = keys
            .iter()
            .filter(|it| children.contains(&it.table) || children.contains(&it.parent));
        let ends = near.flat_map(|it| [it.table.clone(), it.parent.clone()]);
        ends.chain(self.neighbours())
            .filter(|it| !self.has(it))
            .collect()
    }

    fn pairs(&self, places: &Places, side: Side) -> Pairs<'_> {
        let (old, new) = (places.old_schemas(side), places.new_schemas(side));
        let (used, unused) = if side == Side::New {
            (new, old)
        } else {
            (old, new)
        };
        Pairs {
            ties: self,
            id: places.id,
            mark: Mark::Internal.comment(places.id),
            used: usize::from(side == Side::New),
            // Only a schema change moves keys, and it has as many schemas of copies.
            schemas: used.into_iter().zip(unused.into_iter().cycle()).collect(),
        }
    }

    /// The statements before the RENAME TABLE that exchanges the tables, while `side` is in use.
    pub fn before_exchange(&self, places: &Places, side: Side) -> Statements {
        let pairs = self.pairs(places, side);
        let (other, mut all) = (1 - pairs.used, Vec::from_iter(pairs.rename(true)));
        for (home, parked) in &pairs.schemas {
            for (table, keys) in pairs.outgoing(other) {
                let keys = keys
                    .into_iter()
                    .map(|it| (it, it.name.clone(), Name::new(home, &it.parent)));
                all.push(pairs.alter(&Name::new(parked, table), Vec::new(), keys.collect()));
            }
            for (child, keys) in pairs.incoming(other) {
                let drops = keys.iter().map(|it| it.0.name.clone()).collect();
                let keys = keys
                    .into_iter()
                    .map(|(it, name)| (it, name, Name::new(parked, &it.parent)));
                all.push(pairs.alter(&Name::new(home, child), drops, keys.collect()));
            }
            // In reverse, so that creating the missing ones restores their order.
            let triggers = self
                .triggers
                .iter()
                .rev()
                .map(|it| Name::new(home, &it.name));
            all.extend(triggers.map(|it| format!("{}DROP TRIGGER {it}", pairs.mark).into_bytes()));
        }
        all
    }

    /// The statements that make the tables of `side` whole and visible: after the exchange, or to undo what came before it.
    pub fn finish(&self, places: &Places, side: Side) -> Statements {
        let (pairs, mut all) = (self.pairs(places, side), Statements::new());
        for (home, parked) in &pairs.schemas {
            let hidden = |table: &str| Name::new(home, &self.name_in_switch(places.id, table));
            // A key gets its name back by a second statement, because one cannot drop and add the same name.
            for (child, keys) in pairs.incoming(pairs.used) {
                let drops = keys.iter().map(|it| it.1.clone()).collect();
                let keys = keys
                    .into_iter()
                    .map(|(it, _)| (it, it.name.clone(), hidden(&it.parent)));
                all.push(pairs.alter(&Name::new(home, child), drops, keys.collect()));
            }
            for (table, keys) in pairs.outgoing(1 - pairs.used) {
                let drops = keys.iter().map(|it| it.name.clone()).collect();
                all.push(pairs.alter(&Name::new(parked, table), drops, Vec::new()));
            }
            all.extend(
                self.triggers
                    .iter()
                    .flat_map(|it| it.create(&hidden(&it.table), &pairs.mark)),
            );
        }
        all.extend(pairs.rename(false));
        all
    }
}

impl<'a> Pairs<'a> {
    /// The keys from exchanged tables to others, by their tables.
    fn outgoing(&self, side: usize) -> BTreeMap<&'a str, Vec<&'a ForeignKey>> {
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for key in &self.ties.keys[side] {
            if self.ties.has(&key.table) && !self.ties.has(&key.parent) {
                found.entry(key.table.as_str()).or_default().push(key);
            }
        }
        found
    }

    /// The keys of children, by their tables, each with its temporary name.
    fn incoming(&self, side: usize) -> BTreeMap<&'a str, Vec<(&'a ForeignKey, String)>> {
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for (number, key) in self.ties.incoming(side).enumerate() {
            let name = format!("{HIDDEN_PREFIX}{}_key{number}", self.id);
            found
                .entry(key.table.as_str())
                .or_default()
                .push((key, name));
        }
        found
    }

    /// Drops keys, and adds others, each with a name and a parent. With `foreign_key_checks = 0` that reads no row.
    fn alter(
        &self,
        table: &Name,
        drops: Vec<String>,
        adds: Vec<(&ForeignKey, String, Name)>,
    ) -> Vec<u8> {
        let indexes = BTreeSet::from_iter(adds.iter().flat_map(|it| &it.0.indexes));
        let clauses = indexes.into_iter().map(|it| keep_index(it));
        let clauses = clauses.chain(
            drops
                .iter()
                .map(|it| format!("DROP FOREIGN KEY {}", quoted(it))),
        );
        let clauses = clauses.chain(
            adds.iter()
                .map(|(key, name, parent)| format!("ADD {}", key.constraint(name, parent))),
        );
        format!(
            "{}ALTER TABLE {table} {}, ALGORITHM=INPLACE",
            self.mark,
            joined(clauses, ", ")
        )
        .into_bytes()
    }

    fn rename(&self, hides: bool) -> Option<Vec<u8>> {
        let mut tables = self.ties.parents_first(self.used);
        tables.retain(|it| self.ties.hides(it));
        let each = self.schemas.iter().flat_map(|(home, _)| {
            tables.iter().map(move |table| {
                let own = Name::new(home, table);
                let hidden = Name::new(home, &self.ties.name_in_switch(self.id, table));
                if hides {
                    rename::clauses(&own, &hidden)
                } else {
                    rename::clauses(&hidden, &own)
                }
            })
        });
        let sql = format!("{}RENAME TABLE {}", self.mark, joined(each, ", "));
        (!tables.is_empty()).then(|| sql.into_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{table::tests::table, ties::tests::ties};

    fn shown(statements: Statements) -> Vec<String> {
        let noise = [
            "`",
            "/* vitrail workflow 1 internal */ ",
            "vitrail$w1$",
            "_vitrail_w1",
            "FOREIGN KEY ",
            "CONSTRAINT ",
            ", ALGORITHM=INPLACE",
            " ON DELETE NO ACTION ON UPDATE NO ACTION",
        ];
        let short = |sql: Vec<u8>| {
            noise
                .iter()
                .fold(String::from_utf8(sql).unwrap(), |sql, it| {
                    sql.replace(it, "")
                })
        };
        statements.into_iter().map(short).collect()
    }

    fn places() -> Places {
        Places {
            id: 1,
            old_homes: vec!["s".to_owned()],
            new_homes: vec!["s".to_owned()],
        }
    }

    #[test]
    fn children_refer_to_the_copy_only_while_both_tables_have_their_keys() {
        let ties = ties(
            &["c(t) t(id)", "t(p) p(id)", "t(up) t(id)"],
            "CHANGE id k INT",
            &[],
        );
        assert_eq!(
            shown(ties.before_exchange(&places(), Side::Old)),
            [
                "RENAME TABLE s.t TO s._0",
                "ALTER TABLE new0.t ADD t_p (p) REFERENCES s.p (id)",
                "ALTER TABLE s.c DROP c_t, ADD _key0 (t) REFERENCES new0.t (k)",
            ]
        );
        for (side, column, parked) in [(Side::New, "k", "old0"), (Side::Old, "id", "new0")] {
            assert_eq!(
                shown(ties.finish(&places(), side)),
                [
                    format!("ALTER TABLE s.c DROP _key0, ADD c_t (t) REFERENCES s._0 ({column})"),
                    format!("ALTER TABLE {parked}.t DROP t_p"),
                    "RENAME TABLE s._0 TO s.t".to_owned(),
                ]
            );
        }
    }

    #[test]
    fn what_mysql_would_refuse_in_the_switch_is_found_before_the_copy() {
        let ties = ties(&["c(t) t(id)"], "CHANGE id k VARCHAR(9)", &[]);
        let old = table(&["id varchar(9) utf8mb3_bin"], &["id"]);
        for (column, is_refused) in [
            ("k varchar(9) utf8mb4_bin", true),
            ("k varchar(20) utf8mb3_bin", false),
        ] {
            let problem = ties.collation_problem("t", [&old, &table(&[column], &["k"])]);
            assert_eq!(problem.is_some(), is_refused, "{column}");
        }
        for (start, length, is_refused) in [
            ("t_chk_", 55, true),
            ("t_ibfk_", 55, true),
            ("t_chk_", 9, false),
            ("own_", 60, false),
        ] {
            let name = format!("{start}{}", "x".repeat(length));
            assert_eq!(
                ties.name_problem("t", [&*name].into_iter()).is_some(),
                is_refused,
                "{name}"
            );
        }
    }

    #[test]
    fn a_table_that_has_only_parents_keeps_its_name() {
        let ties = ties(&["t(p) p(id)"], "FORCE", &[]);
        assert_eq!(ties.name_in_switch(1, "t"), "t");
        assert_eq!(ties.before_exchange(&places(), Side::Old).len(), 1);
        assert_eq!(
            shown(ties.finish(&places(), Side::New)),
            ["ALTER TABLE old0.t DROP t_p"]
        );
    }
}
