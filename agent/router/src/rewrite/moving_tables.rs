//! Rewrites SHOW TABLES, LOCK TABLES and UNLOCK TABLES while tables move to another keyspace.

use vt_proto::moves::{PARKED_PREFIX, parked_name};
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot};
use vt_sql::ddl::{NameCase, Words};
use vt_sql::splice::{Splices, qualified, quoted};
use vt_sql::{Kind, LexOptions, Show, Span, cursor::Cursor, string_value, value::string};
use vt_vschema::TableName;

use super::Rewriter;
use crate::analysis::Analysis;
use crate::catalog::is_sharded;
use crate::error::RouterError;

/// The tables that are moving from or to this keyspace, each with how often its traffic has been switched.
fn moving_tables(keyspace: &KeyspaceRoute) -> impl Iterator<Item = (&str, u32)> {
    let all = keyspace.workflows.iter();
    all.filter_map(|it| Some((it.table.as_str(), it.table_switches?)))
}

/// Rewrites SHOW TABLES as a query. Unused copies of `moved` appear under their real names; other copies are hidden.
fn listing(words: &Words<'_>, options: &LexOptions, keyspace: &str, moved: &[&str]) -> Vec<u8> {
    let literal = |text: &str| string("utf8mb4", text.as_bytes());
    let mut name = format!("CASE WHEN INSTR(table_name, '{PARKED_PREFIX}') <> 1 THEN table_name");
    for table in moved {
        let parked = [NameCase::Sensitive, NameCase::Insensitive]
            .map(|it| parked_name(it.key(table).as_bytes()));
        name += &format!(
            " WHEN table_name IN ('{}') THEN {}",
            parked.join("', '"),
            literal(table)
        );
    }
    let count = words.items.len();
    let filter = (1..count.saturating_sub(1)).find(|at| words.is_any(*at, "LIKE WHERE"));
    let condition = filter.map_or(&b"TRUE"[..], |at| {
        &words.sql[words.items[at + 1].span.start..words.items[count - 1].span.end]
    });
    let (mut title, mut subject) = (format!("Tables_in_{keyspace}").into_bytes(), "");
    if filter.is_some_and(|at| words.is(at, "LIKE")) {
        title.extend([b" (", &string_value(condition, options)[..], b")"].concat());
        subject = "name LIKE ";
    }
    let is_full = words.is(1, "FULL") || words.is(2, "FULL");
    let rest = format!(
        "{} FROM (SELECT name, name AS `Tables_in_{keyspace}`, kind AS Table_type FROM (SELECT {name} END AS name, table_type AS kind \
         FROM information_schema.tables WHERE table_schema = '{keyspace}') AS stored_tables) AS listed WHERE name IS NOT NULL AND ({subject}",
        if is_full { ", Table_type" } else { "" }
    );
    [
        b"SELECT name AS ",
        &quoted(&title)[..],
        rest.as_bytes(),
        condition,
        b") ORDER BY 1",
    ]
    .concat()
}

/// Rewrites LOCK TABLES with every table qualified by its keyspace, if `home` says that any of them has moved.
fn locking(
    words: &Words<'_>,
    own: &str,
    home: impl Fn(&str, &str) -> Option<String>,
) -> Option<Vec<u8>> {
    let text = |at| String::from_utf8_lossy(&words.name(at)).into_owned();
    let (mut splices, mut has_moved) = (Splices::default(), false);
    for first in (2..words.items.len()).filter(|at| *at == 2 || words.symbol(at - 1) == b',') {
        let last = words.table_name(first);
        let named = if last > first {
            text(first)
        } else {
            own.to_owned()
        };
        let other = home(&named, &text(last));
        has_moved |= other.is_some();
        let span = Span::new(
            words.items[first].span.start,
            words.items.get(last)?.span.end,
        );
        splices.replace(span, qualified(&other.unwrap_or(named), &words.name(last)));
    }
    has_moved.then(|| splices.apply(words.sql).bytes)
}

impl Rewriter<'_> {
    /// The keyspace that now serves this table, if the table is being moved and that is not `keyspace`.
    fn other_home(
        &self,
        snapshot: &RoutingSnapshot,
        keyspace: &str,
        table: &str,
    ) -> Option<String> {
        moving_tables(snapshot.keyspace(keyspace)?).find(|it| it.0 == table)?;
        let name = TableName {
            keyspace: Some(keyspace.to_owned()),
            table: table.to_owned(),
        };
        let ready = self.worker.catalog.rules.of(self.worker.topology.load());
        ready
            .rules
            .find(&name, "")
            .ok()?
            .keyspace
            .filter(|it| it != keyspace)
    }

    /// Rewrites the statements about moving tables that routing rules do not cover.
    pub(super) fn follow_moving_tables(
        &self,
        sql: &[u8],
        analysis: &mut Analysis,
    ) -> Result<Option<Vec<u8>>, RouterError> {
        let kind = &analysis.first.kind;
        if analysis.first.rest.is_some()
            || !matches!(
                kind,
                Kind::Show(Show::Tables) | Kind::LockTables | Kind::UnlockTables
            )
        {
            return Ok(None);
        }
        let snapshot = self.worker.topology.load();
        let (options, own) = (&self.state.common.lex, self.state.database_name());
        let items = Vec::from_iter(Cursor::new(sql, 0, options).of_one_statement());
        let words = Words { sql, items: &items };
        let text = match kind {
            Kind::LockTables => locking(&words, own, |keyspace, table| {
                self.other_home(&snapshot, keyspace, table)
            }),
            Kind::UnlockTables => {
                analysis.schemas.extend(self.keyspace_at_locks(&snapshot));
                None
            }
            _ => {
                let name = analysis.schemas.first().map_or(own, String::as_str);
                let all =
                    Vec::from_iter(snapshot.keyspace(name).into_iter().flat_map(moving_tables));
                let moved = Vec::from_iter(all.iter().filter(|it| it.1 % 2 == 1).map(|it| it.0));
                all.first()
                    .and_then(|it| self.other_home(&snapshot, name, it.0))
                    .map(|_| listing(&words, options, name, &moved))
            }
        };
        if let Some(text) = &text {
            *analysis = self.analyse_rewritten(text)?;
        }
        Ok(text)
    }

    /// A keyspace that routes UNLOCK TABLES to the server with the session's locks, if its own keyspace is elsewhere.
    fn keyspace_at_locks(&self, snapshot: &RoutingSnapshot) -> Option<String> {
        let state = self.state;
        let lease = state
            .lease
            .as_ref()
            .filter(|_| state.pins.has_table_locks)?;
        let is_there = |keyspace: &KeyspaceRoute| {
            keyspace
                .shards
                .iter()
                .all(|it| it.replica_set == lease.place.replica_set)
        };
        snapshot
            .keyspace(self.state.database_name())
            .filter(|it| !is_sharded(it) && !is_there(it))?;
        let found = snapshot
            .keyspaces
            .iter()
            .find(|it| !is_sharded(it) && is_there(it));
        found.map(|it| it.name.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_tables_is_rewritten_for_a_moved_table() {
        for (sql, expected) in [
            (
                "LOCK TABLES item WRITE, old.item AS i READ",
                Some("LOCK TABLES `new`.`item` WRITE, `new`.`item` AS i READ"),
            ),
            (
                "LOCK TABLE stays READ, item READ",
                Some("LOCK TABLE `old`.`stays` READ, `new`.`item` READ"),
            ),
            ("LOCK TABLES stays item WRITE, other.item READ", None),
        ] {
            let sql = sql.as_bytes();
            let items = Vec::from_iter(Cursor::new(sql, 0, &LexOptions::default()));
            let home = |keyspace: &str, table: &str| {
                ((keyspace, table) == ("old", "item")).then(|| "new".to_owned())
            };
            let found = locking(&Words { sql, items: &items }, "old", home);
            assert_eq!(found.as_deref(), expected.map(str::as_bytes));
        }
    }
}
