//! `vtctl workflow rehearse`: sends each recorded read to the tables in use and to a workflow's new shards.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use mysql_async::{Conn, prelude::Queryable as _};
use vt_advisor::{Read, Schema, Wanted};
use vt_proto::workflow::WorkflowState;
use vt_sql::splice::quoted_name;

use crate::{
    client::Client,
    commands::vschema::{advice::read_recording, tables},
    failure::{Failure, Kind},
    global::Global,
    local::login::Login,
    login::{self, CONNECT_TIMEOUT, LoginArguments, connect},
    output,
    progress::Progress,
    views::rehearsal::{Answer, Rehearsal, Verdict, slowdown},
};

/// How many sets of values each statement is run with.
const RUNS: usize = 4;
const SAMPLE_ROWS: usize = 200;
const STATEMENT_TIME_MAX: Duration = Duration::from_secs(30);
/// The new shards follow the old tables with a delay, so a difference counts only if it lasts through these pauses.
const PAUSES: [Duration; 2] = [Duration::from_millis(300), Duration::from_millis(1500)];

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  vtctl workflow rehearse shop --load shop.load")]
pub struct Arguments {
    /// The workflow: KEYSPACE, or its id
    name: String,
    /// A file that `vtctl queries record` has written
    #[arg(long, value_name = "FILE")]
    load: PathBuf,
    /// The router to use, as host:port [default: the one in the option file]
    #[arg(long, value_name = "ADDRESS")]
    router: Option<String>,
    #[command(flatten)]
    login: LoginArguments,
}

pub async fn run(arguments: Arguments, client: &mut Client, global: &Global) -> anyhow::Result<()> {
    let recording = read_recording(&arguments.load)?;
    let workflow = super::fetch(client, &arguments.name).await?;
    let (name, record) = (&workflow.name, &workflow.record);
    if record.shards.is_none() && record.split.is_none() {
        return Err(Failure::new(
            Kind::Refused,
            format!("workflow {name} makes no new shards, so there is nothing to rehearse"),
        )
        .into());
    } else if workflow.state != WorkflowState::Ready {
        let message = format!(
            "workflow {name} is {}, and can be rehearsed only while it is ready for its first switch",
            workflow.state
        );
        return Err(Failure::new(Kind::Refused, message).into());
    }
    let (keyspace, login) = (
        &record.keyspace,
        login::login(&arguments.login, arguments.router.as_deref(), global)?,
    );
    let schema = tables::read(&login, keyspace).await?;
    let reads = vt_advisor::reads(&schema, &recording);
    if reads.is_empty() {
        let message = format!(
            "{} has no query that reads a table of {keyspace}",
            arguments.load.display()
        );
        return Err(Failure::new(Kind::Usage, message).into());
    }
    let values = sample(&login, &schema, &reads).await?;
    let mut sides = Sides {
        old: open(&login, keyspace).await?,
        new: open(&login, &format!("{keyspace}@rehearsal")).await?,
    };
    let (mut rehearsal, mut progress) = (Rehearsal::default(), Progress::quietly());
    for (number, read) in reads.iter().enumerate() {
        progress.count(&format!("statement {} of {}", number + 1, reads.len()));
        rehearsal.add(read, sides.rehearse(read, &values).await?);
    }
    drop(progress);
    output::print(global.output, &rehearsal, Rehearsal::text)?;
    match (rehearsal.differing.len(), rehearsal.refused.len()) {
        (0, 0) => Ok(()),
        (differing, refused) => {
            let message = format!(
                "the rehearsal failed; statements with other answers: {differing}, refused statements: {refused}"
            );
            Err(Failure::new(Kind::Refused, message).into())
        }
    }
}

async fn open(login: &Login, database: &str) -> anyhow::Result<Conn> {
    let mut session = connect(login, database, CONNECT_TIMEOUT).await?;
    let sql = format!(
        "SET max_execution_time = {}",
        STATEMENT_TIME_MAX.as_millis()
    );
    tokio::time::timeout(CONNECT_TIMEOUT, session.query_drop(sql))
        .await
        .context("the router did not answer")??;
    Ok(session)
}

/// Reads some rows of each table that the statements search.
async fn sample(login: &Login, schema: &Schema, reads: &[Read]) -> anyhow::Result<Wanted> {
    let mut reader = tables::TableReader::open(login, &schema.keyspace).await?;
    let columns = Vec::from_iter(BTreeSet::from_iter(reads.iter().flat_map(Read::columns)));
    let mut values = Wanted::new();
    for columns in columns.chunk_by(|one, other| one.0 == other.0) {
        let table = &schema.tables[columns[0].0];
        let names = Vec::from_iter(
            columns
                .iter()
                .map(|it| quoted_name(&table.columns[it.1].name)),
        );
        let sql = format!(
            "SELECT {} FROM {} LIMIT {SAMPLE_ROWS}",
            names.join(", "),
            quoted_name(&table.name)
        );
        for row in reader.rows(&sql).await? {
            for (column, value) in columns.iter().zip(row) {
                values.entry(*column).or_default().push(value);
            }
        }
    }
    Ok(values)
}

struct Sides {
    old: Conn,
    new: Conn,
}

impl Sides {
    async fn rehearse(&mut self, read: &Read, values: &Wanted) -> anyhow::Result<Verdict> {
        if read.calls_function {
            return Ok(Verdict::NotCompared(
                "it calls a stored function, which might write".to_owned(),
            ));
        }
        let (mut worst, mut times) = (Verdict::Empty, Vec::new());
        for number in 0..RUNS {
            let (verdict, time) = self.compare(&read.with_values(number, values)).await?;
            // The first run fills the caches of the router and of the new tables.
            times.extend((number > 0).then_some(time));
            worst = worst.max(verdict);
            if worst >= Verdict::NotCompared(String::new()) {
                return Ok(worst);
            }
        }
        Ok(slowdown(&times).map_or(worst.clone(), |it| worst.max(Verdict::Slower(it))))
    }

    async fn compare(&mut self, sql: &str) -> anyhow::Result<(Verdict, [Duration; 2])> {
        let mut pauses = PAUSES.iter();
        let (old, old_time) = ask(&mut self.old, sql).await?;
        loop {
            let (new, new_time) = ask(&mut self.new, sql).await?;
            let (verdict, times) = (Verdict::of(&old, &new), [old_time, new_time]);
            if !matches!(verdict, Verdict::Differs(_)) {
                return Ok((verdict, times));
            } else if ask(&mut self.old, sql).await?.0 != old {
                return Ok((
                    Verdict::NotCompared("its answer keeps changing".to_owned()),
                    times,
                ));
            }
            match pauses.next() {
                Some(pause) => tokio::time::sleep(*pause).await,
                None => return Ok((verdict, times)),
            }
        }
    }
}

/// Keeps only checksums of the rows, so that a large result takes no memory.
async fn ask(session: &mut Conn, sql: &str) -> anyhow::Result<(Answer, Duration)> {
    let began = Instant::now();
    let read = async {
        let mut result = session.query_iter(sql).await?;
        let (mut count, mut sum, mut in_order) = (0, 0u64, DefaultHasher::new());
        while let Some(row) = result.next().await? {
            let mut hasher = DefaultHasher::new();
            for value in row.unwrap() {
                value.as_sql(true).hash(&mut hasher);
            }
            (count, sum) = (count + 1, sum.wrapping_add(hasher.finish()));
            in_order.write_u64(hasher.finish());
        }
        Ok(Answer::Rows {
            count,
            sum,
            in_order: in_order.finish(),
        })
    };
    let answer = tokio::time::timeout(2 * STATEMENT_TIME_MAX, read).await;
    let answer = match answer.context("the router did not answer")? {
        Err(mysql_async::Error::Server(error)) => Answer::Error(error.code, error.message),
        other => other.context("the connection to the router failed")?,
    };
    Ok((answer, began.elapsed()))
}
