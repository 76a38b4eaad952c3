//! Creates the tables of one seed, unsharded and sharded, and compares the results of a statement on both.

mod blame;
mod known;
mod transactions;

use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder, Row, Value};
use vt_sql::ddl::NameCase;

use super::dice::Dice;
use super::differences::refusal;
use super::expression::Writer;
use super::tables::{self, Table};
use super::values::Kind;
use super::{prepared, reason, spelling};
use crate::eof_packets::EofPackets;
use crate::nondeterminism::{Judgement, ReorderedTables, by_chance, by_index};
use crate::one_server::OneServer;
use crate::report::Report;
use crate::server::Server;
use crate::statement_result::{StatementResult, run_with};
use crate::warnings::{self, Warnings};
use crate::world::World;

const KEYSPACE: &str = "judge";
const UNSHARDED: &str = "office";

/// Session settings occasionally applied to the sharded and unsharded sessions. Each line sets the same variables.
const SESSIONS: [&str; 6] = [
    "SET time_zone = '+00:00', sql_mode = DEFAULT, div_precision_increment = DEFAULT",
    "SET time_zone = '+05:30', sql_mode = DEFAULT, div_precision_increment = 9",
    "SET time_zone = '-11:00', sql_mode = 'ONLY_FULL_GROUP_BY', div_precision_increment = DEFAULT",
    "SET time_zone = '+00:00', sql_mode = 'TRADITIONAL,ONLY_FULL_GROUP_BY,NO_UNSIGNED_SUBTRACTION', div_precision_increment = 1",
    "SET time_zone = 'Europe/Berlin', sql_mode = DEFAULT, div_precision_increment = DEFAULT",
    "SET time_zone = 'Europe/Berlin', sql_mode = 'ONLY_FULL_GROUP_BY', div_precision_increment = DEFAULT",
];
/// Values that old applications and daylight saving time leave in a table. Each list goes into one column of its kind, in
/// this percentage of the seeds.
const ODD_VALUES: [(Kind, usize, &[&str]); 2] = [
    (Kind::Date, 10, &["1987-00-00", "0000-00-00"]),
    (
        Kind::Timestamp,
        20,
        &[
            "2024-10-27 00:30:00",
            "2024-10-27 01:10:00",
            "2024-10-27 01:30:00",
        ],
    ),
];
/// Settings that change how results are returned, but must not change the effect of a write.
const RESULTS: [&str; 6] = [
    RESULTS_AS_USUAL,
    "SET character_set_results = NULL",
    "SET character_set_results = binary",
    "SET character_set_results = latin1, sql_select_limit = 1",
    "SET character_set_results = utf8mb3",
    "SET sql_select_limit = 0",
];
const RESULTS_AS_USUAL: &str = "SET character_set_results = utf8mb4, sql_select_limit = DEFAULT";

/// The sharded side of the comparison: the interpreter on one server, or a real router.
enum Side {
    OneServer(Box<OneServer>),
    Router(Conn),
}

impl Side {
    async fn run(&mut self, sql: &str, values: &[Value]) -> Result<StatementResult> {
        match self {
            Side::OneServer(it) => it.run(sql.as_bytes()).await,
            Side::Router(it) => run_with(it, sql.as_bytes(), values).await,
        }
    }

    /// The warnings of the last statement.
    async fn warnings(&mut self) -> Result<Warnings> {
        match self {
            Side::OneServer(it) => Ok(it.warnings.clone()),
            Side::Router(it) => warnings::read(it).await,
        }
    }

    fn conn(&mut self) -> &mut Conn {
        match self {
            Side::OneServer(it) => &mut it.conn,
            Side::Router(it) => it,
        }
    }

    fn sent(&self) -> String {
        match self {
            Side::OneServer(it) => it.sent(),
            Side::Router(_) => String::new(),
        }
    }
}

pub struct SeedComparison {
    /// The connection to the unsharded schema, which has all rows.
    whole: Conn,
    side: Side,
    reordered: ReorderedTables,
    origin: String,
    /// The SET statement that is in effect in both sessions.
    session: &'static str,
    /// Whether mysqld ran the current statement on the unsharded tables without crashing.
    is_harmless: bool,
    /// Whether the server has `lower_case_table_names`.
    ignores_case: bool,
    /// The session with the router that is not in use. One of the two lacks CLIENT_DEPRECATE_EOF.
    spare: Option<(Side, EofPackets)>,
}

impl SeedComparison {
    pub async fn open(
        server: &Server,
        tables: &[Table],
        shards: usize,
        router: Option<Opts>,
    ) -> Result<Self> {
        let parsed = vt_vschema::Keyspace::parse(&tables::vschema());
        let compiled = parsed.ok().and_then(|it| it.document.compile().ok());
        let mut compiled = compiled.context("vschema")?;
        let mut whole = server.connect("").await?;
        let ignores_case = whole.query_first("SELECT @@lower_case_table_names").await? == Some(1);
        compiled.name_case = ignores_case.then_some(NameCase::Insensitive);
        let mut world = World::default();
        world.add(UNSHARDED, None, 1);
        world.add(KEYSPACE, Some(compiled), shards);
        world.default = Some(KEYSPACE.to_owned());
        for place in &world.places {
            let shards = place.shards.iter().filter(|_| router.is_none());
            for schema in shards.map(|it| &it.schema).chain([&place.name]) {
                whole
                    .query_drop(format!("CREATE DATABASE IF NOT EXISTS `{schema}`"))
                    .await?;
                create(&mut whole, schema, tables).await?;
            }
        }
        world.collation = whole.query_first("SELECT @@collation_connection").await?;
        let mut spare = None;
        let side = match router {
            None => Side::OneServer(Box::new(OneServer::new(world, server.connect("").await?))),
            Some(router) => {
                // Otherwise the client library would reconnect to the Unix socket of the server behind the router.
                let router = OptsBuilder::from_opts(router).prefer_socket(false);
                let mut conn = Conn::new(router).await.context("connect to the router")?;
                conn.query_drop("SET time_zone = '+00:00'").await?;
                for keyspace in [UNSHARDED, KEYSPACE] {
                    create(&mut conn, keyspace, tables).await?;
                }
                let relay = EofPackets::start(conn.opts()).await?;
                let mut other = Conn::new(relay.options().db_name(Some(KEYSPACE))).await?;
                other.query_drop("SET time_zone = '+00:00'").await?;
                spare = Some((Side::Router(other), relay));
                Side::Router(conn)
            }
        };
        let reordered = ReorderedTables::new(
            server.connect("").await?,
            tables.iter().map(Table::path).collect(),
        )
        .await?;
        Ok(SeedComparison {
            whole,
            side,
            reordered,
            origin: String::new(),
            session: SESSIONS[0],
            is_harmless: false,
            ignores_case,
            spare,
        })
    }

    pub async fn fill(&mut self, writer: &mut Writer<'_>) -> Result<()> {
        for table in writer.tables.iter().filter(|it| it.base.is_none()) {
            let count = writer.dice.between(3, 40);
            let rows: Vec<String> = (0..count).map(|_| table.row(&mut writer.dice)).collect();
            let sql = format!(
                "INSERT IGNORE INTO {} VALUES {}",
                table.name,
                rows.join(", ")
            );
            let (expected, found) = self.both(&sql).await?;
            ensure!(
                expected == found && found.code().is_none(),
                "{sql}\n{}",
                expected.beside(&found)
            );
        }
        self.store_odd_values(writer).await
    }

    async fn store_odd_values(&mut self, writer: &mut Writer<'_>) -> Result<()> {
        for (kind, percent, values) in ODD_VALUES {
            let mut tables = writer.tables.iter().filter(|it| it.base.is_none());
            let found =
                tables.find_map(|it| Some((it, it.columns.iter().find(|it| it.kind == kind)?)));
            let Some((table, column)) = found.filter(|_| writer.dice.chance(percent)) else {
                continue;
            };
            let keys = Vec::from_iter(
                table.columns[..table.primary_count]
                    .iter()
                    .map(|it| it.name),
            );
            self.control("SET sql_mode = ''").await?;
            for (count, value) in (1..=values.len()).rev().zip(values) {
                let (name, column, keys) = (table.name, column.name, keys.join(", "));
                let sql = format!(
                    "UPDATE {name} SET `{column}` = '{value}' ORDER BY {keys} LIMIT {count}"
                );
                let (expected, found) = self.both(&sql).await?;
                ensure!(expected == found, "{sql}\n{}", expected.beside(&found));
            }
            self.control(SESSIONS[0]).await?;
        }
        Ok(())
    }

    /// Sets how many replica sets the shards are spread over, and the instructions for reproducing the next statement.
    pub fn spread(&mut self, sets: usize, origin: String) {
        if let Side::OneServer(sharded) = &mut self.side {
            sharded.world.spread(sets);
        }
        self.origin = origin;
    }

    async fn set_session(&mut self, setting: &'static str) -> Result<()> {
        self.control(setting).await?;
        self.reordered.set(setting).await?;
        self.session = setting;
        if let Side::OneServer(sharded) = &mut self.side {
            sharded.world.has_own_precision = !setting.ends_with("increment = DEFAULT");
            sharded.world.has_fixed_offset = Some(!setting.contains("Berlin"));
            sharded.world.is_lenient = setting.contains("sql_mode = 'ONLY_FULL_GROUP_BY'");
        }
        Ok(())
    }

    fn spelled(&self, sql: String, dice: &mut Dice) -> String {
        if self.ignores_case {
            spelling::with_any_case(&sql, dice)
        } else {
            sql
        }
    }

    pub async fn next(&mut self, writer: &mut Writer<'_>, report: &mut Report) -> Result<()> {
        if writer.dice.chance(3) {
            if let Some((spare, _)) = &mut self.spare {
                std::mem::swap(&mut self.side, spare);
            }
            self.set_session(writer.dice.word(&SESSIONS)).await?;
        }
        // Only a real router supports prepared statements with parameters.
        if matches!(self.side, Side::Router(_)) && writer.dice.chance(15) {
            return self.prepared(writer, report).await;
        }
        if !writer.dice.chance(20) {
            let sql = self.spelled(writer.statement(), &mut writer.dice);
            return self.read(&sql, report).await;
        }
        let (sql, table) = writer.change();
        let sql = self.spelled(sql, &mut writer.dice);
        let view = writer.tables.iter().find(|it| it.name == table);
        let table = view.and_then(|it| it.base).unwrap_or(table);
        self.write(&sql, &[], table, &mut writer.dice, report).await
    }

    async fn prepared(&mut self, writer: &mut Writer<'_>, report: &mut Report) -> Result<()> {
        let table = writer.dice.pick(writer.tables);
        let all = self.whole.prep(prepared::all_rows(table)).await?;
        let rows: Vec<Row> = self.whole.exec(&all, ()).await?;
        self.whole.close(all).await?;
        let rows: Vec<_> = rows.into_iter().map(Row::unwrap).collect();
        if rows.is_empty() {
            return self.read(&prepared::all_rows(table), report).await;
        }
        let bound = prepared::bound(table, &rows, &mut writer.dice);
        let (sql, values) = (&bound.sql, &bound.values);
        if bound.is_change {
            return self
                .write(sql, values, table.name, &mut writer.dice, report)
                .await;
        }
        if let Some((expected, found)) = self.counted(sql, values, report).await?
            && expected.difference(&found).is_some()
        {
            match by_chance(&expected, &found) {
                Some(reason) => report.add_open(&reason, sql),
                None => self.tell(
                    &format!("{sql} {values:?}"),
                    &expected.beside(&found),
                    report,
                ),
            }
        }
        Ok(())
    }

    /// Runs a write on the sharded and unsharded tables. Commits if the effects are equal, and otherwise rolls back.
    async fn write(
        &mut self,
        sql: &str,
        values: &[Value],
        table: &str,
        dice: &mut Dice,
        report: &mut Report,
    ) -> Result<()> {
        self.control("BEGIN").await?;
        self.control(dice.word(&RESULTS)).await?;
        let is_same = self.change(sql, values, table, report).await?;
        self.control(if is_same { "COMMIT" } else { "ROLLBACK" })
            .await
    }

    /// Records a mysqld crash. It counts as a wrong result, unless the unsharded run of the statement caused it.
    pub fn died(&self, error: &anyhow::Error, report: &mut Report) {
        report.compared += 1;
        if self.is_harmless {
            self.tell(&format!("mysqld dies of {error}"), "", report)
        } else {
            report.add_open("one server dies of it", &error.to_string())
        }
    }

    async fn control(&mut self, sql: &str) -> Result<()> {
        self.whole.query_drop(sql).await?;
        Ok(self.side.conn().query_drop(sql).await?)
    }

    async fn both(&mut self, sql: &str) -> Result<(StatementResult, StatementResult)> {
        self.both_with(sql, &[]).await
    }

    async fn both_with(
        &mut self,
        sql: &str,
        values: &[Value],
    ) -> Result<(StatementResult, StatementResult)> {
        self.is_harmless = false;
        let expected = run_with(&mut self.whole, sql.as_bytes(), values).await?;
        self.is_harmless = true;
        let mut found = self.side.run(sql, values).await?;
        if matches!(self.side, Side::OneServer(_)) {
            found.pad_like(&expected);
        }
        Ok((expected, found))
    }

    /// Runs a statement sharded and unsharded, and counts it in the report. Returns both results, or `None` if refused.
    async fn counted(
        &mut self,
        sql: &str,
        values: &[Value],
        report: &mut Report,
    ) -> Result<Option<(StatementResult, StatementResult)>> {
        let (expected, found) = self.both_with(sql, values).await?;
        if let Some(message) = refusal(sql, &expected, &found) {
            report.add_refused(&reason(message), sql);
            return Ok(None);
        }
        report.compared += 1;
        report.failed += usize::from(expected.code().is_some());
        if let Side::OneServer(side) = &self.side {
            for path in &side.paths {
                *report.paths.entry(path).or_default() += 1;
            }
        }
        for difference in expected.other_types(&found) {
            report.add_type(&difference, sql);
        }
        if expected.code().is_none() && expected.is_like(&found) {
            self.compare_warnings((sql, &expected), report).await?;
            self.compare_found_rows(sql, report).await?;
        }
        Ok(Some((expected, found)))
    }

    async fn read(&mut self, sql: &str, report: &mut Report) -> Result<()> {
        let Some((expected, found)) = self.counted(sql, &[], report).await? else {
            return Ok(());
        };
        // Save the SQL that was sent now: a rerun may use another plan, as the server's estimates change over time.
        let sent = self.side.sent();
        match self.judge(sql, &expected, &found).await? {
            Judgement::Right => {}
            Judgement::Fault => {
                report.add_open("MySQL contradicts itself", sql);
                println!(
                    "FAULT OF MYSQL ({})\n{sql}\n{}",
                    self.origin,
                    expected.beside(&found)
                );
            }
            Judgement::Open(reason) => report.add_open(&reason, sql),
            Judgement::Wrong => {
                let small = self.shrink(sql, (expected.code(), found.code())).await?;
                let first = expected.beside(&found) + &sent;
                let (expected, found) = self.both(&small).await?;
                let details = match expected.difference(&found) {
                    Some(_) => expected.beside(&found) + &self.side.sent() + "at first:\n" + &first,
                    None => format!("right when run again; at first:\n{first}"),
                };
                self.tell(&format!("{small}\nfrom {sql}"), &details, report);
            }
        }
        Ok(())
    }

    /// Compares the warnings of a statement that has just succeeded on both sides.
    async fn compare_warnings(
        &mut self,
        (sql, result): (&str, &StatementResult),
        report: &mut Report,
    ) -> Result<()> {
        let expected = warnings::read(&mut self.whole).await?;
        let found = self.side.warnings().await?;
        for difference in warnings::differences(sql, &expected, &found) {
            if warnings::DOCUMENTED.contains(&&difference[..]) {
                report.add_type(&difference, sql);
            } else if matches!(result, StatementResult::Changed(0))
                && self.warns_alike_untransformed(sql, &found).await?
            {
                report.add_open("MySQL contradicts itself", sql);
            } else {
                self.tell(sql, &format!("{difference}\n{}", self.side.sent()), report);
            }
        }
        Ok(())
    }

    /// Compares FOUND_ROWS() in the sharded and unsharded sessions. Call it right after a query whose results matched.
    async fn compare_found_rows(&mut self, sql: &str, report: &mut Report) -> Result<()> {
        const QUERY: &str = "SELECT FOUND_ROWS()";
        let found = match &mut self.side {
            Side::OneServer(it) => it.found_rows,
            Side::Router(it) if sql.contains("SQL_CALC_FOUND_ROWS") => {
                it.query_first(QUERY).await?
            }
            Side::Router(_) => None,
        };
        if found.is_some() {
            let expected: Option<u64> = self.whole.query_first(QUERY).await?;
            if expected != found {
                let details = format!("FOUND_ROWS() is {found:?}, not {expected:?}\n");
                self.tell(sql, &(details + &self.side.sent()), report);
            }
        }
        Ok(())
    }

    fn tell(&self, sql: &str, details: &str, report: &mut Report) {
        report.wrong += 1;
        println!(
            "WRONG ({})\n{}\n{sql}\n{details}",
            self.origin, self.session
        );
    }

    /// Runs a write on the sharded and the unsharded table, and returns whether they have the same rows afterwards.
    async fn change(
        &mut self,
        sql: &str,
        values: &[Value],
        table: &str,
        report: &mut Report,
    ) -> Result<bool> {
        let counted = self.counted(sql, values, report).await?;
        self.control(RESULTS_AS_USUAL).await?;
        let Some((expected, found)) = counted else {
            return Ok(false);
        };
        report.changes += 1;
        let sent = self.side.sent();
        let (whole, parts) = self.both(&format!("SELECT * FROM {table}")).await?;
        let is_same = whole.is_like(&parts);
        if is_same && expected.is_like(&found) {
            return Ok(true);
        }
        // If several rows fail, a single server reports the first, but the shards may report another.
        let both_fail = is_same && expected.code().is_some() && found.code().is_some();
        // A documented difference: INSERT IGNORE skips a row that a lookup vindex finds to be a duplicate, so no server
        // sees its invalid geometry value (error 1416).
        let is_skipped = is_same
            && sql.starts_with("INSERT IGNORE")
            && expected.code() == Some(1416)
            && matches!(found, StatementResult::Changed(0));
        match both_fail
            .then(|| "a change fails with another error".to_owned())
            .or(is_skipped
                .then(|| "IGNORE skips a duplicate before its values are checked".to_owned()))
            .or(by_chance(&expected, &found))
            .or(by_index(sql, &expected, &found))
        {
            Some(reason) => report.add_open(&reason, sql),
            None if self
                .change_agrees_untransformed((sql, values), table, &found)
                .await? =>
            {
                report.add_open("MySQL contradicts itself", sql)
            }
            None => self.tell(
                &format!("{sql} {values:?}"),
                &(expected.beside(&found) + &whole.beside(&parts) + &sent),
                report,
            ),
        }
        Ok(false)
    }
}

/// Recreates the tables of a schema, and leaves it as the session's default database.
async fn create(conn: &mut Conn, schema: &str, tables: &[Table]) -> Result<()> {
    conn.query_drop(format!("USE `{schema}`")).await?;
    let all = tables
        .iter()
        .filter(|it| it.base.is_none())
        .map(|it| (it.path(), it.definition()))
        .chain(tables::lookups())
        .chain(tables::SUBSCRIBERS.map(|it| (it.0.to_owned(), it.1.to_owned())));
    for (path, definition) in all {
        let Some((_, name)) = path.split_once('.').filter(|it| schema.starts_with(it.0)) else {
            continue;
        };
        for sql in [
            format!("DROP TABLE IF EXISTS {name}"),
            format!("CREATE TABLE {name} ({definition})"),
        ] {
            conn.query_drop(&sql).await.context(sql)?;
        }
    }
    let views = tables.iter().filter_map(Table::view);
    for sql in views.filter(|_| schema.starts_with(KEYSPACE)) {
        let own: Option<String> = conn.query_first("SELECT @@collation_connection").await?;
        conn.query_drop("SET collation_connection = utf8mb4_bin")
            .await?;
        conn.query_drop(&sql).await.context(sql)?;
        conn.query_drop(format!(
            "SET collation_connection = {}",
            own.unwrap_or_default()
        ))
        .await?;
    }
    Ok(())
}
