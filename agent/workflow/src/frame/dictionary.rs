//! Reads definitions and sizes of tables from the server, and creates empty copies of them.

use vt_backup::definition::default_query;
use vt_planner::sharding::{COUNTER_TABLE, Column};
use vt_proto::workflow::SCHEMA_PREFIX;
use vt_sql::{IgnoreCase, LexOptions, ddl::DdlStatement};

use super::session::{Session, number};
use crate::error::{Error, Result};
use crate::plan::local_time::{is_time, timestamp_defaults};
use crate::plan::table::{Index, Name, Table, joined, literal, quoted};
use crate::plan::{
    flow::Flow,
    key::{Encoding, Key, RowKey},
    ties::keep_index,
};

pub fn is_named(name: &Name) -> String {
    format!(
        "table_schema = {} AND table_name = {}",
        literal(&name.schema),
        literal(&name.table)
    )
}

/// Whether a clause of [`Session::constraints`] is a foreign key.
pub fn is_foreign_key(constraint: &str) -> bool {
    let statement = format!("CREATE TABLE t ({constraint})");
    let parsed = DdlStatement::parse(statement.as_bytes(), &LexOptions::default());
    parsed.foreign_keys().next().is_some()
}

impl Session {
    /// The schema's tables, except the routers' counter table, sorted by bytes so that all servers agree on the order.
    pub async fn tables(&mut self, schema: &str) -> Result<Vec<String>> {
        let sql = format!(
            "SELECT table_name FROM information_schema.tables WHERE table_schema = {} AND table_type = 'BASE TABLE'",
            literal(schema)
        );
        let mut tables = self.column(&sql).await?;
        tables.retain(|it| it != COUNTER_TABLE);
        tables.sort();
        Ok(tables)
    }

    pub async fn create_counter_table(
        &mut self,
        id: u64,
        schema: &str,
        columns: &str,
    ) -> Result<()> {
        let table = Name::new(schema, COUNTER_TABLE);
        if self.exists(&table).await? {
            Ok(())
        } else {
            self.ddl(id, &format!("CREATE TABLE IF NOT EXISTS {table} {columns}"))
                .await
        }
    }

    pub async fn exists(&mut self, name: &Name) -> Result<bool> {
        let sql = format!(
            "SELECT COUNT(*) FROM information_schema.tables WHERE {} AND table_type = 'BASE TABLE'",
            is_named(name)
        );
        Ok(self.number(&sql).await? > 0)
    }

    pub async fn table(&mut self, name: &Name) -> Result<Table> {
        let filter = is_named(name);
        let sql = format!(
            "SELECT column_name, data_type, column_type, collation_name, extra, is_nullable, column_default IS NOT NULL, column_default \
             FROM information_schema.columns WHERE {filter} ORDER BY ordinal_position"
        );
        let column = |[
            name,
            kind,
            whole,
            collation,
            extra,
            is_nullable,
            has_default,
            default,
        ]: [String; 8]| Column {
            is_nullable: is_nullable == "YES",
            default: (has_default == "1").then(|| "DEFAULT".to_owned()),
            default_expression: extra.contains("DEFAULT_GENERATED").then_some(default),
            ..Column::described(&name, &kind, &whole, &collation, &extra)
        };
        let described: Vec<[String; 8]> = self.texts(&sql).await?;
        let virtual_columns = described.iter().filter(|it| it[4].contains("VIRTUAL"));
        let virtual_columns = Vec::from_iter(virtual_columns.map(|it| it[0].to_lower_name()));
        let columns = Vec::from_iter(described.into_iter().map(column));
        if columns.is_empty() {
            return Err(Error::TableChanged(format!(
                "table {name} does not exist: cancel or complete the workflow"
            )));
        }
        let sql = format!(
            "SELECT index_name, non_unique, IF(sub_part IS NULL, column_name, ''), column_name FROM information_schema.statistics \
             WHERE {filter} AND index_type = 'BTREE' AND is_visible = 'YES' ORDER BY index_name <> 'PRIMARY', index_name, seq_in_index"
        );
        let parts: Vec<[String; 4]> = self.texts(&sql).await?;
        let indexes = parts
            .chunk_by(|one, other| one[0] == other[0])
            .map(|parts| Index {
                name: parts[0][0].clone(),
                is_unique: parts[0][1] == "0",
                columns: parts.iter().map(|it| it[2].to_lower_name()).collect(),
                parts: parts.iter().map(|it| it[3].to_lower_name()).collect(),
            });
        let sql = format!(
            "SELECT generation_expression FROM information_schema.columns WHERE {filter} AND generation_expression <> '' \
             UNION ALL SELECT expression FROM information_schema.statistics WHERE {filter} AND expression IS NOT NULL"
        );
        let checks = format!(
            "SELECT check_clause FROM information_schema.table_constraints JOIN information_schema.check_constraints \
             USING (constraint_schema, constraint_name) WHERE {filter} AND constraint_type = 'CHECK' AND enforced = 'YES'"
        );
        let mut time_expressions = Vec::new();
        for column in columns.iter().filter(|it| it.is_generated && is_time(it)) {
            let sql = format!(
                "SELECT generation_expression FROM information_schema.columns WHERE {filter} AND column_name = {}",
                literal(&column.name)
            );
            time_expressions.extend(self.column(&sql).await?);
        }
        Ok(Table {
            expressions: self.column(&sql).await?,
            time_expressions,
            checks: self.column(&checks).await?,
            name: name.table.clone(),
            columns,
            indexes: indexes.collect(),
            virtual_columns,
        })
    }

    /// InnoDB's estimates of rows and bytes.
    pub async fn size(&mut self, name: &Name) -> Result<(u64, u64)> {
        self.size_where(&is_named(name)).await
    }

    /// InnoDB's estimates of rows and bytes, summed over all tables that meet a condition.
    pub async fn size_where(&mut self, condition: &str) -> Result<(u64, u64)> {
        let sql = format!(
            "SELECT SUM(table_rows), SUM(data_length + index_length) FROM information_schema.tables WHERE {condition}"
        );
        let [rows, bytes] = self.texts(&sql).await?.pop().unwrap_or_default();
        Ok((number(&rows), number(&bytes)))
    }

    /// Whether the key allows range scans. MySQL scans the whole table for an ENUM, or for mixed ASC and DESC columns.
    pub async fn has_ranges(&mut self, name: &Name, key: &Key) -> Result<bool> {
        let orders = format!(
            "SELECT COUNT(DISTINCT collation) FROM information_schema.statistics WHERE {} AND index_name = {}",
            is_named(name),
            literal(&key.index)
        );
        let first = key.columns.first();
        Ok(first.is_some_and(|it| it.encoding != Encoding::Enum)
            && self.number(&orders).await? == 1)
    }

    /// A key that ends a range of about `rows` rows after `from`, over all of a flow's sources. None: the rest is smaller.
    pub async fn range_end(
        &mut self,
        flow: &Flow,
        from: Option<&str>,
        rows: u64,
    ) -> Result<Option<RowKey>> {
        let (key, mut to) = (&flow.source_key, None::<RowKey>);
        let offset = rows.div_ceil(flow.sources.len() as u64) - 1;
        // Each source table is searched only up to the end found so far, so MySQL does all key comparisons.
        for source in flow.sources.iter().filter(|_| key.indexed > 0) {
            let sql = format!(
                "SELECT {} FROM {source} {} WHERE {} {} LIMIT 1 OFFSET {offset}",
                key.select(),
                key.hint(),
                key.is_within(from, to.as_deref()),
                key.order()
            );
            let found = self.rows(&sql).await?.pop();
            to = found.and_then(|it| key.of_result(&it)).or(to);
        }
        Ok(to)
    }

    /// The largest AUTO_INCREMENT counter among tables of one name; 0 if they have none.
    pub async fn next_id(&mut self, tables: &[Name]) -> Result<u64> {
        let sql = format!(
            "SELECT MAX(auto_increment) FROM information_schema.tables WHERE table_schema IN ({}) AND table_name = {}",
            joined(tables.iter().map(|it| literal(&it.schema)), ", "),
            literal(tables.first().map_or("", |it| &it.table))
        );
        self.number(&sql).await
    }

    pub async fn definition(&mut self, name: &Name) -> Result<String> {
        let shown = self.texts(&format!("SHOW CREATE TABLE {name}")).await?;
        let [_, definition] = shown.into_iter().next().unwrap_or_default();
        Ok(definition)
    }

    /// Whether any table in use on the server has an expression that may depend on the time zone.
    pub async fn computes_local_times(&mut self) -> Result<bool> {
        let sql = "SELECT table_schema, table_name FROM information_schema.columns WHERE generation_expression <> '' \
            UNION SELECT table_schema, table_name FROM information_schema.statistics WHERE expression IS NOT NULL \
            UNION SELECT table_schema, table_name FROM information_schema.table_constraints WHERE constraint_type = 'CHECK'";
        for [schema, table] in self.texts(sql).await? {
            if schema.starts_with(SCHEMA_PREFIX) {
                continue;
            }
            match self.table(&Name::new(&schema, &table)).await {
                Ok(table) if table.computes_local_times() => return Ok(true),
                // The table may have been dropped meanwhile.
                Ok(_) | Err(Error::TableChanged(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Fails if DDL would move a TIMESTAMP's default by an hour. MySQL converts it to the server's time zone and back.
    pub async fn check_time_defaults(&mut self, name: &Name) -> Result<()> {
        for (column, time) in timestamp_defaults(&self.definition(name).await?) {
            let (time, own, server) = (literal(time), "@@time_zone", "@@GLOBAL.time_zone");
            let sql = format!(
                "SELECT CONVERT_TZ(CONVERT_TZ({time}, {own}, {server}), {server}, {own}) <> {time}"
            );
            if self.number(&sql).await? > 0 {
                return Err(Error::Stop(format!(
                    "the default of {}.{column} lies in the hour that repeats when daylight saving time ends, and a copy \
                     would shift it; first choose another, with ALTER COLUMN ... SET DEFAULT ..., ALGORITHM=INSTANT",
                    name.table
                )));
            }
        }
        Ok(())
    }

    /// Fails if DDL would round a FLOAT's default. Any ALTER TABLE, and CREATE TABLE ... LIKE, keeps only six digits.
    pub async fn check_float_defaults(&mut self, name: &Name) -> Result<()> {
        let sql = format!(
            "SELECT column_name, column_default FROM information_schema.columns WHERE {} AND data_type = 'float' \
             AND column_default IS NOT NULL AND extra NOT LIKE '%GENERATED%'",
            is_named(name)
        );
        let float = |text: &str| text.parse::<f64>().ok().map(|it| it as f32);
        for [column, shown] in self.texts(&sql).await? {
            let exact = self
                .column(&default_query(name, &column, "float"))
                .await?
                .concat();
            if float(&exact) != float(&shown) {
                return Err(Error::Stop(format!(
                    "MySQL would round the default of the FLOAT column {}.{column} from {exact} to {shown}; first \
                     choose one with at most six digits, with ALTER COLUMN ... SET DEFAULT, or make it a DOUBLE",
                    name.table
                )));
            }
        }
        Ok(())
    }

    /// The table's CHECK and FOREIGN KEY clauses.
    pub async fn constraints(&mut self, name: &Name) -> Result<Vec<String>> {
        let definition = self.definition(name).await?;
        let lines = definition
            .lines()
            .filter(|it| it.starts_with("  CONSTRAINT `"));
        Ok(lines
            .map(|it| it.trim().trim_end_matches(',').to_owned())
            .collect())
    }

    /// Creates a schema with the default collation and encryption of `like`, which new or altered tables inherit.
    pub async fn create_schema(&mut self, id: u64, schema: &str, like: &str) -> Result<()> {
        let sql = format!(
            "SELECT default_collation_name, default_encryption = 'YES' FROM information_schema.schemata WHERE schema_name = {}",
            literal(like)
        );
        let [collation, is_encrypted] = self
            .texts(&sql)
            .await?
            .pop()
            .ok_or_else(|| Error::Temporary(format!("schema {like} does not exist")))?;
        let encryption = if is_encrypted == "1" {
            " ENCRYPTION 'Y'"
        } else {
            ""
        };
        let sql = format!(
            "CREATE DATABASE IF NOT EXISTS {} COLLATE {collation}{encryption}",
            quoted(schema)
        );
        self.ddl(id, &sql).await
    }

    pub async fn drop_schema(&mut self, id: u64, schema: &str) -> Result<()> {
        self.ddl(id, &format!("DROP DATABASE IF EXISTS {}", quoted(schema)))
            .await
    }

    /// An empty table like `source`, with its stopwords, and its constraints under their own names. Foreign keys refer to
    /// the tables of the new table's schema.
    pub async fn create_like(
        &mut self,
        id: u64,
        target: &Name,
        source: &Name,
        constraints: &[String],
    ) -> Result<()> {
        self.check_time_defaults(source).await?;
        let has_own_stopwords = self.use_stopwords_of(source).await?;
        let created = self
            .create_with_constraints(id, target, source, constraints)
            .await;
        if has_own_stopwords {
            self.use_stopwords_of_server().await?;
        }
        created
    }

    async fn create_with_constraints(
        &mut self,
        id: u64,
        target: &Name,
        source: &Name,
        constraints: &[String],
    ) -> Result<()> {
        // Use LIKE, because SHOW CREATE TABLE would lose four-byte characters in defaults and ENUM members.
        self.ddl(id, &format!("CREATE TABLE {target} LIKE {source}"))
            .await?;
        if constraints.is_empty() {
            return Ok(());
        }
        // Recreate the constraints, because CREATE TABLE ... LIKE omits foreign keys and renames CHECK constraints.
        let sql = format!(
            "SELECT constraint_name FROM information_schema.table_constraints WHERE {} AND constraint_type = 'CHECK'",
            is_named(target)
        );
        let drops = self
            .column(&sql)
            .await?
            .into_iter()
            .map(|it| format!("DROP CHECK {}", quoted(&it)));
        let mut adds = Vec::from_iter(constraints.iter().map(|it| format!("ADD {it}")));
        if constraints.iter().any(|it| is_foreign_key(it)) {
            let sql = format!(
                "SELECT DISTINCT index_name FROM information_schema.statistics WHERE {} AND index_name <> 'PRIMARY'",
                is_named(target)
            );
            adds.extend(self.column(&sql).await?.iter().map(|it| keep_index(it)));
        }
        for clauses in [joined(drops, ", "), joined(adds, ", ")] {
            if !clauses.is_empty() {
                self.ddl(id, &format!("ALTER TABLE {target} {clauses}"))
                    .await?;
            }
        }
        Ok(())
    }
}
