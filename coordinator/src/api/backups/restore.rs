//! Requests that plan and start a restore.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tonic::Status;
use vt_coordinator_core::{
    backup::BackupContext,
    intent::{
        backups::LeaderView,
        restores::{Planned, What, Wish, split_by_restore},
    },
    log::vschema,
};
use vt_proto::{
    convert::{ConvertError, parse, required},
    gtid::GtidSet,
    ids::ReplicaSetName,
    topology::Shard,
    wire::{self, plan_restore_request, restore_target},
};
use vt_store::Moment;

use super::{Backups, Written, of_store, side_vschema, valid};
use crate::{
    node,
    stores::{
        Agreement, Ledger, Scope, apart,
        plan::{Aim, plan},
    },
};

/// The time limit for planning a restore, which may search the whole archive.
const PLAN_LIMIT: Duration = Duration::from_secs(3_600);
/// How long a plan waits for the archive to reach the present.
const ARCHIVE_PATIENCE: Duration = Duration::from_secs(10);
/// The extra wait if the GTID set or backup to restore includes heartbeat writes. On an idle primary, those are
/// archived only once a minute.
const PROBE_PATIENCE: Duration = Duration::from_secs(55);
const PROBES_MAX: u64 = 150;
/// The time limit for reading one manifest.
const MANIFEST_LIMIT: Duration = Duration::from_secs(10);
const ARCHIVE_PAUSE: Duration = Duration::from_millis(100);

impl Backups {
    pub(super) async fn plan(
        &self,
        request: wire::PlanRestoreRequest,
    ) -> Result<Vec<wire::RestorePlan>, Status> {
        let (wish, aim) = (valid(wish(request.target))?, valid(aim(request.moment))?);
        let backup = Some(request.backup).filter(|it| !it.is_empty());
        let (now_ms, deadline) = (node::now().unix_ms, Instant::now() + ARCHIVE_PATIENCE);
        let time_ms = match aim {
            Aim::At(Moment::Time { unix_us }) => Some(unix_us / 1_000),
            _ => None,
        };
        // Waits for the archive to catch up: an operator may ask for a restore right after dropping a table.
        let sets = loop {
            let (wish, backup) = (wish.clone(), backup.clone());
            let sets = self.read(move |leader| {
                let shards = leader.shards_at(&wish, time_ms, backup.as_deref())?;
                let sets = leader.check_restore(&wish, &shards)?;
                let facts = |it| (Ledger::of(it), schemas(it, &shards), is_behind(it, now_ms));
                Ok(Vec::from_iter(sets.iter().map(|it| facts(&it.0))))
            });
            let sets = sets.await?;
            if sets.iter().all(|(.., is_behind)| !is_behind) || Instant::now() >= deadline {
                break sets;
            }
            sleep(ARCHIVE_PAUSE).await;
        };
        for (ledger, ..) in &sets {
            let needs = ledger
                .clone()
                .needed_from_archive(aim.clone(), backup.clone(), now_ms);
            // Errors are ignored here: planning the restore will report an unreadable store or manifest.
            if let Ok(Some((set, wanted))) = apart(MANIFEST_LIMIT, Box::pin(needs)).await {
                self.wait_for_probes(set, wanted, deadline + PROBE_PATIENCE)
                    .await?;
            }
        }
        if sets.len() > 1
            && (backup.is_some() || matches!(aim, Aim::At(Moment::Set(_) | Moment::Before(_))))
        {
            return Err(Status::invalid_argument(
                "the keyspace spans several replica sets, but a GTID or a backup belongs to only one: use a time or --find",
            ));
        }
        let scope = scope(&wish, &aim, sets.len() > 1 || request.with_all_replica_sets);
        let accepts_partial_commits = request.accept_partial_commits;
        let read = self.read(move |leader| {
            let split = match &wish.what {
                What::ReplicaSet(set) => split_by_restore(leader.state, set),
                What::Side(_) | What::Tablet(_) => Vec::new(),
            };
            let agreement = scope.and_then(|it| agreement(leader, it, accepts_partial_commits));
            Ok((split, agreement))
        });
        let (split, agreement) = read.await?;
        let (asked, behind): (_, Vec<_>) = sets.into_iter().map(|it| ((it.0, it.1), it.2)).unzip();
        let planning = Box::pin(plan(asked, (aim, backup), agreement));
        let mut plans = apart(PLAN_LIMIT, planning).await.map_err(of_store)?;
        for (plan, is_behind) in plans.iter_mut().zip(behind) {
            if is_behind {
                plan.notes.push("the archive is behind, so it lacks the newest writes: see `vtctl archive status`".to_owned());
            }
            plan.notes.extend_from_slice(&split);
        }
        Ok(plans)
    }

    async fn wait_for_probes(
        &self,
        set: ReplicaSetName,
        wanted: GtidSet,
        deadline: Instant,
    ) -> Result<(), Status> {
        while Instant::now() < deadline {
            let (set, wanted) = (set.clone(), wanted.clone());
            let waits = self.read(move |leader| Ok(is_just_ahead(&leader.context(&set)?, &wanted)));
            if !waits.await? {
                break;
            }
            sleep(ARCHIVE_PAUSE).await;
        }
        Ok(())
    }

    pub(super) async fn start(
        &self,
        request: wire::StartRestoreRequest,
    ) -> Result<Written, Status> {
        let accepts_parts = request
            .target
            .as_ref()
            .is_some_and(|it| it.accept_partial_keyspaces);
        let (wish, mut planned) = (valid(wish(request.target))?, Planned::default());
        for plan in request.plans {
            planned.points.insert(
                valid(parse("replica_set", &plan.replica_set))?,
                valid(required("point", plan.point))?,
            );
        }
        match wish.what.clone() {
            What::Side(side) => {
                let points = planned.clone();
                let parts = self.read(move |leader| {
                    Ok(match points.layout(leader.state, &side.keyspace)?.vschema {
                        Some(past) => side_vschema::of(
                            past.iter().map(|it| (it.0.as_str(), it.1.as_str())),
                            &side.tables,
                        ),
                        None => side_vschema::of(
                            vschema::parts(leader.state, &side.keyspace),
                            &side.tables,
                        ),
                    })
                });
                planned.vschema = parts.await?;
            }
            What::ReplicaSet(set) => {
                let read = self.read(move |leader| {
                    Ok((
                        Ledger::of(&leader.context(&set)?),
                        split_by_restore(leader.state, &set),
                    ))
                });
                let (ledger, split) = read.await?;
                if let Some(reason) = split.first().filter(|_| !accepts_parts) {
                    return Err(Status::failed_precondition(format!(
                        "{reason}; add --accept-partial-keyspaces to each of these restores"
                    )));
                }
                planned.newest_epoch = apart(PLAN_LIMIT, Box::pin(ledger.newest_epoch()))
                    .await
                    .map_err(of_store)?;
            }
            What::Tablet(_) => {}
        }
        self.write(request.request_id, move |leader| {
            leader.start_restore(&wish, &planned)
        })
        .await
    }
}

/// The data needed to restore consistently across replica sets. None in a cluster of one replica set.
fn agreement(
    leader: LeaderView<'_>,
    scope: Scope,
    accepts_partial_commits: bool,
) -> Option<Agreement> {
    let policies = &leader.state.backup_policies;
    let contexts = policies.keys().filter_map(|it| leader.context(it).ok());
    (leader.state.replica_sets.len().max(policies.len()) > 1).then(|| Agreement {
        scope,
        ledgers: contexts.map(|it| Ledger::of(&it)).collect(),
        accepts_partial_commits,
    })
}

/// The data with which a restore must be consistent. None for a tablet, which catches up with its primary. A restore to
/// a GTID, statement or backup is `Exact`, and so is that of one replica set to its latest state, to lose the least.
fn scope(wish: &Wish, aim: &Aim, is_one_of_several: bool) -> Option<Scope> {
    match (&wish.what, aim) {
        (What::Tablet(_), _) => None,
        (What::Side(_), _) => is_one_of_several.then_some(Scope::Keyspace),
        (_, Aim::At(Moment::Time { .. })) => Some(Scope::Cluster),
        (_, Aim::At(Moment::Latest)) if is_one_of_several => Some(Scope::Cluster),
        // The operator accepts losing unarchived transactions, even if they also wrote to other replica sets.
        (_, Aim::At(Moment::Latest)) if wish.accept_loss => None,
        _ => Some(Scope::Exact),
    }
}

/// Whether the set has a primary whose writes until `now_ms` are yet to be archived.
fn is_behind(context: &BackupContext<'_>, now_ms: u64) -> bool {
    let is_written = context.policy.rules.archive && context.set.primary.is_some();
    is_written && context.archive().is_none_or(|it| it.fresh_ms < now_ms)
}

/// Whether the archive lacks so few GTIDs of `wanted` that they may be just heartbeat writes not yet archived.
fn is_just_ahead(context: &BackupContext<'_>, wanted: &GtidSet) -> bool {
    let lacking = context
        .archive()
        .map(|it| wanted.subtract(&it.archived).count());
    lacking.is_some_and(|count| (1..=PROBES_MAX).contains(&count))
}

fn schemas(context: &BackupContext<'_>, shards: &[Shard]) -> Vec<String> {
    let here = shards
        .iter()
        .filter(|it| it.replica_set == context.policy.set);
    here.map(Shard::schema_name).collect()
}

fn wish(target: Option<wire::RestoreTarget>) -> Result<Wish, ConvertError> {
    let target = target.unwrap_or_default();
    let what = match target.what.ok_or_else(|| ConvertError::missing("target"))? {
        restore_target::What::Side(side) => What::Side(side.try_into()?),
        restore_target::What::Tablet(alias) => What::Tablet(parse("tablet", &alias)?),
        restore_target::What::ReplicaSet(set) => What::ReplicaSet(parse("replica_set", &set)?),
    };
    Ok(Wish {
        what,
        replace: target.replace,
        accept_loss: target.accept_loss,
    })
}

fn aim(moment: Option<plan_restore_request::Moment>) -> Result<Aim, ConvertError> {
    use plan_restore_request::Moment as Asked;
    Ok(match moment {
        None => Aim::At(Moment::Latest),
        Some(Asked::TimeUs(unix_us)) => Aim::At(Moment::Time { unix_us }),
        Some(Asked::GtidSet(set)) => Aim::At(Moment::Set(parse("gtid_set", &set)?)),
        Some(Asked::BeforeGtid(gtid)) => Aim::At(Moment::Before(parse("before_gtid", &gtid)?)),
        Some(Asked::BackupAlone(_)) => Aim::At(Moment::Backup),
        Some(Asked::Find(text)) => Aim::Find(text),
    })
}
