//! The tables of one run of schedules, behind routers or on a plain server. It restores their rows, sees which statements
//! wait for locks, and looks at the rows afterwards.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder, Row};

use super::Keyspaces;
use super::schedule::Scan;
use super::tables::{self, OFFICE, Place, ROWS, Table, Variant};
use crate::statement_result::{Cells, run};

const SESSIONS: usize = 3;
/// No schedule waits this long unless a deadlock was missed.
const SETTINGS: &str = "SET innodb_lock_wait_timeout = 20";

/// A direct connection to one mysqld.
struct Backstage {
    conn: Conn,
    /// The schemas of the run on this server.
    schemas: Vec<String>,
    /// For each table, the statements that restore its first rows, and those of its lookup.
    restores: BTreeMap<&'static str, String>,
}

pub struct Stage {
    /// A session's connection is taken out while its statement runs.
    pub sessions: Vec<Option<Conn>>,
    pub onlooker: Conn,
    servers: Vec<Backstage>,
    pub office: String,
}

impl Stage {
    /// `clients` are the routers, or the plain server. `servers` are the mysqlds that have the rows.
    pub async fn build(
        names: &Keyspaces,
        (clients, servers): (&[Opts], &[Opts]),
        variant: Variant,
    ) -> Result<Self> {
        let connect = async |number: usize| {
            let options = OptsBuilder::from_opts(clients[number % clients.len()].clone());
            let mut conn = Conn::new(options.db_name(Some(&names.sharded))).await?;
            conn.query_drop(SETTINGS).await?;
            anyhow::Ok(conn)
        };
        let mut stage = Stage {
            sessions: Vec::new(),
            onlooker: connect(0).await?,
            servers: Vec::new(),
            office: names.office.clone(),
        };
        for table in tables::all() {
            for sql in creation(table, names, variant, clients != servers) {
                stage.onlooker.query_drop(&sql).await.context(sql)?;
            }
        }
        for number in 0..SESSIONS {
            stage.sessions.push(Some(connect(number).await?));
        }
        for server in servers {
            stage.servers.push(Backstage::open(server, names).await?);
        }
        Ok(stage)
    }

    pub async fn restore(&mut self, tables: &[Table]) -> Result<()> {
        for server in &mut self.servers {
            let restores = String::from_iter(tables.iter().map(|it| &*server.restores[it.name]));
            let sql = format!("BEGIN; {restores} COMMIT");
            server.conn.query_drop(&sql).await.context(sql)?;
            server.conn.ping().await?;
        }
        Ok(())
    }

    /// How many statements wait for a row lock.
    pub async fn waiting(&mut self) -> Result<usize> {
        let mut count = 0;
        for server in &mut self.servers {
            let sql = format!(
                "SELECT COUNT(*) FROM performance_schema.data_locks WHERE lock_status = 'WAITING' AND object_schema IN ('{}')",
                server.schemas.join("', '")
            );
            count += server.conn.query_first(sql).await?.unwrap_or(0);
        }
        Ok(count)
    }

    /// The keys of the rows that the scan matches now, in their committed or their latest version.
    pub async fn matching(&mut self, scan: &Scan) -> Result<Vec<u32>> {
        let (key, path) = (
            scan.table.key(),
            scan.table.path().replace(OFFICE, &self.office),
        );
        let query = format!("SELECT {key} FROM {path} WHERE {}", scan.condition);
        let mut keys = self.onlooker.query(&query).await?;
        let dirty = "SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED";
        self.onlooker.query_drop(dirty).await?;
        keys.extend(self.onlooker.query::<u32, _>(query).await?);
        Ok(keys)
    }

    /// The highest id in the scan's table, committed or not, if the server generates them.
    pub async fn last_generated_id(&mut self, scan: &Scan) -> Result<Option<i64>> {
        if !scan.table.is_numbered() {
            return Ok(None);
        }
        let path = scan.table.path().replace(OFFICE, &self.office);
        self.onlooker
            .query_drop("SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED")
            .await?;
        Ok(self
            .onlooker
            .query_first(format!("SELECT IFNULL(MAX(id), 0) FROM {path}"))
            .await?)
    }

    /// The sorted rows of each table.
    pub async fn rows(&mut self, tables: &[Table]) -> Result<Vec<Vec<Cells>>> {
        let mut all = Vec::new();
        for table in tables {
            let (list, path) = (table.columns(), table.path().replace(OFFICE, &self.office));
            all.push(sorted(&mut self.onlooker, format!("SELECT {list} FROM {path}")).await?);
        }
        Ok(all)
    }

    /// Looks for orphans, duplicates, rows that a lookup misses, and copies that differ. `rows` are those of `tables`.
    pub async fn damage(&mut self, tables: &[Table], rows: &[Vec<Cells>]) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for (table, own) in tables.iter().zip(rows) {
            let mut report = |is_damaged: bool, what: &str| {
                found.extend(is_damaged.then(|| format!("{}: {what}", table.name)));
            };
            let is_doubled = |at: usize| {
                let count = |row: &Cells| own.iter().filter(|it| it[at] == row[at]).count();
                own.iter().any(|it| count(it) > 1)
            };
            let has_id = table.has_primary_key() && !table.is_numbered();
            report(has_id && is_doubled(0), "duplicate id");
            report(table.has_unique_k() && is_doubled(1), "duplicate k");
            let parent = table.parent.map(|it| it.0);
            if let Some(at) = tables.iter().position(|it| Some(it.name) == parent) {
                let is_orphan = |row: &Cells| rows[at].iter().all(|it| it[0] != row[2]);
                report(
                    own.iter().any(|it| it[2].is_some() && is_orphan(it)),
                    "orphan",
                );
            }
            match table.place {
                Place::WithLookup(_) => {
                    report(self.misses(table, own).await?, "its lookup misses a row");
                }
                Place::Reference => report(self.copies_differ(table).await?, "its copies differ"),
                _ => {}
            }
        }
        Ok(found)
    }

    async fn misses(&mut self, table: &Table, rows: &[Cells]) -> Result<bool> {
        for row in rows {
            let value = String::from_utf8_lossy(row[1].as_deref().unwrap_or_default());
            let sql = format!("SELECT id, k, p, n FROM {} WHERE k = {value}", table.name);
            if !sorted(&mut self.onlooker, sql).await?.contains(row) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn copies_differ(&mut self, table: &Table) -> Result<bool> {
        let mut copies = Vec::new();
        for server in &mut self.servers {
            for schema in server.schemas.iter().filter(|it| **it != self.office) {
                let sql = format!("TABLE `{schema}`.{}", table.name);
                copies.push(sorted(&mut server.conn, sql).await?);
            }
        }
        Ok(copies.iter().any(|it| *it != copies[0]))
    }
}

async fn sorted(conn: &mut Conn, sql: String) -> Result<Vec<Cells>> {
    let result = run(conn, sql.as_bytes()).await?;
    anyhow::ensure!(result.code().is_none(), "{sql}: {result}");
    let mut rows = result.into_rows();
    rows.sort_unstable();
    Ok(rows)
}

/// The statements that create a table with its first rows.
fn creation(table: &Table, names: &Keyspaces, variant: Variant, is_sharded: bool) -> Vec<String> {
    let keyspace = match table.place {
        Place::Unsharded => &names.office,
        Place::Sourced if is_sharded => &names.office,
        _ => &names.sharded,
    };
    let path = table.name;
    let mut all = vec![
        format!("USE {keyspace}"),
        format!("CREATE TABLE {path} {}", table.definition(variant)),
    ];
    if let (Place::WithLookup(kind), true) = (table.place, is_sharded) {
        all.push(format!(
            "ALTER VSCHEMA ON {path} ADD VINDEX {path}_k (k) USING {kind}"
        ));
    }
    let rows = ROWS.map(|[id, k, p, n]| format!("({id}, {k}, {p}, {n})"));
    let rows = rows.join(", ");
    all.push(format!("INSERT INTO {path} (id, k, p, n) VALUES {rows}"));
    all.push(format!("USE {}", names.sharded));
    all
}

impl Backstage {
    async fn open(server: &Opts, names: &Keyspaces) -> Result<Self> {
        let mut conn = Conn::new(server.clone()).await?;
        conn.query_drop("SET foreign_key_checks = 0, transaction_isolation = 'READ-COMMITTED'")
            .await?;
        let listed = "SELECT table_schema, table_name FROM information_schema.tables \
                      WHERE SUBSTRING_INDEX(table_schema, '$', 1) IN (?, ?)";
        let stored: Vec<(String, String)> =
            conn.exec(listed, (&names.sharded, &names.office)).await?;
        let mut restores = BTreeMap::new();
        for table in tables::all() {
            let lookup = format!("{}_k_vitrail_lookup", table.name);
            let mut sql = String::new();
            for (schema, name) in stored
                .iter()
                .filter(|it| it.1 == table.name || it.1 == lookup)
            {
                let rows: Vec<Row> = conn.query(format!("TABLE `{schema}`.{name}")).await?;
                let rows = Vec::from_iter(rows.into_iter().map(|row| {
                    let values = Vec::from_iter(row.unwrap().iter().map(|it| it.as_sql(false)));
                    format!("({})", values.join(", "))
                }));
                sql += &format!("DELETE FROM `{schema}`.{name};");
                if !rows.is_empty() {
                    sql += &format!("INSERT INTO `{schema}`.{name} VALUES {};", rows.join(", "));
                }
            }
            restores.insert(table.name, sql);
        }
        let mut schemas = Vec::from_iter(stored.into_iter().map(|it| it.0));
        schemas.sort_unstable();
        schemas.dedup();
        Ok(Backstage {
            conn,
            schemas,
            restores,
        })
    }
}
