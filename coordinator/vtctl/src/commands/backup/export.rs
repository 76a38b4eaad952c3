//! `vtctl backup export`: dumps a consistent snapshot of a keyspace as SQL. It reads through a router, so all shards
//! come out as one database.

use std::{
    io::{BufWriter, Write},
    path::PathBuf,
    time::Duration,
};

use anyhow::Context as _;
use mysql_async::{Conn, Row, Value, prelude::Queryable as _};
use serde::Serialize;
use vt_sql::value::{self, Inexact};

use crate::{
    disk,
    dump::quoted,
    failure::{Failure, Kind},
    global::Global,
    keyspace_argument::with_file,
    login::{self, CONNECT_TIMEOUT, LoginArguments},
    output,
    progress::Progress,
};

/// The timeout for the answer to one statement, or for the next row of a result.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(600);
/// The target size of an INSERT in the dump. The statement ends with the row that reaches this size.
const INSERT_BYTES: usize = 1 << 20;
const ER_NO_SUCH_TABLE: u16 = 1146;
/// The session settings for both writing and loading the dump. An import recognises an export by their second line.
const SESSION: &str = "SET NAMES utf8mb4;\nSET time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO', foreign_key_checks = 0;\n\
    SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES';\n";

#[derive(Debug, clap::Args)]
#[command(after_help = "\
To export an earlier point in time, restore the keyspace under another name first, and export that.

Example:
  vtctl backup export shop@replica shop.sql")]
#[command(override_usage = "vtctl backup export [OPTIONS] <KEYSPACE> <FILE>
       vtctl backup export [OPTIONS] --keyspace <KEYSPACE> <FILE>")]
pub struct Arguments {
    /// The keyspace, as in shop or shop@replica; omit it if you give --keyspace
    #[arg(value_name = "KEYSPACE")]
    first: PathBuf,
    /// The file to write; it must not exist
    file: Option<PathBuf>,
    /// The keyspace, instead of the positional argument
    #[arg(long)]
    keyspace: Option<String>,
    /// A router, as host:port
    #[arg(long, value_name = "ADDRESS")]
    router: Option<String>,
    /// Export from the replicas of several replica sets, although a transaction across them may be there only in part
    #[arg(long)]
    accept_partial_commits: bool,
    /// Leave out routines, triggers and events, which only a user with the right ddl can read
    #[arg(long)]
    skip_programs: bool,
    #[command(flatten)]
    login: LoginArguments,
}

#[derive(Debug, Default, Serialize)]
struct Exported {
    tables: u64,
    rows: u64,
    /// The number of exported views, routines, triggers and events.
    programs: u64,
}

struct Export<W> {
    session: Conn,
    /// The database of the session, as the user has named it.
    keyspace: String,
    limit: Duration,
    out: W,
    done: Exported,
    progress: Progress,
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    let (keyspace, path) = with_file(arguments.first, arguments.file, arguments.keyspace)?;
    let mut file = disk::new_output(&path)?;
    let login = login::login(&arguments.login, arguments.router.as_deref(), global)?;
    let mut export = Export {
        session: login::connect(&login, &keyspace, CONNECT_TIMEOUT).await?,
        keyspace: keyspace.clone(),
        limit: global.timeout_or(ANSWER_TIMEOUT),
        out: BufWriter::new(file.as_file_mut()),
        done: Exported::default(),
        progress: Progress::quietly(),
    };
    for sql in SESSION.split_terminator(";\n") {
        export.ask(sql).await?;
    }
    let (expected, may_be_partial) = export.facts().await?;
    if may_be_partial && !arguments.accept_partial_commits {
        let text = format!(
            "{keyspace} is on the replicas of several replica sets, so a transaction across them may be exported only in part"
        );
        let next = "name the keyspace without @ to export from the primaries, or add --accept-partial-commits";
        return Err(Failure::new(Kind::Refused, text).next(next).into());
    }
    let programs = if arguments.skip_programs {
        Vec::new()
    } else {
        export.programs(expected).await?
    };
    export.all(&programs).await?;
    export.out.flush()?;
    let done = std::mem::take(&mut export.done);
    drop(export);
    file.as_file().sync_all()?;
    file.persist_noclobber(&path)?;
    output::print(global.output, &done, |it| {
        let (tables, rows, programs) = (it.tables, it.rows, it.programs);
        format!(
            "wrote {}: {tables} tables with {rows} rows, and {programs} views, routines, triggers and events",
            path.display()
        )
    })
}

fn text(row: &Row, column: usize) -> String {
    match row.as_ref(column) {
        Some(Value::Bytes(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
        _ => String::new(),
    }
}

/// The database in which the router sends a query unchanged to each shard, and appends their rows.
fn in_each_shard(keyspace: &str) -> String {
    let (name, role) = keyspace.split_at(keyspace.find('@').unwrap_or(keyspace.len()));
    let range = if name.contains([':', '/', '[']) {
        ""
    } else {
        "[-]"
    };
    format!("{name}{range}{role}")
}

fn has_code(error: &anyhow::Error, code: u16) -> bool {
    matches!(error.downcast_ref(), Some(mysql_async::Error::Server(it)) if it.code == code)
}

async fn within<T>(
    limit: Duration,
    answer: impl Future<Output = mysql_async::Result<T>>,
) -> anyhow::Result<T> {
    let answer = tokio::time::timeout(limit, answer).await;
    Ok(answer.context("timed out waiting for the router; raise --timeout")??)
}

impl<W: Write> Export<W> {
    async fn ask(&mut self, sql: &str) -> anyhow::Result<Vec<Row>> {
        let rows = within(self.limit, self.session.query(sql)).await;
        rows.with_context(|| sql.to_owned())
    }

    /// Asks the router for the number of stored programs, and whether the snapshot may hold only part of a transaction.
    async fn facts(&mut self) -> anyhow::Result<(usize, bool)> {
        let mut rows = self.ask("SHOW VITRAIL EXPORT").await?;
        let row = rows.pop().context("SHOW VITRAIL EXPORT returned no row")?;
        Ok((text(&row, 0).parse()?, text(&row, 1) == "1"))
    }

    /// The kind and the SQL of each routine, trigger and event. They are read first, so that a refusal comes at once.
    async fn programs(&mut self, expected: usize) -> anyhow::Result<Vec<(String, String)>> {
        let keyspace = self.keyspace.clone();
        let routines = "SELECT routine_type, routine_name FROM information_schema.routines WHERE routine_schema = DATABASE()";
        let events = "SELECT 'EVENT', event_name FROM information_schema.events WHERE event_schema = DATABASE()";
        let named = |row: &Row| (text(row, 0), text(row, 1));
        let mut names = Vec::from_iter(self.ask(routines).await?.iter().map(named));
        let triggers = self.ask("SHOW TRIGGERS").await?;
        names.extend(
            triggers
                .iter()
                .map(|it| ("TRIGGER".to_owned(), text(it, 0))),
        );
        names.extend(self.ask(events).await?.iter().map(named));
        if names.len() < expected {
            let text = format!(
                "{keyspace} has {expected} routines, triggers and events, but this user can see only {}",
                names.len()
            );
            let next = "export as a user with the right ddl, or add --skip-programs";
            return Err(Failure::new(Kind::Refused, text).next(next).into());
        }
        let mut programs = Vec::new();
        for (kind, name) in names {
            // Events are read from the primary, because a replica shows every event as disabled.
            let detour = keyspace.rsplit_once('@').filter(|_| kind == "EVENT");
            if let Some((name, _)) = detour {
                self.ask(&format!("USE {}", quoted(&format!("{name}@primary"))))
                    .await?;
            }
            let sql = self.program(&kind, &name).await?;
            if detour.is_some() {
                self.ask(&format!("USE {}", quoted(&keyspace))).await?;
            }
            programs.push((kind, sql));
        }
        Ok(programs)
    }

    async fn all(&mut self, programs: &[(String, String)]) -> anyhow::Result<()> {
        let snapshot = "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ;\nSTART TRANSACTION WITH CONSISTENT SNAPSHOT";
        for sql in snapshot.split(";\n") {
            self.ask(sql).await?;
        }
        self.out.write_all(SESSION.as_bytes())?;
        let mut views = Vec::new();
        for row in self.ask("SHOW FULL TABLES").await? {
            let name = quoted(&text(&row, 0));
            if text(&row, 1) == "VIEW" {
                let shown = self.show_create("VIEW", &name, 1).await?;
                views.push((name, text(&shown, 1)));
            } else {
                self.table(&name)
                    .await
                    .with_context(|| format!("cannot export {name}"))?;
            }
        }
        let is_routine = |it: &&(String, String)| !matches!(it.0.as_str(), "TRIGGER" | "EVENT");
        for (_, sql) in programs.iter().filter(is_routine) {
            writeln!(self.out, "{sql}")?;
        }
        self.out.write_all(SESSION.as_bytes())?;
        for view in in_order(views) {
            writeln!(self.out, "{view};")?;
            self.done.programs += 1;
        }
        // Triggers and events come after the rows, so that loading the rows fires none.
        for (_, sql) in programs.iter().filter(|it| !is_routine(it)) {
            writeln!(self.out, "{sql}")?;
        }
        Ok(writeln!(self.out, "-- Dump completed")?)
    }

    async fn show_create(&mut self, kind: &str, name: &str, column: usize) -> anyhow::Result<Row> {
        let shown = self.ask(&format!("SHOW CREATE {kind} {name}")).await?.pop();
        shown.filter(|row| !text(row, column).is_empty()).with_context(|| {
            format!("this user may not see the definition of {kind} {name}: export as the user who created it")
        })
    }

    async fn program(&mut self, kind: &str, name: &str) -> anyhow::Result<String> {
        // SHOW CREATE EVENT has a time zone column before the text.
        let column = if kind == "EVENT" { 3 } else { 2 };
        let shown = self.show_create(kind, &quoted(name), column).await?;
        let (mode, body) = (text(&shown, 1), text(&shown, column));
        let zone = match kind {
            "EVENT" => format!("SET time_zone = '{}';\n", text(&shown, 2)),
            _ => String::new(),
        };
        self.done.programs += 1;
        Ok(format!(
            "{zone}SET sql_mode = '{mode}';\nDELIMITER ;;\n{body}\n;;\nDELIMITER ;"
        ))
    }

    /// Whether the table's rows are divided among shards.
    async fn is_divided(&mut self, table: &str) -> anyhow::Result<bool> {
        match self.ask(&format!("SHOW VSCHEMA VINDEXES ON {table}")).await {
            Err(error) if has_code(&error, ER_NO_SUCH_TABLE) => Ok(false),
            vindexes => Ok(!vindexes?.is_empty()),
        }
    }

    async fn table(&mut self, name: &str) -> anyhow::Result<()> {
        let shown = self.show_create("TABLE", name, 1).await?;
        writeln!(self.out, "{};", text(&shown, 1))?;
        let mut columns = self.ask(&format!("SHOW FULL COLUMNS FROM {name}")).await?;
        columns.retain(|it| !text(it, 6).contains(" GENERATED"));
        let names: Vec<String> = columns.iter().map(|it| quoted(&text(it, 0))).collect();
        let forms: Vec<Form> = columns
            .iter()
            .map(|it| Form::of(&text(it, 1), &text(it, 2)))
            .collect();
        // Reading the types inside JSON needs a subquery, for which the router would fetch all rows to one server.
        let is_by_shard =
            forms.contains(&Form::Exact(value::Form::Json)) && self.is_divided(name).await?;
        if is_by_shard {
            self.ask(&format!("USE {}", quoted(&in_each_shard(&self.keyspace))))
                .await?;
        }
        self.rows(name, &names, &forms).await?;
        if is_by_shard {
            self.ask(&format!("USE {}", quoted(&self.keyspace))).await?;
        }
        self.done.tables += 1;
        Ok(())
    }

    async fn rows(&mut self, name: &str, names: &[String], forms: &[Form]) -> anyhow::Result<()> {
        let values = names.iter().zip(forms).map(|(name, form)| form.exact(name));
        // The extra 0 keeps the SELECT valid for a table that has only generated columns.
        let values: Vec<String> = values.chain(["0".to_owned()]).collect();
        let select = format!("SELECT {} FROM {name}", values.join(", "));
        let mut insert = format!("INSERT INTO {name} ({}) VALUES ", names.join(", ")).into_bytes();
        let start = insert.len();
        let mut rows = within(self.limit, self.session.query_iter(select)).await?;
        loop {
            let row = within(self.limit, rows.next()).await?;
            if insert.len() > start && (row.is_none() || insert.len() >= INSERT_BYTES) {
                insert.pop();
                insert.extend(b";\n");
                self.out.write_all(&insert)?;
                insert.truncate(start);
                self.progress.count(&format!(
                    "exporting {name}; {} rows written so far",
                    self.done.rows
                ));
            }
            let Some(row) = row else { break };
            insert.push(b'(');
            for ((value, form), column) in row.unwrap().iter().zip(forms).zip(names) {
                form.put(value, &mut insert).map_err(|why| {
                    anyhow::anyhow!("column {column} would change, because it has {why}")
                })?;
                insert.push(b',');
            }
            insert.pop_if(|last| *last == b',');
            insert.extend(b"),");
            self.done.rows += 1;
        }
        Ok(())
    }
}

/// How the values of a column are written.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Form {
    Number,
    /// A type that needs a lossless form because MySQL's text output loses detail: floats, JSON, and character sets
    /// that Unicode does not cover.
    Exact(value::Form),
    Text,
    Bytes,
}

impl Form {
    /// Chooses the form for a column. `kind` is its type as SHOW COLUMNS prints it.
    fn of(kind: &str, collation: &str) -> Self {
        let kind = kind.split(['(', ' ']).next().unwrap_or_default();
        let form = value::Form::of_column(kind, collation);
        if matches!(
            form,
            value::Form::Double | value::Form::Json | value::Form::TextFor(_)
        ) {
            return Self::Exact(form);
        }
        match kind {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year" => {
                Self::Number
            }
            "char" | "varchar" | "enum" | "set" | "date" | "time" | "datetime" | "timestamp" => {
                Self::Text
            }
            other if other.ends_with("text") => Self::Text,
            _ => Self::Bytes,
        }
    }

    fn exact(&self, name: &str) -> String {
        match self {
            Self::Exact(form) => form.select(name),
            _ => name.to_owned(),
        }
    }

    fn put(&self, value: &Value, out: &mut Vec<u8>) -> Result<(), Inexact> {
        match (self, value) {
            (_, Value::Bytes(bytes)) => return self.put_bytes(bytes, out),
            (Self::Exact(_), _) => return Err(Inexact::TooLong),
            _ => out.extend(b"NULL"),
        }
        Ok(())
    }

    fn put_bytes(&self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), Inexact> {
        match self {
            Self::Number => out.extend(bytes),
            // A quoted string is readable, and half as long as a hexadecimal literal.
            Self::Exact(form) => match form.read(Some(bytes))? {
                value::Value::Text {
                    charset: "utf8mb4",
                    bytes,
                } => Self::Text.put_bytes(bytes, out)?,
                value::Value::Json(it) if !it.literal().starts_with("JSON_REPLACE") => {
                    Self::Text.put_bytes(it.text(), out)?
                }
                other => out.extend(other.literal().bytes()),
            },
            Self::Bytes => {
                let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
                out.extend(b"X'");
                out.extend(digits.map(|it| b"0123456789ABCDEF"[usize::from(it)]));
                out.push(b'\'');
            }
            Self::Text => {
                out.push(b'\'');
                for byte in bytes {
                    match byte {
                        0 => out.extend(b"\\0"),
                        b'\n' => out.extend(b"\\n"),
                        b'\r' => out.extend(b"\\r"),
                        b'\'' | b'\\' => out.extend([b'\\', *byte]),
                        _ => out.push(*byte),
                    }
                }
                out.push(b'\'');
            }
        }
        Ok(())
    }
}

/// Sorts view definitions so that each follows the views that it mentions. A column named like a view can look like a
/// cycle; the first remaining view is then taken.
fn in_order(mut views: Vec<(String, String)>) -> Vec<String> {
    let mut ordered = Vec::new();
    while !views.is_empty() {
        let is_free = |(own, text): &(String, String)| {
            let mut others = views.iter().filter(|(name, _)| name != own);
            others.all(|(name, _)| !text.contains(name))
        };
        let next = views.iter().position(is_free).unwrap_or(0);
        ordered.push(views.remove(next).1);
    }
    ordered
}
