//! `vtctl keyspace delete`: removes a keyspace from the topology, and drops its schemas if asked to.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::json;
use vt_proto::wire::{DeleteKeyspaceRequest, ListReplicaSetsRequest, PurgeKeyspaceRequest};

use super::{POLL_INTERVAL, fetch, homes};
use crate::{
    client::{AdminClient, Client, request_id},
    failure::{Failure, Kind},
    global::Global,
    keyspace_argument::KeyspaceArgument,
    output,
    progress::Progress,
    views::replica_set::ReplicaSet,
};

const PURGE_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    keyspace: KeyspaceArgument,
    /// Delete it even if its vschema has tables
    #[arg(long)]
    force: bool,
    /// Also drop its schemas with all their rows. If the keyspace is deleted already, drop what it has left
    #[arg(long)]
    purge: bool,
    /// Delete it only if its record is at this revision
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    revision: u64,
}

pub(super) async fn run(
    arguments: Arguments,
    client: &mut Client,
    global: &Global,
) -> anyhow::Result<()> {
    let name = arguments.keyspace.name()?;
    let request = DeleteKeyspaceRequest {
        name: name.clone(),
        force: arguments.force,
        expected_revision: arguments.revision,
        request_id: request_id(),
    };
    let delete = async |client: &mut Client| {
        let call = client.call(request, AdminClient::delete_keyspace);
        call.await.map(|it| it.revision)
    };
    if !arguments.purge {
        let answer = json!({"revision": delete(client).await?});
        return output::print(global.output, &answer, |_| {
            format!(
                "keyspace {name} was removed from the topology; its tables were not dropped\n\
                 To drop them: vtctl keyspace delete {name} --purge"
            )
        });
    }
    let found = fetch(client).await?.into_iter().find(|it| it.name == name);
    let sets = sets_to_purge(client, found.as_ref().map(homes)).await?;
    let revision = if found.is_some() || arguments.revision != 0 {
        Some(delete(client).await?)
    } else {
        None
    };
    let deadline = Instant::now() + global.timeout_or(PURGE_TIMEOUT);
    let mut dropped = Vec::new();
    for set in &sets {
        let purged = purge(client, (&name, set), deadline).await;
        dropped.extend(purged.with_context(|| {
            format!("keyspace {name} is deleted, but its schemas on {set} are not all dropped")
        })?);
    }
    if revision.is_none() && dropped.is_empty() {
        let message = format!("there is no keyspace {name}, and no replica set has a schema of it");
        return Err(Failure::new(Kind::NotFound, message)
            .next("`vtctl keyspace list` shows the keyspaces")
            .into());
    }
    let answer = json!({"revision": revision, "dropped_schemas": dropped});
    output::print(global.output, &answer, |_| {
        format!(
            "keyspace {name} is deleted; schemas dropped: {}",
            dropped.len()
        )
    })
}

/// The replica sets on which to drop a keyspace's schemas: its own (`homes`) or, if the keyspace is already deleted,
/// all, because the topology no longer says where it was.
async fn sets_to_purge(
    client: &mut Client,
    homes: Option<Vec<String>>,
) -> Result<Vec<String>, Failure> {
    let call = client.call(
        ListReplicaSetsRequest::default(),
        AdminClient::list_replica_sets,
    );
    let sets = call.await?.replica_sets.into_iter().map(ReplicaSet::from);
    let sets = sets.filter(|set| homes.as_ref().is_none_or(|it| it.contains(&set.name)));
    let (unready, ready): (Vec<_>, Vec<_>) =
        sets.partition(|it| it.phase == "forming" || it.follows.is_some());
    for set in unready {
        let message = format!(
            "replica set {} has not opened yet, so nothing is dropped there",
            set.name
        );
        if homes.is_some() {
            return Err(Failure::new(Kind::Refused, message)
                .next("wait until it has, or delete the keyspace without --purge"));
        }
        output::note(&format!("warning: {message}"));
    }
    Ok(ready.into_iter().map(|it| it.name).collect())
}

async fn purge(
    client: &mut Client,
    (name, set): (&str, &str),
    deadline: Instant,
) -> Result<Vec<String>, Failure> {
    let request = PurgeKeyspaceRequest {
        name: name.to_owned(),
        replica_set: set.to_owned(),
        request_id: request_id(),
    };
    let (mut dropped, mut progress) = (Vec::new(), Progress::quietly());
    loop {
        let call = client.call(request.clone(), AdminClient::purge_keyspace);
        let again = "run the same command again when that is fixed";
        let answer = call.await.map_err(|failure| failure.next(again))?;
        dropped.extend(answer.dropped);
        let Some(next) = answer.left.first() else {
            return Ok(dropped);
        };
        let text = format!(
            "dropping {next} on {set}, {} left. {}",
            answer.left.len(),
            answer.waits_for
        );
        if Instant::now() >= deadline {
            return Err(Failure::new(Kind::Failed, format!("timed out {text}")).next(again));
        }
        progress.step(&text);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
