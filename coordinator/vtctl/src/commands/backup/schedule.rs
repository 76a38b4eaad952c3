//! `vtctl backup schedule` and `vtctl backup stop`: change the backup policy of replica sets.

use vt_proto::wire::SetBackupRulesRequest;

use super::fetch;
use crate::{
    client::BackupsClient, client::request_id, global::Global, output, views::backup::Policy, when,
};

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The replica set [default: all that exist now]
    replica_set: Option<String>,
    /// Apply to the replica sets that currently hold this keyspace
    #[arg(long, conflicts_with = "replica_set")]
    keyspace: Option<String>,
    /// The store to write backups to [default: the only store]
    #[arg(long)]
    store: Option<String>,
    /// The time of day of the backup, in UTC [initially: 03:00]
    #[arg(long, value_name = "HH:MM", value_parser = when::time_of_day)]
    at: Option<u64>,
    /// The interval between backups; 0s: only on request [initially: 1d]
    #[arg(long, value_name = "PERIOD", value_parser = when::period)]
    every: Option<u64>,
    /// Keep every backup this long; the two newest verified backups are always kept [initially: 7d]
    #[arg(long, value_name = "PERIOD", value_parser = when::period)]
    keep: Option<u64>,
    /// Also keep the last verified backup of this many weeks
    #[arg(long, value_name = "COUNT")]
    keep_weekly: Option<u32>,
    /// Also keep the last verified backup of this many months
    #[arg(long, value_name = "COUNT")]
    keep_monthly: Option<u32>,
    /// Keep the binary log and backups for point-in-time recovery this far back; 0s: no archive [initially: 7d]
    #[arg(long, value_name = "PERIOD", value_parser = when::period)]
    log: Option<u64>,
    /// Raise an alarm when a test restore takes longer than this; 0s: never
    #[arg(long, value_name = "PERIOD", value_parser = when::period)]
    rto: Option<u64>,
}

pub async fn run(it: Arguments, global: &Global) -> anyhow::Result<()> {
    let request = SetBackupRulesRequest {
        request_id: request_id(),
        replica_set: it.replica_set.unwrap_or_default(),
        keyspace: it.keyspace.unwrap_or_default(),
        store: it.store.unwrap_or_default(),
        every_ms: it.every,
        at_ms: it.at,
        archive: it.log.map(|ms| ms > 0),
        keep_ms: it.keep,
        keep_weekly: it.keep_weekly,
        keep_monthly: it.keep_monthly,
        log_ms: it.log.filter(|ms| *ms > 0),
        restore_ms_max: it.rto,
    };
    send(request, global).await
}

pub async fn stop(replica_set: String, global: &Global) -> anyhow::Result<()> {
    replica_set.parse::<vt_proto::ids::ReplicaSetName>()?;
    send(
        SetBackupRulesRequest {
            request_id: request_id(),
            replica_set,
            every_ms: Some(0),
            archive: Some(false),
            ..Default::default()
        },
        global,
    )
    .await
}

async fn send(request: SetBackupRulesRequest, global: &Global) -> anyhow::Result<()> {
    let (mut client, set) = (global.client()?, request.replica_set.clone());
    client
        .call(request, BackupsClient::set_backup_rules)
        .await?;
    let sets = fetch(&mut client, Some(set)).await?.sets;
    let policies: Vec<Policy> = sets
        .into_iter()
        .filter_map(|it| it.policy)
        .map(Into::into)
        .collect();
    output::print(global.output, &policies, |all| {
        output::list(
            &all.iter()
                .map(|it| (it.replica_set.as_str(), it.text()))
                .collect::<Vec<_>>(),
        )
    })
}
