//! `vtctl restore cluster`: restores the topology from the store into a coordinator that is in no group, then restores
//! every replica set that has no primary. It is the only command that reads a store directly, because no cluster is
//! left to do so. It is safe to run again.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use vt_proto::{
    backup::Backup,
    cluster::{Kinship, kinship},
    wire::{
        CoordinatorStatusRequest, ListReplicaSetsRequest, RestorePlan, RestoreState, RestoreTarget,
        maintenance_client::MaintenanceClient, restore_target::What,
    },
};
use vt_store::{Store, StoreConfig};

use super::{How, RestoreSummary, plan, start};
use crate::{
    client::{AdminClient, dial, failure_of},
    commands::{
        backup::{POLL, fetch},
        coordinator::backup as topology,
    },
    failure::{Failure, Kind},
    global::Global,
    output,
    progress::Progress,
    when,
};

/// How long to wait for the agents of a replica set to connect.
const AGENTS_TIMEOUT: Duration = Duration::from_secs(120);
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Start the agents and only the first of --coordinators, all with empty data directories.\n\nExample:\n  vtctl restore cluster --store /mnt/backups --key-file /etc/vitrail/backup.key"
)]
pub struct Arguments {
    /// The directory or bucket, as it was given to `vtctl store add`
    #[arg(long, value_name = "URL")]
    store: String,
    /// The store's encryption key
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// For S3: a file with aws_access_key_id and aws_secret_access_key
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<PathBuf>,
    /// Restore the data to this time in UTC; the topology is always the newest [default: latest]
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// Delete the tablets that do not answer; power off their hosts first
    #[arg(long)]
    accept_loss: bool,
    /// Go on even if a transaction across replica sets may be restored only in part
    #[arg(long)]
    accept_partial_commits: bool,
    /// Only show which topology the store has
    #[arg(long)]
    dry_run: bool,
    /// Only write the topology to a file, for `vt-coordinator restore`
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    save_topology: Option<PathBuf>,
}

pub async fn run(it: Arguments, global: &Global) -> anyhow::Result<()> {
    let how = How {
        to: it.to,
        with_all_replica_sets: true,
        accept_partial_commits: it.accept_partial_commits,
        ..How::default()
    };
    how.moment()?;
    let config = StoreConfig {
        url: it.store,
        credentials_file: it.credentials_file,
        key_file: it.key_file,
    };
    let (bytes, backup) = Progress::during("reading the store", newest_topology(&config)).await?;
    output::note(&format!(
        "the store has the topology of cluster {} as of {}",
        backup.cluster_id,
        when::text(backup.time_unix_ms)
    ));
    if let Some(file) = &it.save_topology {
        anyhow::ensure!(
            !file.exists(),
            "{} already exists: choose another file name",
            file.display()
        );
        crate::disk::write(file, 0o600, &bytes)?;
        return topology::verify(global, file);
    }
    let (mut outcome, mut ids) = (RestoreSummary::default(), Vec::new());
    if it.dry_run {
        return output::print(global.output, &outcome, RestoreSummary::text);
    }
    restore_topology(&bytes, &backup, global).await?;
    let sets = fetch(&mut global.client()?, None).await?.sets;
    for set in sets.into_iter().filter(|it| !it.deleted) {
        let name = set.replica_set;
        let target = RestoreTarget {
            what: Some(What::ReplicaSet(name.clone())),
            replace: false,
            accept_loss: it.accept_loss,
            accept_partial_keyspaces: true,
        };
        if let Some(begun) = set
            .restores
            .iter()
            .find(|it| matches!(it.state(), RestoreState::Running | RestoreState::Installing))
        {
            ids.push(begun.id.clone());
        } else if set.policy.is_none() {
            output::note(&format!(
                "skipping replica set {name}: it was not backed up"
            ));
        } else if let Some(plans) = plan_when_ready(&name, &target, &how, global).await? {
            outcome.show(&plans, global)?;
            ids.push(start(target, plans, global).await?);
        } else {
            output::note(&format!("skipping replica set {name}: it has a primary"));
        }
    }
    for id in ids {
        outcome.follow(&id, true, global).await?;
    }
    output::print(global.output, &outcome, |it| {
        format!(
            "{}\nnow add the other coordinators: `vtctl coordinator add HOST:PORT`",
            it.text()
        )
    })
}

async fn newest_topology(config: &StoreConfig) -> anyhow::Result<(Vec<u8>, Backup)> {
    let store = Store::open(config, None).await?;
    for time_ms in store.topologies().await?.into_iter().rev() {
        match store.topology(time_ms).await {
            Err(error) if error.code() == "store.damaged" => {
                output::note(&format!("{error}; trying an older topology backup"))
            }
            read => {
                let bytes = read?;
                return Ok((bytes.clone(), Backup::from_bytes(&bytes)?));
            }
        }
    }
    Err(Failure::new(
        Kind::NotFound,
        format!("the store {} has no topology backup", config.url),
    )
    .into())
}

async fn restore_topology(bytes: &[u8], backup: &Backup, global: &Global) -> anyhow::Result<()> {
    let (addresses, tls) = global.reach()?;
    let first = addresses
        .first()
        .context("no coordinator address was given")?;
    let mut client = MaintenanceClient::new(dial(first, tls.as_ref()).await?);
    let status = tokio::time::timeout(
        STATUS_TIMEOUT,
        client.coordinator_status(CoordinatorStatusRequest {}),
    )
    .await;
    let status = status.with_context(|| format!("{first} does not answer"))?;
    let theirs = status
        .map_err(|it| failure_of(first, &it))?
        .into_inner()
        .cluster_id;
    if theirs.is_empty() {
        topology::send(global, bytes, first).await?;
        output::note(&format!(
            "the coordinator at {first} has restored the topology"
        ));
    } else if kinship(&theirs, &backup.cluster_id) == Kinship::Foreign {
        let failure = Failure::new(
            Kind::Refused,
            format!("the coordinator at {first} belongs to another cluster, {theirs}"),
        );
        return Err(failure.next("use hosts with empty data directories, and start only one coordinator so that no new cluster forms").into());
    }
    Ok(())
}

/// Requests a restore plan, retrying until the replica set's agents have connected. `None` if it has a primary.
async fn plan_when_ready(
    name: &str,
    target: &RestoreTarget,
    how: &How,
    global: &Global,
) -> anyhow::Result<Option<Vec<RestorePlan>>> {
    let (deadline, mut progress) = (
        Instant::now() + global.timeout_or(AGENTS_TIMEOUT),
        Progress::quietly(),
    );
    loop {
        let request = ListReplicaSetsRequest {
            name: name.to_owned(),
            ..Default::default()
        };
        let sets = global
            .client()?
            .call(request, AdminClient::list_replica_sets)
            .await?;
        if sets
            .replica_sets
            .iter()
            .filter_map(|it| it.replica_set.as_ref())
            .any(|it| !it.primary.is_empty())
        {
            return Ok(None);
        }
        match plan(target, how, global).await {
            // This error is about the store's contents, so waiting for agents will not fix it.
            Err(error) if error.to_string().contains("--accept-partial-commits") => {
                return Err(error);
            }
            Err(error) if Instant::now() < deadline => progress.step(&format!("waiting: {error}")),
            planned => return planned.map(Some),
        }
        tokio::time::sleep(3 * POLL).await;
    }
}
