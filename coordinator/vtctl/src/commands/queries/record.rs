//! `vtctl queries record`: reads the transactions of a keyspace from all routers, and writes them to a file.

use std::{collections::BTreeMap, io::Write as _, path::PathBuf, pin::pin, time::Duration};

use anyhow::Context as _;
use mysql_async::prelude::Queryable as _;
use serde::Serialize;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use vt_advisor::Recorder;

use crate::{
    disk,
    failure::{Failure, Kind},
    global::Global,
    keyspace_argument::with_file,
    local::login::Login,
    output,
    progress::Progress,
    routers::{self, ANSWER_TIMEOUT, RoutersArguments},
    when,
};

const READ_PERIOD: Duration = Duration::from_millis(100);
const RECONNECT_PAUSE: Duration = Duration::from_secs(2);
const QUEUE_LENGTH: usize = 16;

/// The rows that a router returns while recording: transaction, statement, and the number of skipped transactions.
type Rows = Vec<(Option<u64>, Option<String>, Option<u64>)>;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  vtctl queries record shop --for 1h shop.load")]
pub struct Arguments {
    /// The keyspace, or the file if --keyspace is given
    #[arg(value_name = "KEYSPACE")]
    first: PathBuf,
    /// The file to write. It must not exist
    file: Option<PathBuf>,
    /// The keyspace, instead of the positional argument
    #[arg(long)]
    keyspace: Option<String>,
    /// How long to record, such as 90s or 1h
    #[arg(long = "for", value_name = "TIME", default_value = "10m", value_parser = when::period)]
    duration_ms: u64,
    #[command(flatten)]
    routers: RoutersArguments,
}

#[derive(Serialize)]
struct Recorded {
    transactions: u64,
    /// The number of distinct transactions. Those with the same statements count as one.
    kinds: usize,
    skipped: u64,
    /// The routers that failed at some time, each with its last error.
    missing: BTreeMap<String, String>,
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    let (keyspace, path) = with_file(arguments.first, arguments.file, arguments.keyspace)?;
    let mut file = disk::new_output(&path)?;
    let (login, routers) = routers::find(&arguments.routers, global).await?;
    let (sender, answers) = mpsc::channel(QUEUE_LENGTH);
    let mut readers = JoinSet::new();
    for router in routers {
        readers.spawn(read(
            login.clone(),
            router,
            keyspace.clone(),
            sender.clone(),
        ));
    }
    drop(sender);
    let mut recorder = Recorder::new(&keyspace);
    let duration = Duration::from_millis(arguments.duration_ms);
    let missing = collect(answers, readers.len(), duration, &mut recorder).await?;
    let recording = recorder.recording;
    if recording.groups.is_empty() {
        let failure = Failure::new(
            Kind::Failed,
            format!("no transaction of {keyspace} was seen"),
        );
        return Err(failure.next("record while the application runs, as an administrator or as the application's user").into());
    }
    let text = serde_json::to_vec(&recording)?;
    let written = file
        .write_all(&text)
        .and_then(|()| file.as_file().sync_all());
    let written = written.and_then(|()| Ok(file.persist_noclobber(&path)?));
    written.with_context(|| format!("cannot write {}", path.display()))?;
    let recorded = Recorded {
        transactions: recording.transactions(),
        kinds: recording.groups.len(),
        skipped: recording.skipped,
        missing,
    };
    output::print(global.output, &recorded, |it| {
        format!(
            "recorded {} transactions of {} kinds in {}; skipped {} that were too large or came too fast",
            it.transactions,
            it.kinds,
            path.display(),
            it.skipped
        )
    })
}

/// Records the routers' rows for `duration`, and returns the routers that failed. Fails if all fail before any answers.
async fn collect(
    mut answers: mpsc::Receiver<(String, anyhow::Result<Rows>)>,
    routers: usize,
    duration: Duration,
    recorder: &mut Recorder,
) -> anyhow::Result<BTreeMap<String, String>> {
    let (end, mut interrupt) = (Instant::now() + duration, pin!(tokio::signal::ctrl_c()));
    let (mut missing, mut has_answer, mut progress) = (BTreeMap::new(), false, Progress::quietly());
    loop {
        let answer = tokio::select! {
            answer = answers.recv() => answer.context("no tablet has a router")?,
            () = sleep_until(end) => return Ok(missing),
            _ = &mut interrupt => return Ok(missing),
        };
        match answer {
            (_, Ok(rows)) => {
                has_answer = true;
                add(&rows, recorder);
            }
            (router, Err(error)) => {
                let is_new = missing
                    .insert(router.clone(), format!("{error:#}"))
                    .is_none();
                if !has_answer && missing.len() == routers {
                    return Err(error);
                }
                if is_new {
                    output::note(&format!("not recording at {router} for now: {error:#}"));
                }
            }
        }
        let left = end.saturating_duration_since(Instant::now()).as_secs();
        progress.count(&format!(
            "{} transactions, {left} s left",
            recorder.recording.transactions()
        ));
    }
}

fn add(rows: &Rows, recorder: &mut Recorder) {
    recorder.recording.skipped += rows.iter().filter_map(|it| it.2).sum::<u64>();
    for transaction in rows.chunk_by(|one, other| one.0 == other.0) {
        let statements = Vec::from_iter(transaction.iter().filter_map(|it| it.1.clone()));
        if !statements.is_empty() {
            recorder.add(statements);
        }
    }
}

/// Reads one router until the receiver is gone, also through a restart of that router.
async fn read(
    login: Login,
    router: String,
    keyspace: String,
    answers: mpsc::Sender<(String, anyhow::Result<Rows>)>,
) {
    loop {
        let outcome: anyhow::Result<()> = async {
            let mut session =
                routers::connect_to(login.clone(), &router, &keyspace, ANSWER_TIMEOUT).await?;
            loop {
                let rows = timeout(ANSWER_TIMEOUT, session.query("SHOW VITRAIL RECORDING")).await;
                let rows = rows.context("the router did not answer")?;
                let rows = rows.context("the router cannot record")?;
                if answers.send((router.clone(), Ok(rows))).await.is_err() {
                    return Ok(());
                }
                sleep(READ_PERIOD).await;
            }
        }
        .await;
        let Err(error) = outcome else { return };
        if answers.send((router.clone(), Err(error))).await.is_err() {
            return;
        }
        sleep(RECONNECT_PAUSE).await;
    }
}
