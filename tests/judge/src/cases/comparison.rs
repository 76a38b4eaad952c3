//! One vschema with its tables, on which test cases are run and compared.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::Value as Json;
use vt_planner::sharding::{Refusal, Rules};
use vt_sql::{Kind, LexOptions, Plan, classify, ddl::defined_table, syntax::Modes};
use vt_vschema::{Keyspace, RoutingRule, Vschema};

use super::others::{self, Reach};
use super::rows::{LOOKUPS, Maker};
use super::tables::{KnownColumns, Table, needed};
use super::{File, Verdict, plans, read, sql_of};
use crate::nondeterminism::is_sorted_alike;
use crate::one_server::{FIRST_NUMBER, OneServer};
use crate::server::Server;
use crate::statement_result::{Difference, StatementResult, run};
use crate::world::World;

const SHARDS: usize = 4;
/// How many different row orders are tried on the unsharded server when the results differ.
const ORDERS: usize = 12;

type Name = (String, String);

pub struct CaseComparison {
    whole: Conn,
    sharded: OneServer,
    rules: Rules,
    /// Routing rules from reference tables to their source tables, because the unsharded server has only the sources.
    sources: Rules,
    /// Each test table, with every column that any test case unambiguously uses in it.
    widest: BTreeMap<Name, Table>,
    /// The tables that currently exist, and whether they have rows.
    made: BTreeMap<Name, (Table, bool)>,
    /// The number of cases with a correct result that is not an error.
    pub compared: usize,
}

impl CaseComparison {
    pub async fn open(server: &Server, vschema: &Path, sets: usize) -> Result<Self> {
        // Replace two vindex types that exist only in Vitess' own tests.
        let text = read(vschema)?
            .replace("hash_test", "hash")
            .replace("lookup_cost", "lookup");
        let document = Vschema::parse(&text).ok().context("vschema")?.document;
        let (mut world, mut sources) = (World::default(), Vschema::default());
        let rules = Rules::of(document.clone());
        for (name, mut keyspace) in document.keyspaces {
            rules.qualify_sources(&mut keyspace);
            complete(&mut keyspace);
            let compiled = keyspace.compile().map_err(|it| anyhow!("{name}: {it:?}"))?;
            world.add(&name, keyspace.sharded.then_some(compiled), SHARDS);
            let copies = keyspace
                .tables
                .into_iter()
                .filter(|it| it.1.source.contains('.'));
            sources
                .routing_rules
                .rules
                .extend(copies.map(|(table, it)| RoutingRule {
                    from_table: format!("{name}.{table}"),
                    to_tables: vec![it.source],
                }));
        }
        world.add(LOOKUPS, None, 1);
        world.spread(sets);
        let (mut whole, mut parts) = (server.connect("").await?, server.connect("").await?);
        for place in &world.places {
            for schema in place
                .shards
                .iter()
                .map(|it| &it.schema)
                .chain([&place.name])
            {
                for step in ["DROP DATABASE IF EXISTS", "CREATE DATABASE"] {
                    whole.query_drop(format!("{step} `{schema}`")).await?;
                }
            }
        }
        // The cases select ungrouped columns and put strings into any column. A fixed timestamp makes NOW() equal on
        // both sides.
        for conn in [&mut whole, &mut parts] {
            conn.query_drop("SET sql_mode = '', timestamp = 1700000000")
                .await?;
        }
        Ok(CaseComparison {
            whole,
            sharded: OneServer::new(world, parts),
            rules,
            sources: Rules::of(sources),
            widest: BTreeMap::new(),
            made: BTreeMap::new(),
            compared: 0,
        })
    }

    /// Returns the statement in two forms: for the planner, and for the unsharded server.
    fn prepared(&mut self, sql: &str, file: &File<'_>) -> Result<(String, String), Refusal> {
        self.sharded.world.default = file.default.map(str::to_owned);
        let apply = |rules: &Rules, sql: String| {
            let found = rules.apply(
                sql.as_bytes(),
                &LexOptions::default(),
                Modes::default(),
                file.default,
                "primary",
            );
            match found {
                // The planner will find the same syntax error; the server then shows if the SQL or our parser is wrong.
                Ok(None) | Err(Refusal::Syntax(_)) => Ok(sql),
                Ok(Some(text)) => Ok(String::from_utf8_lossy(&text).into_owned()),
                Err(refusal) => Err(refusal),
            }
        };
        let sql = apply(&self.rules, with_values(sql))?;
        Ok((sql.clone(), apply(&self.sources, for_one_server(&sql))?))
    }

    /// Adds a case's columns to its tables, so that the same tables can serve several cases.
    pub fn learn(&mut self, sql: &str, file: &File<'_>, known: &KnownColumns) {
        let tables = self
            .prepared(sql, file)
            .ok()
            .and_then(|(_, sql)| needed(&sql, &self.sharded.world, known, true));
        for table in tables.into_iter().flatten() {
            let name = (table.keyspace.clone(), table.name.clone());
            self.widest
                .entry(name)
                .or_insert_with(|| table.clone())
                .add(table.columns);
        }
    }

    pub async fn judge(
        &mut self,
        case: &Json,
        file: &File<'_>,
        known: &KnownColumns,
    ) -> Result<(Verdict, String)> {
        let plan = &case["plan"];
        let (sql, plain) = match self.prepared(sql_of(case), file) {
            Ok(texts) => texts,
            Err(reason) => return Ok((Verdict::Refused, reason.to_string())),
        };
        let statement = classify(sql.as_bytes(), &LexOptions::default());
        if let Plan::Refuse(reason) = Plan::unsharded(&statement) {
            return Ok((Verdict::Refused, format!("{reason:?}")));
        }
        // With `vitrail_targeted_writes`, an INSERT may target only a single shard.
        if file.target.starts_with("range") && statement.kind == Kind::Insert {
            return Ok((Verdict::Refused, "INSERT into a range of shards".to_owned()));
        }
        if statement.kind == Kind::Ddl && file.default.is_none() && statement.schemas.is_empty() {
            let table = defined_table(sql.as_bytes(), &LexOptions::default());
            self.sharded.world.default = self.rules.home(table.as_deref()).map(str::to_owned);
        }
        if file.target != "-" || !others::is_query(&sql) {
            return self.judge_other(&sql, plan).await;
        }
        let exact = needed(&plain, &self.sharded.world, known, false).unwrap_or_default();
        let widest = exact.iter().map(|it| {
            self.widest
                .get(&(it.keyspace.clone(), it.name.clone()))
                .unwrap_or(it)
                .clone()
        });
        let mut tables: Vec<Table> = widest.collect();
        let mut has_rows = true;
        loop {
            self.make(&tables, has_rows).await?;
            self.control(&format!(
                "DO RELEASE_ALL_LOCKS(); BEGIN; SET @number = {FIRST_NUMBER} - 1"
            ))
            .await?;
            let expected = run(&mut self.whole, plain.as_bytes()).await?;
            self.whole.query_drop("DO RELEASE_ALL_LOCKS()").await?;
            match expected.code() {
                // Columns added for other test cases can make this statement invalid, so retry without them.
                Some(1052 | 1054 | 1060 | 1136 | 1222 | 1241) if tables != exact => {
                    tables.clone_from(&exact)
                }
                // Retry without rows: they caused a duplicate key, multi-row subquery, bad JSON or endless recursion.
                Some(1062 | 1242 | 3024 | 3146 | 3636) if has_rows => has_rows = false,
                _ => {
                    let found = self
                        .compare((&sql, &plain), &expected, plan, &tables)
                        .await?;
                    self.control("ROLLBACK").await?;
                    return Ok(found);
                }
            }
            self.control("ROLLBACK").await?;
        }
    }

    async fn judge_other(&mut self, sql: &str, plan: &Json) -> Result<(Verdict, String)> {
        let reach = match others::reach(sql, &self.sharded.world) {
            Ok(reach) => reach,
            Err(reason) => return Ok((Verdict::Refused, reason)),
        };
        let is_sent = matches!(
            Plan::unsharded(&classify(sql.as_bytes(), &LexOptions::default())),
            Plan::Forward(_)
        ) && !matches!(
            vt_planner::vitess::Command::find(sql.as_bytes(), &LexOptions::default()),
            Ok(Some(_))
        );
        if is_sent
            && let Err(mysql_async::Error::Server(error)) = self.whole.prep(sql).await
            && error.code == 1064
        {
            return Ok((
                Verdict::Refused,
                "no MySQL, and not known to routers: 1064".to_owned(),
            ));
        }
        let said = match reach {
            Reach::Session => "the session".to_owned(),
            Reach::One(name) => format!("one shard of {name}"),
            Reach::All(name) => format!("all shards of {name}"),
        };
        Ok((others::verdict(&reach, plan), said))
    }

    async fn control(&mut self, sql: &str) -> Result<()> {
        self.whole.query_drop(sql).await?;
        Ok(self.sharded.conn.query_drop(sql).await?)
    }

    async fn compare(
        &mut self,
        (sql, plain): (&str, &str),
        expected: &StatementResult,
        plan: &Json,
        tables: &[Table],
    ) -> Result<(Verdict, String)> {
        // Avoid batches, which would give the rows sequence numbers in a different order than on the unsharded server.
        self.sharded.world.batch_rows = Some(1_000);
        let found = self.sharded.run(sql.as_bytes()).await?;
        if self.sharded.has_refused {
            return Ok((Verdict::Refused, found.to_string()));
        }
        let said = expected.beside(&found) + &self.sharded.sent();
        self.sharded.reached.retain(|it| !it.starts_with(LOOKUPS));
        let is_same =
            plans::is_same(plan, &self.sharded.reached, &self.sharded.world, tables) == Some(true);
        let verdict = |other| if is_same { Verdict::Same } else { other };
        // The statement is invalid whatever the tables are, and the client gets the same error as from the unsharded
        // server.
        if matches!(expected.code(), Some(1064 | 1241)) && expected.code() == found.code() {
            return Ok((verdict(Verdict::Better), said));
        }
        if expected.code().is_some() && found.code().is_some() {
            return Ok((verdict(Verdict::Invalid), said));
        }
        // The statement reaches no shard: it asks about the server, the session, a sequence or a vindex.
        if self.sharded.reached.is_empty()
            && !expected.is_like(&found)
            && !matches!(expected, StatementResult::Changed(_))
        {
            return Ok((verdict(Verdict::Other), said));
        }
        let is_right = match expected.difference(&found) {
            None => self.have_same_rows(expected, tables).await?,
            Some(Difference::Order) => {
                is_sorted_alike(sql.as_bytes(), expected, &found) == Some(true)
            }
            _ => false,
        };
        if is_right {
            self.compared += 1;
            return Ok((verdict(Verdict::Better), said));
        }
        Ok(
            if self
                .in_other_orders(plain, expected, &found, tables)
                .await?
            {
                (verdict(Verdict::Better), said)
            } else {
                (Verdict::Wrong, said)
            },
        )
    }

    /// Creates the tables that are missing or differ from the wanted form, and selects the session's keyspace.
    async fn make(&mut self, tables: &[Table], has_rows: bool) -> Result<()> {
        let world = &mut self.sharded.world;
        for table in tables {
            let key = (table.keyspace.clone(), table.name.clone());
            let maker = Maker::new(table, world.place(&table.keyspace).context("keyspace")?);
            let mut steps = maker.lookups(has_rows);
            let wanted = (table.clone(), has_rows);
            if self.made.get(&key) != Some(&wanted) {
                steps.extend(maker.statements(has_rows));
                world.forget(&table.keyspace, table.name.as_bytes());
                self.made.insert(key, wanted);
            }
            for step in steps {
                self.whole.query_drop(&step).await.context(step)?;
            }
        }
        // A multi-table DELETE needs a default database, and any one will do.
        Ok(self
            .whole
            .query_drop(format!(
                "USE `{}`",
                world.default.as_deref().unwrap_or(LOOKUPS)
            ))
            .await?)
    }

    /// Whether the sharded and unsharded tables have the same rows after a write.
    async fn have_same_rows(
        &mut self,
        expected: &StatementResult,
        tables: &[Table],
    ) -> Result<bool> {
        for table in tables
            .iter()
            .filter(|_| matches!(expected, StatementResult::Changed(_)))
        {
            let sql = format!("SELECT * FROM `{}`.{}", table.keyspace, table.quoted());
            if !run(&mut self.whole, sql.as_bytes())
                .await?
                .is_like(&self.sharded.run(sql.as_bytes()).await?)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the result is nondeterministic: with its rows in another order, the unsharded server returns our result,
    /// or a third one with the same number of rows.
    async fn in_other_orders(
        &mut self,
        sql: &str,
        expected: &StatementResult,
        found: &StatementResult,
        tables: &[Table],
    ) -> Result<bool> {
        let count = |it: &StatementResult| it.clone().into_rows().len();
        let difference = expected.difference(found);
        for order in 0..ORDERS {
            self.whole
                .query_drop(format!(
                    "ROLLBACK AND CHAIN; SET @number = {FIRST_NUMBER} - 1"
                ))
                .await?;
            for table in tables {
                let place = self
                    .sharded
                    .world
                    .place(&table.keyspace)
                    .context("keyspace")?;
                let number = match order {
                    0 => format!("FIELD(`row`, {}) - 100", Maker::new(table, place).order()),
                    _ => format!("-(CRC32(SHA2(`row` + {order}00, 256)) >> 2)"),
                };
                self.whole
                    .query_drop(format!(
                        "UPDATE `{}`.{} SET `row` = {number}",
                        table.keyspace,
                        table.quoted()
                    ))
                    .await?;
            }
            let other = run(&mut self.whole, sql.as_bytes()).await?;
            let is_open = matches!(difference, Some(Difference::Rows | Difference::Order))
                && expected.difference(&other) == difference
                && count(&other) == count(found);
            if is_open
                || other.difference(found).is_none() && self.have_same_rows(&other, tables).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Strips the syntax that only routers understand: the `[-]` shard range in a name, and vindex hints.
fn for_one_server(sql: &str) -> String {
    let sql = sql.replace("[-]`", "`");
    let hint = ["use vindex (", "ignore vindex ("].iter().find_map(|it| {
        let (before, rest) = sql.split_once(it)?;
        Some(format!("{before}{}", rest.split_once(')')?.1))
    });
    hint.unwrap_or(sql)
}

/// Replaces a statement's parameters by values, because the cases provide none.
pub fn with_values(sql: &str) -> String {
    let mut text = String::new();
    let mut rest = sql;
    while let Some(at) = rest.find(':') {
        let name = rest[at..].trim_start_matches(':');
        let colons = rest.len() - at - name.len();
        let length = name
            .find(|it: char| !it.is_alphanumeric() && it != '_')
            .unwrap_or(name.len());
        text += &rest[..at];
        let is_parameter = name.starts_with(|it: char| it.is_alphabetic())
            && !rest[..at].ends_with(|it: char| it.is_alphanumeric() || it == '"' || it == '\'');
        match (is_parameter, colons) {
            (true, 1) => text.push('1'),
            (true, _) => {
                let row = text
                    .strip_suffix(") in ")
                    .and_then(|it| it.rsplit('(').next());
                let more = ", 1".repeat(row.map_or(0, |it| it.matches(',').count()));
                text += &if more.is_empty() {
                    "(1, 2)".to_owned()
                } else {
                    format!("((1{more}), (2{more}))")
                };
            }
            _ => text += &rest[at..at + colons + length],
        }
        rest = &name[length..];
    }
    (text + rest).replace('?', "1")
}

/// Gives each lookup vindex its own table, as Vitess' tests name none or share one. Rows may leave its columns NULL.
fn complete(keyspace: &mut Keyspace) {
    for (name, vindex) in keyspace
        .vindexes
        .iter_mut()
        .filter(|(_, it)| it.type_name.contains("lookup"))
    {
        let used = keyspace
            .tables
            .values()
            .flat_map(|it| &it.column_vindexes)
            .filter(|it| it.name == *name);
        let from = ["a", "a,b", "a,b,c"][used
            .map(|it| it.columns.len())
            .max()
            .unwrap_or(1)
            .clamp(1, 3)
            - 1];
        let table = format!("{LOOKUPS}.{name}");
        for (name, value) in [
            ("table", &table[..]),
            ("from", from),
            ("to", "k"),
            ("ignore_nulls", "true"),
        ] {
            vindex.params.insert(name.to_owned(), value.to_owned());
        }
    }
}
