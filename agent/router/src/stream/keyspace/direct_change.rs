//! An ALTER TABLE that the shards run one by one. A client gets it once, and maps a row's values to columns by position. So
//! it must not get a row from a shard that has the columns in other places than the first shard. Pure.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::LexOptions;
use vt_sql::ddl::{Action, DdlStatement, ObjectKind, Operation};

use crate::error::RouterError;

/// All names are in lower case, because a server may log them so.
#[derive(Default)]
pub struct DirectChanges {
    /// The schemas of the keyspace's shards, in their order.
    shards: Vec<Vec<u8>>,
    /// For each table with such a change under way, the shards that have made it.
    changed: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>,
}

/// The table of an ALTER TABLE that may move columns to other places.
fn table_with_moved_columns(sql: &[u8]) -> Option<Vec<u8>> {
    let ddl = DdlStatement::parse(sql, &LexOptions::default());
    let moves = ddl.clauses.iter().any(|clause| {
        let words = ddl.words().within(clause.span);
        let has_place = words.outermost().any(|at| words.is_any(at, "FIRST AFTER"));
        matches!(clause.action, Action::DropColumn(_))
            || has_place && !clause.action.columns().is_empty()
    });
    let is_alter = (ddl.operation, ddl.object) == (Operation::Alter, ObjectKind::Table);
    Some(
        ddl.names
            .first()
            .filter(|_| is_alter && moves)?
            .name
            .bytes
            .to_ascii_lowercase(),
    )
}

impl DirectChanges {
    pub fn follow<'a>(&mut self, schemas: impl Iterator<Item = &'a str>) {
        let shards = Vec::from_iter(schemas.map(|it| it.as_bytes().to_ascii_lowercase()));
        if shards != self.shards {
            *self = Self {
                shards,
                ..Self::default()
            };
        }
    }

    pub fn take_statement(&mut self, schemas: &[&[u8]], sql: &[u8]) {
        let own = schemas
            .iter()
            .map(|it| it.to_ascii_lowercase())
            .find(|it| self.shards.contains(it));
        let Some((shard, table)) = own.and_then(|it| Some((it, table_with_moved_columns(sql)?)))
        else {
            return;
        };
        let changed = self.changed.entry(table.clone()).or_default();
        changed.insert(shard);
        if changed.len() == self.shards.len() {
            self.changed.remove(&table);
        }
    }

    /// Fails if rows of this table in this shard have other columns than the client's table has by now.
    pub fn check_rows(&self, schema: &[u8], table: &[u8]) -> Result<(), RouterError> {
        if self.changed.is_empty() {
            return Ok(());
        }
        let (shard, changed) = (
            schema.to_ascii_lowercase(),
            self.changed.get(&table.to_ascii_lowercase()),
        );
        if changed.is_none_or(|it| it.contains(&shard) == it.contains(&self.shards[0])) {
            return Ok(());
        }
        Err(RouterError::Stream(format!(
            "table {} was written while its shards dropped or moved a column one by one, so the next rows do not fit its \
             definition. Begin with a new snapshot. `vtctl schema apply --strategy online` keeps them in order",
            String::from_utf8_lossy(table)
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_refused_only_while_their_shard_differs_from_the_first() {
        let shards = ["s$_40", "s$40_80", "s$80_"];
        for (sql, moves) in [
            ("ALTER TABLE t DROP COLUMN a", true),
            ("ALTER TABLE T ADD b INT AFTER a", true),
            ("ALTER TABLE t MODIFY b INT FIRST", true),
            ("ALTER TABLE t ADD b INT, ADD KEY (first)", false),
            ("ALTER TABLE u DROP a", false),
        ] {
            let mut changes = DirectChanges::default();
            changes.follow(shards.into_iter());
            let mut fitting_after = |at: usize| {
                changes.take_statement(&[shards[at].as_bytes()], sql.as_bytes());
                shards.map(|it| changes.check_rows(it.as_bytes(), b"t").is_ok())
            };
            assert_eq!(fitting_after(1), [true, !moves, true], "{sql}");
            assert_eq!(fitting_after(0), [true, true, !moves], "{sql}");
            assert_eq!(fitting_after(2), [true; 3], "{sql}");
        }
    }
}
