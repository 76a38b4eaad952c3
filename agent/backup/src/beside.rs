//! Copies tables from an earlier point in time into other schemas of a live primary, with ordinary logged statements.
//! It writes only to tables that it created. Views, triggers, routines and foreign keys are skipped, because they would
//! refer to the live tables.

mod table;

use std::path::PathBuf;

use tokio::time::Instant;
use vt_client::Connection;
use vt_proto::moves::PARKED_PREFIX;
use vt_store::{Plan, Progress, Store};

use self::table::TableCopy;
use crate::{
    error::{BackupError, Result},
    folder::in_folder,
    restore::{Restored, lap, require_whole_commits, revive},
    rows::STEP_TIME_MAX,
    scratch::Mysqld,
    server::{Queries as _, Server},
    stopwords::{Stopwords, fulltext_indexes},
    switches,
    tables::{NEUTRAL_SESSION, Table},
    zone::FirstWrite,
};
use vt_sql::{IgnoreCase, splice::quoted_name, value::string};

/// The name prefix of restored tables until all of them are complete.
const UNFINISHED: &str = "_vt_restoring_";

#[derive(Clone, Debug)]
pub struct Beside {
    pub plan: Plan,
    pub mysqld: Mysqld,
    /// A temporary folder, which is created and later removed with its contents.
    pub work_dir: PathBuf,
    /// The primary to restore into. An application user's privileges are enough.
    pub into: Server,
    /// Pairs of source schema and target schema.
    pub schemas: Vec<(String, String)>,
    /// The tables to restore. Empty means all tables.
    pub tables: Vec<String>,
}

struct Move {
    from: Table,
    unfinished: Table,
    to: Table,
}

pub async fn restore_beside(
    store: &Store,
    order: &Beside,
    progress: &Progress,
) -> Result<Restored> {
    let order = &order.with_stored_names().await?;
    // Check for conflicts before the download, which can take hours.
    let mut present = Table::all(&mut order.into.connect().await?)
        .await?
        .into_iter();
    if let Some(table) =
        present.find(|table| order.writes_into(table) && order.tables.contains(&table.name))
    {
        return Err(taken(&table));
    }
    in_folder(&order.work_dir, |folder| async move {
        let (mut scratch, mut restored) =
            revive(store, &order.plan, &order.mysqld, &folder, progress).await?;
        let mut clock = Instant::now();
        require_whole_commits(&mut scratch, &order.plan).await?;
        switches::repair_all(&mut scratch.connection).await?;
        let moves = order.moves(&mut scratch.connection).await?;
        let copied = copy_all(order, &moves, &mut scratch.connection, progress).await;
        let ties = order.ties(&mut scratch.connection).await;
        scratch.kill().await;
        if copied.is_err()
            && let Ok(mut live) = order.into.connect().await
        {
            // If the unfinished tables cannot be dropped now, the next attempt drops them.
            let _ = order.drop_unfinished(&mut live).await;
        }
        (restored.tables, restored.rows, restored.check_ms) =
            (moves.len() as u64, copied?, lap(&mut clock));
        match ties?.join("; ") {
            ties if ties.is_empty() => Ok(restored),
            ties => Err(BackupError::Copy(format!(
                "all rows were restored, but not the foreign keys and triggers, which would act on the live tables. Add them \
                 again after you have put a table back: {ties}"
            ))),
        }
    })
    .await
}

/// Fails if the schema was in the cutover of a move, when all tables of a shard have internal names.
fn check_open(schema: &str, tables: &[Table]) -> Result<()> {
    let own = || {
        tables
            .iter()
            .filter(|it| it.schema.eq_ignore_ascii_case(schema))
    };
    if own().any(|it| it.name.starts_with(PARKED_PREFIX))
        && own().all(|it| it.name.starts_with("_vitrail_"))
    {
        Err(BackupError::Copy(format!(
            "a move had closed all tables of {schema} at that point in time: choose a time just before its switch began"
        )))
    } else {
        Ok(())
    }
}

fn unfinished_table(schema: &str) -> Table {
    Table {
        schema: schema.to_owned(),
        name: format!("{UNFINISHED}{:016x}", rand::random::<u64>()),
    }
}

fn taken(table: &Table) -> BackupError {
    BackupError::Copy(format!(
        "the table {table} already exists, and a restore never overwrites data: choose another name"
    ))
}

impl Beside {
    /// With `lower_case_table_names = 1`, servers list their schemas and tables in lower case.
    async fn with_stored_names(&self) -> Result<Self> {
        let (mut order, mut live) = (self.clone(), self.into.connect().await?);
        if live.column("SELECT @@lower_case_table_names").await? == ["1"] {
            let schemas = order.schemas.iter_mut().flat_map(|(from, to)| [from, to]);
            for name in schemas.chain(&mut order.tables) {
                *name = name.to_lower_name();
            }
        }
        Ok(order)
    }

    fn writes_into(&self, table: &Table) -> bool {
        self.schemas.iter().any(|(_, to)| *to == table.schema)
    }

    async fn moves(&self, scratch: &mut Connection) -> Result<Vec<Move>> {
        let absent = |what, name| {
            BackupError::Copy(format!(
                "there was no {what} {name} at that point in time: check the name, or choose another time"
            ))
        };
        let (schemas, mut tables) = (
            scratch.column("SHOW DATABASES").await?,
            Table::all(scratch).await?,
        );
        for (from, _) in &self.schemas {
            check_open(from, &tables)?;
        }
        tables.retain(|table| {
            !table.name.starts_with(UNFINISHED)
                && (self.tables.is_empty() || self.tables.contains(&table.name))
        });
        let mut moves = Vec::new();
        for (from, to) in &self.schemas {
            if !schemas.contains(from) {
                return Err(absent("schema", from));
            }
            for table in tables.iter().filter(|table| table.schema == *from) {
                moves.push(Move {
                    from: table.clone(),
                    unfinished: unfinished_table(to),
                    to: Table {
                        schema: to.clone(),
                        name: table.name.clone(),
                    },
                });
            }
        }
        match self
            .tables
            .iter()
            .find(|name| moves.iter().all(|found| found.from.name != **name))
        {
            Some(name) => Err(absent("table", name)),
            None => Ok(moves),
        }
    }

    /// The foreign keys and triggers of the tables that were asked for by name, as SQL.
    async fn ties(&self, scratch: &mut Connection) -> Result<Vec<String>> {
        let text = |it: &String| string("utf8mb4", it.as_bytes());
        let (Some((schema, _)), false) = (self.schemas.first(), self.tables.is_empty()) else {
            return Ok(Vec::new());
        };
        let (schema, tables) = (
            text(schema),
            Vec::from_iter(self.tables.iter().map(text)).join(", "),
        );
        let name = |column: &str| format!("'`', REPLACE({column}, '`', '``'), '`'");
        let list =
            |column: &str| format!("GROUP_CONCAT({} ORDER BY k.ordinal_position)", name(column));
        let keys = format!(
            "SELECT CONCAT('ALTER TABLE ', {}, ' ADD FOREIGN KEY (', {}, ') REFERENCES ', {}, \
             ' (', {}, ') ON DELETE ', r.delete_rule, ' ON UPDATE ', r.update_rule) \
             FROM information_schema.referential_constraints AS r JOIN information_schema.key_column_usage AS k \
             USING (constraint_schema, constraint_name, table_name) \
             WHERE r.constraint_schema = {schema} AND r.table_name IN ({tables}) AND k.referenced_column_name IS NOT NULL \
             GROUP BY r.constraint_name, r.table_name, r.referenced_table_name, r.delete_rule, r.update_rule",
            name("r.table_name"),
            list("k.column_name"),
            name("r.referenced_table_name"),
            list("k.referenced_column_name")
        );
        let triggers = format!(
            "SELECT CONCAT('the trigger ', {}, ' of ', {}) FROM information_schema.triggers \
             WHERE trigger_schema = {schema} AND event_object_table IN ({tables})",
            name("trigger_name"),
            name("event_object_table")
        );
        Ok([
            scratch.column(&keys).await?,
            scratch.column(&triggers).await?,
        ]
        .concat())
    }

    async fn drop_unfinished(&self, live: &mut Connection) -> Result<()> {
        for table in Table::all(live).await? {
            if self.writes_into(&table) && table.name.starts_with(UNFINISHED) {
                live.run(&format!("DROP TABLE IF EXISTS {table}")).await?;
            }
        }
        Ok(())
    }
}

async fn copy_all(
    order: &Beside,
    moves: &[Move],
    scratch: &mut Connection,
    progress: &Progress,
) -> Result<u64> {
    let live = &mut order.into.connect().await?;
    live.run(NEUTRAL_SESSION).await?;
    scratch.run(NEUTRAL_SESSION).await?;
    scratch.run("SET character_set_results = binary").await?;
    let present = std::collections::BTreeSet::from_iter(Table::all(live).await?);
    if let Some(clash) = moves.iter().find(|each| present.contains(&each.to)) {
        return Err(taken(&clash.to));
    }
    order.drop_unfinished(live).await?;
    for (from, to) in &order.schemas {
        let name = quoted_name(to);
        live.run(&format!("CREATE DATABASE IF NOT EXISTS {name}"))
            .await?;
        let collation = format!(
            "SELECT default_collation_name FROM information_schema.schemata WHERE schema_name = {}",
            string("utf8mb4", from.as_bytes())
        );
        if let [collation] = &scratch.column(&collation).await?[..]
            && present.iter().all(|it| it.schema != *to)
        {
            live.run(&format!("ALTER DATABASE {name} COLLATE {collation}"))
                .await?;
        }
    }
    progress.begin("copying rows", 0);
    let Some(first) = moves.first() else {
        return Ok(0);
    };
    let first_write = &FirstWrite(unfinished_table(&first.to.schema));
    first_write.create(live).await?;
    let (mut rows, mut renames) = (0, Vec::new());
    let (mut recomputed, mut unindexed) = (Vec::new(), Vec::new());
    for Move {
        from,
        unfinished,
        to,
    } in moves
    {
        let copy = TableCopy {
            scratch,
            from,
            live,
            to: unfinished,
            first_write,
            progress,
        };
        let copied = Box::pin(copy.run()).await?;
        rows += copied.rows;
        recomputed.extend((!copied.is_exact).then(|| to.to_string()));
        if drop_other_searches((scratch, from), (live, unfinished)).await? {
            unindexed.push(to.to_string());
        }
        renames.push(format!("{unfinished} TO {to}"));
    }
    first_write.remove(live).await?;
    let rename = format!("RENAME TABLE {}", renames.join(", "));
    live.query(&rename, STEP_TIME_MAX).await?;
    // Keep the restored tables even on a mismatch: they may be the only way to get the rows back.
    mismatch(&recomputed, &unindexed).map_or(Ok(rows), Err)
}

/// Drops the FULLTEXT indexes of a copy if the original's have other stopwords, so that a search fails instead of finding
/// other rows. Replicas could not build them with those. Returns whether it did.
async fn drop_other_searches(
    (scratch, original): (&mut Connection, &Table),
    (live, copy): (&mut Connection, &Table),
) -> Result<bool> {
    match Stopwords::of_table(scratch, original).await? {
        Some(found) if found != [Stopwords::of_session(live).await?] => {}
        _ => return Ok(false),
    }
    for index in fulltext_indexes(live, copy).await? {
        let sql = format!("ALTER TABLE {copy} DROP INDEX {}", quoted_name(&index));
        live.query(&sql, STEP_TIME_MAX).await?;
    }
    Ok(true)
}

fn mismatch(recomputed: &[String], unindexed: &[String]) -> Option<BackupError> {
    let mut all = Vec::new();
    if !recomputed.is_empty() {
        all.push(format!(
            "some have generated columns or indexes that depend on the time zone. Those had to be \
             computed in UTC and may differ from the original; all other columns are exact. Copy the rows back with INSERT ... SELECT \
             in the application's time zone, or use `vtctl restore replica-set`. The tables: {}",
            recomputed.join(", ")
        ));
    }
    if !unindexed.is_empty() {
        all.push(format!(
            "some lack their FULLTEXT indexes, which had other stopwords than the server's. Add them again, or use \
             `vtctl restore replica-set`. The tables: {}",
            unindexed.join(", ")
        ));
    }
    let text = format!("all tables were restored, but {}", all.join("; and "));
    (!all.is_empty()).then_some(BackupError::Copy(text))
}
