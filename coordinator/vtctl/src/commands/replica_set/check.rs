//! `vtctl replica-set check`: has the agents compare their replicas' rows with the primary's, and waits for the result.

use std::time::{Duration, Instant};

use vt_proto::wire::{CheckReplicasRequest, RowCheckOrder, TabletCheck};

use crate::{
    client::{Client, OnCallClient, request_id},
    failure::{Failure, Kind},
    global::Global,
    output,
    progress::Progress,
    views::replica_check::{ReplicaCheck, Verdict, text},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to keep waiting for agents that do not answer: enough for them to find a new leader.
const SILENCE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The replica set
    name: String,
    /// Show the latest or the running check, and start none
    #[arg(long, conflicts_with_all = ["cancel", "no_wait"])]
    last: bool,
    /// Stop the running check
    #[arg(long, conflicts_with = "no_wait")]
    cancel: bool,
    /// Return once the check has started
    #[arg(long)]
    no_wait: bool,
}

pub async fn run(
    arguments: &Arguments,
    client: &mut Client,
    global: &Global,
) -> anyhow::Result<()> {
    let name = &arguments.name;
    let tablets = follow(arguments, client, global.timeout_or(Duration::MAX)).await?;
    let checks = Vec::from_iter(tablets.into_iter().filter_map(ReplicaCheck::of));
    if checks.is_empty() {
        return Err(Failure::new(Kind::Refused, format!("{name} has no replicas")).into());
    }
    output::print(global.output, &checks, |it| text(it))?;
    let has = |verdict| checks.iter().any(|it| it.result == verdict);
    let (message, next) = if (arguments.cancel || arguments.no_wait) && !has(Verdict::Unknown) {
        return Ok(());
    } else if has(Verdict::Differs) {
        (
            "rows differ",
            "`vtctl doctor --explain rows-differ` says how to repair them".to_owned(),
        )
    } else if has(Verdict::Running) {
        (
            "the check is still running",
            format!("`vtctl replica-set check {name} --last` shows how far it is"),
        )
    } else if has(Verdict::Incomplete) || has(Verdict::Unknown) {
        (
            "not all rows were compared",
            format!("remove the cause, then run `vtctl replica-set check {name}`"),
        )
    } else {
        return Ok(());
    };
    Err(Failure::new(Kind::Failed, format!("{message} in {name}"))
        .next(next)
        .into())
}

async fn follow(
    arguments: &Arguments,
    client: &mut Client,
    limit: Duration,
) -> Result<Vec<TabletCheck>, Failure> {
    // Every poll repeats the request to start the row check, for agents that have missed it.
    let request = CheckReplicasRequest {
        replica_set: arguments.name.clone(),
        order: Some(RowCheckOrder {
            start: if arguments.last || arguments.cancel {
                String::new()
            } else {
                request_id()
            },
            cancel: arguments.cancel,
        }),
    };
    let (began, mut progress) = (Instant::now(), Progress::quietly());
    let mut all_answered = began;
    loop {
        let asked = client.call(request.clone(), OnCallClient::check_replicas);
        let tablets = asked.await?.tablets;
        let lacks_answers = tablets
            .iter()
            .any(|it| !it.is_primary && it.check.is_none());
        if !lacks_answers {
            all_answered = Instant::now();
        }
        let running = tablets
            .iter()
            .filter_map(|it| it.check.as_ref())
            .filter(|it| it.is_running);
        match running.min_by_key(|it| it.rows) {
            _ if began.elapsed() >= limit => return Ok(tablets),
            Some(it) if !arguments.last && !arguments.no_wait => {
                progress.count(&format!(
                    "compared {} of {} tables, {} rows",
                    it.tables_done, it.tables, it.rows
                ));
            }
            _ if lacks_answers && all_answered.elapsed() < SILENCE_MAX => {
                progress.step("waiting for agents to answer")
            }
            _ => return Ok(tablets),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
