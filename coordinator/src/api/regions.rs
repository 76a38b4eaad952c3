//! Moves the primaries to another region, says what a forced move loses, and saves the old region's writes when it returns.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use tonic::{Response, Status};
use vt_coordinator_core::{
    Core,
    backup::torn_commits::{self, Log},
    intent::{
        backups::LeaderView,
        regions::{self, Saving, Source},
    },
    log::refusal::Refusal,
};
use vt_proto::{
    gtid::GtidSet,
    ids::TabletAlias,
    wire::{self, KeptEnd, agent_request::What},
};

use super::{
    error,
    streams::Streams,
    write::{CONFLICTS_MAX, answer, write},
};
use crate::node::{Handle, NodeStatus};

/// How many agents read their binary logs for one call at a time.
const ASKED_TOGETHER_MAX: usize = 32;
/// The most torn commits in one answer, which must fit into a message.
const TORN_MAX: usize = 10_000;
/// The most steps of atomic commits that one search holds in memory.
const STEPS_MAX: usize = 5_000_000;
/// How often the leader looks for stranded tablets that have returned.
const SAVING_PERIOD: Duration = Duration::from_secs(2);

async fn look<T: Send + 'static>(
    node: &Handle,
    look: impl FnOnce(&LeaderView<'_>) -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Status> {
    let found = node.read(true, |core: &Core, status: &NodeStatus| {
        look(&core.leader_view(status.now))
    });
    found
        .await
        .map_err(error::of_read)?
        .map_err(|it| error::of_refusal(&it))
}

pub(super) async fn move_to(
    node: &Handle,
    asked: wire::MoveToRegionRequest,
) -> Result<Response<wire::WriteResponse>, Status> {
    let (region, is_forced) = (asked.region, asked.is_forced);
    let make = move |core: &Core, id: &str, now| {
        regions::move_to(&core.leader_view(now), (&region, is_forced), id)
    };
    answer(write(node, asked.request_id, CONFLICTS_MAX, make).await?)
}

pub(super) async fn rejoin(
    node: &Handle,
    asked: wire::RejoinRegionRequest,
) -> Result<Response<wire::WriteResponse>, Status> {
    let region = asked.region;
    let make =
        move |core: &Core, id: &str, now| regions::rejoin(&core.leader_view(now), &region, id);
    answer(write(node, asked.request_id, CONFLICTS_MAX, make).await?)
}

async fn kept_end(
    streams: &Streams,
    alias: &TabletAlias,
    kept: &GtidSet,
) -> Result<KeptEnd, Status> {
    let kept_gtids = kept.to_string();
    let answer = streams
        .ask(alias, What::FindKeptEnd(wire::FindKeptEnd { kept_gtids }))
        .await?;
    Ok(answer.kept_end.unwrap_or_default())
}

pub(super) async fn preview(
    node: &Handle,
    streams: &Streams,
    region: String,
) -> Result<wire::LossPreview, Status> {
    let (mut preview, standbys) = look(node, move |view| {
        let preview = regions::preview(view, &region)?;
        let standby = |set: &wire::ReplicaSetLoss| {
            let alias: TabletAlias = set.standby.parse().ok()?;
            let received = view
                .health
                .get(&alias)?
                .report
                .gtid
                .as_ref()?
                .received
                .clone();
            Some((alias, received))
        };
        let standbys = Vec::from_iter(preview.replica_sets.iter().map(standby));
        Ok((preview, standbys))
    })
    .await?;
    // An agent that cannot tell must not prevent the move.
    let ends = stream::iter(standbys).map(|standby| async move {
        let (alias, received) = standby?;
        kept_end(streams, &alias, &received).await.ok()
    });
    let ends: Vec<_> = ends.buffered(ASKED_TOGETHER_MAX).collect().await;
    for (set, end) in preview.replica_sets.iter_mut().zip(ends) {
        set.kept_until_unix_ms = end.map_or(0, |it| it.last_kept_us / 1_000);
    }
    Ok(preview)
}

/// Returns once the last commit that the move may have torn is in the binary logs.
async fn kept_ends(streams: &Streams, sources: &[Source]) -> Result<Vec<Option<KeptEnd>>, Status> {
    let ends = stream::iter(sources.to_vec()).map(|it| async move {
        let end = match &it.kept {
            Some(kept) => Some(kept_end(streams, &it.primary, kept).await?),
            None => None,
        };
        Ok::<_, Status>((it.has_stranded, end))
    });
    let ends: Vec<_> = ends.buffered(ASKED_TOGETHER_MAX).try_collect().await?;
    let ends = torn_commits::of_last_move(&ends);
    let opened_us = ends.iter().flatten().map(|it| it.next_us).max();
    let opened = UNIX_EPOCH + Duration::from_micros(opened_us.unwrap_or_default());
    let late = 2 * Duration::from_micros(torn_commits::LATE_US);
    tokio::time::sleep(late.saturating_sub(opened.elapsed().unwrap_or_default())).await;
    Ok(ends)
}

pub(super) async fn torn(node: &Handle, streams: &Streams) -> Result<wire::TornCommits, Status> {
    let sources = look(node, regions::sources).await?;
    let ends = kept_ends(streams, &sources).await?;
    let (from_us, until_us) = torn_commits::window(ends.iter().flatten()).unwrap_or_default();
    let (mut logs, mut count) = (BTreeMap::new(), 0);
    for (Source { set, primary, .. }, end) in sources.into_iter().zip(ends) {
        if end.is_some_and(|it| it.last_kept_us == 0) {
            return Err(Status::failed_precondition(format!(
                "the binary logs of {primary} do not reach back to the forced move"
            )));
        }
        let begins_us = kept_end(streams, &primary, &GtidSet::new()).await?.next_us;
        let (mut steps, mut start) = (Vec::new(), None);
        loop {
            let asked = What::ReadCommitSteps(wire::ReadCommitSteps {
                from_us,
                until_us,
                start,
            });
            let page = streams
                .ask(&primary, asked)
                .await?
                .commit_steps
                .unwrap_or_default();
            count += page.steps.len();
            if count > STEPS_MAX {
                return Err(Status::resource_exhausted(format!(
                    "the standbys lagged by more than {STEPS_MAX} steps of atomic commits, which are too many to compare"
                )));
            }
            steps.extend(page.steps);
            start = page.rest;
            if start.is_none() {
                break;
            }
        }
        logs.insert(
            set,
            Log {
                end,
                begins_us,
                steps,
            },
        );
    }
    let found = tokio::task::spawn_blocking(move || {
        (
            torn_commits::torn(&logs),
            torn_commits::undecided(&logs).cloned(),
        )
    });
    let (mut commits, undecided) = found.await.map_err(|it| Status::internal(it.to_string()))?;
    let left_out = commits.len().saturating_sub(TORN_MAX) as u64;
    commits.truncate(TORN_MAX);
    let undecided_on = undecided.unwrap_or_default();
    Ok(wire::TornCommits {
        commits,
        left_out,
        undecided_on,
    })
}

async fn save(streams: &Streams, alias: &TabletAlias, saving: &Saving) -> Result<GtidSet, Status> {
    let asked = wire::SaveLost {
        kept_gtids: saving.kept.to_string(),
        epoch: saving.epoch.0,
    };
    let saved = streams.ask(alias, What::SaveLost(asked)).await?.saved_gtids;
    error::field("saved_gtids", &saved)
}

pub(super) async fn release(
    node: &Handle,
    streams: &Streams,
    asked: wire::ReleaseTabletRequest,
) -> Result<wire::ReleasedTablet, Status> {
    let alias: TabletAlias = error::field("tablet", &asked.tablet)?;
    let of = alias.clone();
    let saving = look(node, move |view| regions::saving(view, &of)).await?;
    let saved = match save(streams, &alias, &saving).await {
        Err(_) if asked.accept_loss => GtidSet::new(),
        saved => saved?,
    };
    let unsaved = saving.expected.subtract(&saved);
    if !unsaved.is_empty() && !asked.accept_loss {
        return Err(Status::failed_precondition(format!(
            "{alias} has transactions {unsaved} that are not in its binary logs: wait until it has applied them, or dump its data and add --accept-loss"
        )));
    }
    let count = saved.count();
    let make = move |core: &Core, id: &str, now| {
        regions::release(&core.leader_view(now), (&alias, count), id)
    };
    write(node, asked.request_id, CONFLICTS_MAX, make).await?;
    Ok(wire::ReleasedTablet {
        tablet: asked.tablet,
        saved_gtids: saved.to_string(),
        saved_transactions: count,
    })
}

/// Has each stranded tablet save its writes as soon as it is fenced, before its binary logs expire. Never returns.
pub(super) async fn keep_saving(node: Handle, streams: Arc<Streams>) {
    let mut done = BTreeSet::new();
    loop {
        tokio::time::sleep(SAVING_PERIOD).await;
        let due = node.read(false, |core, status| {
            let view = core.leader_view(status.now);
            let stranded = view
                .state
                .replica_sets
                .values()
                .flat_map(|it| &it.value.stranded);
            Vec::from_iter(
                stranded.filter_map(|it| Some((it.clone(), regions::saving(&view, it).ok()?))),
            )
        });
        let due = due.await.unwrap_or_default();
        done.retain(|alias| due.iter().any(|it| it.0 == *alias));
        for (alias, saving) in due {
            // One attempt is enough, because the release saves again, and shows the error.
            if done.insert(alias.clone())
                && let Err(error) = save(&streams, &alias, &saving).await
            {
                tracing::warn!(tablet = %alias, error = error.message(), "cannot save the writes that a forced move has lost");
            }
        }
    }
}
