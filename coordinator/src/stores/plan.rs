//! Resolves an operator's restore target to an exact position in one replica set's history.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Context as _;
use vt_proto::{
    backups::{Backup, BackupState, MINUTE_MS, RestorePoint},
    epoch::Epoch,
    gtid::GtidSet,
    ids::ReplicaSetName,
    wire,
};
use vt_store::{Moment, Plan, Store, StoreError, StorePrefix, Transaction};

use super::{
    Ledger,
    whole_commits::{Adjustment, Agreement, Draft, adjustments},
};

/// The time limit of a statement search. It is below that of the whole plan, so the search can report its progress.
const SEARCH_LIMIT: Duration = Duration::from_secs(45 * 60);
/// How long a backup may be ahead of the archive: heartbeat writes are archived after a minute, and clocks may differ.
const NEW_BACKUP_MS: u64 = 5 * MINUTE_MS;

/// Where a restore ends.
#[derive(Clone, Debug)]
pub enum Aim {
    At(Moment),
    /// The restore stops before the newest statement that contains this text.
    Find(String),
}

/// Plans the restore of these replica sets, each with the schemas to restore. With an `agreement`, each atomic commit
/// is restored everywhere or nowhere.
pub async fn plan(
    asked: Vec<(Ledger, Vec<String>)>,
    (aim, backup): (Aim, Option<String>),
    agreement: Option<Agreement>,
) -> anyhow::Result<Vec<wire::RestorePlan>> {
    let (mut drafts, mut plans, backup) = (BTreeMap::new(), Vec::new(), backup.as_deref());
    for (ledger, schemas) in &asked {
        let draft = Box::pin(ledger.draft(&aim, backup, schemas)).await?;
        drafts.insert(ledger.policy.set.clone(), draft);
    }
    let mut adjusted = BTreeMap::new();
    if let Some(agreement) = agreement {
        adjusted = Box::pin(adjustments(drafts.clone(), agreement, &aim)).await?;
    }
    for (ledger, schemas) in &asked {
        let set = &ledger.policy.set;
        let (draft, adjustment) = (
            drafts[set].clone(),
            adjusted.remove(set).unwrap_or_default(),
        );
        plans.push(Box::pin(ledger.finish(draft, adjustment, (&aim, backup), schemas)).await?);
    }
    Ok(plans)
}

impl Ledger {
    /// The transactions that the restore needs and that may not be archived yet, such as heartbeat writes.
    pub async fn needed_from_archive(
        self,
        aim: Aim,
        backup: Option<String>,
        now_ms: u64,
    ) -> anyhow::Result<Option<(ReplicaSetName, GtidSet)>> {
        let set = self.policy.set.clone();
        if let Aim::At(Moment::Set(wanted)) = aim {
            return Ok(Some((set, wanted)));
        }
        let Some(base) = new_base(&self.backups, &aim, backup.as_deref(), now_ms) else {
            return Ok(None);
        };
        let (store, _) = self.open().await?;
        let copy = store.manifest(&self.prefix(base.lineage), &base.id).await?;
        // A backup whose GTID position is known exactly needs no binary log.
        Ok((copy.gtid_low != copy.gtid_high).then_some((set, copy.gtid_high)))
    }

    /// Opens the store and returns the set's newest lineage. After a topology restore, the records may be older.
    pub(super) async fn newest_prefix(&self) -> Result<(Store, StorePrefix), StoreError> {
        let (store, mut prefixes) = self.open().await?;
        let prefix = prefixes
            .pop()
            .unwrap_or_else(|| self.prefix(self.policy.lineage));
        Ok((store, prefix))
    }

    /// Drafts the restore of this replica set. `schemas` are those to restore, or empty for a whole server.
    async fn draft(
        &self,
        aim: &Aim,
        backup: Option<&str>,
        schemas: &[String],
    ) -> anyhow::Result<Draft> {
        let (store, prefix) = self.newest_prefix().await?;
        let moment = match aim {
            Aim::At(moment) => moment.clone(),
            Aim::Find(text) => {
                let found = store.find_statement(&prefix, text, schemas, SEARCH_LIMIT);
                let first = Box::pin(found).await?.with_context(|| {
                    format!("the archive of {} has no statement with '{text}': only DDL can be found, so use --to for changed rows", prefix.set)
                })?;
                Moment::Before(first.gtid)
            }
        };
        let plan = self.plan_from(&store, &prefix, &moment, backup).await?;
        Ok(self.drafted(store, plan))
    }

    pub(super) fn drafted(&self, store: Store, plan: Plan) -> Draft {
        let is_current = plan.prefix.lineage == self.policy.lineage;
        let fresh_us = if is_current { self.fresh_ms * 1000 } else { 0 };
        Draft {
            store,
            plan,
            fresh_us,
        }
    }

    async fn plan_from(
        &self,
        store: &Store,
        prefix: &StorePrefix,
        moment: &Moment,
        backup: Option<&str>,
    ) -> Result<Plan, StoreError> {
        match backup {
            Some(id) => store.plan(prefix, moment, Some(id)).await,
            None => self.plan_with_usable(store, prefix, moment).await,
        }
    }

    async fn finish(
        &self,
        Draft {
            store, mut plan, ..
        }: Draft,
        adjustment: Adjustment,
        (aim, backup): (&Aim, Option<&str>),
        schemas: &[String],
    ) -> anyhow::Result<wire::RestorePlan> {
        if let Some(target) = adjustment.target {
            let adjusted = self
                .plan_from(&store, &plan.prefix, &Moment::Set(target), backup)
                .await?;
            plan = Plan {
                next: plan.next,
                notes: plan.notes,
                ..adjusted
            };
        }
        plan.notes.extend(adjustment.notes);
        if !self
            .backups
            .iter()
            .any(|it| it.id == plan.base.id && it.is_proven())
        {
            plan.notes.push(format!(
                "backup {} has not passed a test restore",
                plan.base.id
            ));
        }
        let (last_write, next_write) = Box::pin(plan.writes_around(&store, schemas)).await?;
        // If the operator named the transaction to stop before, the plan shows that one instead of the next write.
        let next_write =
            next_write.filter(|_| !matches!(aim, Aim::At(Moment::Before(_)) | Aim::Find(_)));
        let point = RestorePoint {
            lineage: plan.prefix.lineage,
            backup: plan.base.id,
            gtid: plan.target,
            with_log: plan.exact,
        };
        Ok(wire::RestorePlan {
            replica_set: plan.prefix.set,
            point: Some(point.into()),
            backup_ms: plan.base.end_ms,
            bytes_data: plan.base.bytes_data,
            transactions: plan.transactions,
            last: plan.last.map(shown),
            next: plan.next.map(shown),
            last_write: last_write.map(shown),
            next_write: next_write.map(shown),
            notes: plan.notes,
        })
    }

    /// Plans a restore, avoiding backups that are damaged or expired. Only the records know that, not the store.
    async fn plan_with_usable(
        &self,
        store: &Store,
        prefix: &StorePrefix,
        moment: &Moment,
    ) -> Result<Plan, StoreError> {
        let plan = store.plan(prefix, moment, None).await?;
        let id = &plan.base.id;
        if !self.backups.iter().any(|it| {
            it.id == *id && matches!(it.state, BackupState::Damaged | BackupState::Deleting)
        }) {
            return Ok(plan);
        }
        for older in self.backups.iter().rev().filter(|it| it.is_usable()) {
            match store.plan(prefix, moment, Some(&older.id)).await {
                Err(StoreError::Unreachable(_)) => {}
                outcome => return outcome,
            }
        }
        Err(StoreError::Unreachable(format!(
            "only backup {id} reaches that point in time, and it is damaged or deleted: use --backup {id} to try it anyway"
        )))
    }

    pub async fn newest_epoch(self) -> anyhow::Result<Epoch> {
        let (store, _) = self.open().await?;
        Ok(Epoch(store.newest_epoch(self.policy.set.as_str()).await?))
    }
}

/// The backup that a restore to a time or to the latest moment would begin with, if it is so new that it may be ahead of the archive.
fn new_base<'a>(
    backups: &'a [Backup],
    aim: &Aim,
    named: Option<&str>,
    now_ms: u64,
) -> Option<&'a Backup> {
    let until_ms = match aim {
        Aim::At(Moment::Latest) => u64::MAX,
        Aim::At(Moment::Time { unix_us }) => unix_us / 1000,
        Aim::At(Moment::Backup | Moment::Set(_) | Moment::Before(_)) | Aim::Find(_) => return None,
    };
    backups
        .iter()
        .filter(|it| named.map_or(it.is_usable(), |id| it.id == id))
        .rfind(|it| {
            it.copy
                .as_ref()
                .is_some_and(|copy| copy.begin_ms <= until_ms)
        })
        .filter(|it| now_ms.saturating_sub(it.time_ms()) < NEW_BACKUP_MS)
}

fn shown(it: Transaction) -> wire::ArchivedTransaction {
    wire::ArchivedTransaction {
        gtid: it.gtid.to_string(),
        time_us: it.time_us,
        tables: it.tables,
        statement: it.statement,
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::backups::CopyFacts;

    use super::*;

    #[test]
    fn a_restore_waits_for_the_binlog_archive_only_if_its_base_backup_is_recent() {
        let backups = [("old", 1), ("new", 60)].map(|(id, minute): (&str, u64)| {
            let begin_ms = minute * MINUTE_MS;
            Backup {
                state: BackupState::Stored,
                copy: Some(CopyFacts {
                    begin_ms,
                    end_ms: begin_ms + 1000,
                    ..CopyFacts::default()
                }),
                ..Backup::asked("main".parse().unwrap(), id.to_owned(), 1, begin_ms)
            }
        });
        let at = |minute: u64| Moment::Time {
            unix_us: minute * MINUTE_MS * 1000,
        };
        for (moment, named, minute, expected) in [
            (Moment::Latest, None, 61, Some("new")),
            (at(61), None, 61, Some("new")),
            (at(61), Some("new"), 61, Some("new")),
            (at(61), Some("old"), 61, None),
            (at(59), None, 61, None),
            (Moment::Backup, Some("new"), 61, None),
            (Moment::Latest, None, 70, None),
        ] {
            let aim = Aim::At(moment);
            let base = new_base(&backups, &aim, named, minute * MINUTE_MS);
            assert_eq!(base.map(|it| it.id.as_str()), expected, "{aim:?} {named:?}");
        }
    }
}
