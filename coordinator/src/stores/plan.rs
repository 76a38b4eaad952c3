//! From what an operator asks for to the exact position of one replica set.

use std::time::Duration;

use anyhow::Context as _;
use vt_proto::{
    backups::{BackupState, RestorePoint},
    epoch::Epoch,
    wire,
};
use vt_store::{Moment, Plan, Shelf, Store, StoreError, Transaction};

use super::Ledger;

/// Below the time limit of a whole plan, so that a search can still say how far it came.
const SEARCH_LIMIT: Duration = Duration::from_secs(45 * 60);

/// Where a restore ends.
#[derive(Clone, Debug)]
pub enum Aim {
    At(Moment),
    /// Before the newest statement with this text.
    Find(String),
}

impl Ledger {
    /// `schemas` are those that are restored; none for a whole server.
    pub async fn plan(
        self,
        aim: Aim,
        backup: Option<String>,
        schemas: Vec<String>,
    ) -> anyhow::Result<wire::RestorePlan> {
        let (store, mut shelves) = self.open().await?;
        // After the topology was restored, the store may know a newer lineage than the records.
        let shelf = shelves
            .pop()
            .unwrap_or_else(|| self.shelf(self.policy.lineage));
        let moment = match aim {
            Aim::At(moment) => moment,
            Aim::Find(text) => {
                let found = store.find_statement(&shelf, &text, &schemas, SEARCH_LIMIT);
                let first = Box::pin(found).await?.with_context(|| {
                    format!("the archive of {} has no statement with '{text}': only DDL can be found, so use --to for changed rows", shelf.set)
                })?;
                Moment::Before(first.gtid)
            }
        };
        let mut plan = match backup {
            Some(id) => store.plan(&shelf, &moment, Some(&id)).await?,
            None => self.plan_with_usable(&store, &shelf, &moment).await?,
        };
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
        let (last_write, next_write) = Box::pin(store.writes_around(&plan, &schemas)).await?;
        // An operator who named the transaction to stop before must see that one.
        let next_write = next_write.filter(|_| !matches!(moment, Moment::Before(_)));
        let point = RestorePoint {
            lineage: plan.shelf.lineage,
            backup: plan.base.id,
            gtid: plan.target,
            with_log: plan.exact,
        };
        Ok(wire::RestorePlan {
            replica_set: shelf.set,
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

    /// The store does not know which backups failed their test restore or are about to be deleted.
    async fn plan_with_usable(
        &self,
        store: &Store,
        shelf: &Shelf,
        moment: &Moment,
    ) -> Result<Plan, StoreError> {
        let plan = store.plan(shelf, moment, None).await?;
        let id = &plan.base.id;
        if !self.backups.iter().any(|it| {
            it.id == *id && matches!(it.state, BackupState::Damaged | BackupState::Deleting)
        }) {
            return Ok(plan);
        }
        for older in self.backups.iter().rev().filter(|it| it.is_usable()) {
            match store.plan(shelf, moment, Some(&older.id)).await {
                Err(StoreError::Unreachable(_)) => {}
                outcome => return outcome,
            }
        }
        Err(StoreError::Unreachable(format!(
            "only backup {id} reaches that moment, and it is damaged or deleted: --backup {id} tries it all the same"
        )))
    }

    pub async fn newest_epoch(self) -> anyhow::Result<Epoch> {
        let (store, _) = self.open().await?;
        Ok(Epoch(store.newest_epoch(self.policy.set.as_str()).await?))
    }
}

fn shown(it: Transaction) -> wire::ArchivedTransaction {
    wire::ArchivedTransaction {
        gtid: it.gtid.to_string(),
        time_us: it.time_us,
        tables: it.tables,
        statement: it.statement,
    }
}
