//! From what an operator asks for to the exact position of one replica set.

use std::collections::BTreeSet;

use anyhow::Context as _;
use vt_proto::{
    backups::{BackupState, RestorePoint},
    epoch::Epoch,
    wire,
};
use vt_store::{Moment, Plan, Progress, Shelf, Store, StoreError, Transaction};

use super::Ledger;

/// Matches of a text that are looked at, well above the shards of a keyspace.
const MATCHES_MAX: usize = 4_096;
/// A router sends one statement to the shards of a replica set one after the other, at most so far apart.
const SHARDS_APART_US: u64 = 600_000_000;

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
                let found = find(&store, &shelf, &text, &schemas).await?;
                let first = first_part(&found, &schemas).with_context(|| {
                    format!("the archive of {} has no statement with '{text}': only DDL can be found, so use --to for changed rows", shelf.set)
                })?;
                Moment::Before(first.gtid.clone())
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

/// Usually the newest matches are the ones that are meant, and the rest of the archive need not be read.
async fn find(
    store: &Store,
    shelf: &Shelf,
    text: &str,
    schemas: &[String],
) -> Result<Vec<Transaction>, StoreError> {
    let (progress, expected) = (Progress::default(), schemas.len().max(1));
    let found = store.find(shelf, text, expected, &progress).await?;
    let is_meant = |it| match schemas {
        [] => !schema(it).contains('$'),
        _ => schemas.iter().any(|wanted| wanted == schema(it)),
    };
    if found.len() < expected || found.iter().all(is_meant) {
        return Ok(found);
    }
    store.find(shelf, text, MATCHES_MAX, &progress).await
}

fn schema(transaction: &Transaction) -> &str {
    let table = transaction.tables.first();
    table
        .and_then(|it| it.split('.').next())
        .unwrap_or_default()
}

/// The log has one statement of a client once for each shard. This is the earliest of those of the newest one. `found` is newest first.
fn first_part<'a>(found: &'a [Transaction], schemas: &[String]) -> Option<&'a Transaction> {
    let keyspace = |it| schema(it).split('$').next();
    let mut ours = found
        .iter()
        .filter(|it| schemas.is_empty() || schemas.iter().any(|wanted| wanted == schema(it)));
    let mut first = ours.next()?;
    let mut seen = BTreeSet::from([schema(first)]);
    for earlier in ours {
        if keyspace(earlier) != keyspace(first) {
            continue;
        }
        if !seen.insert(schema(earlier)) || earlier.time_us + SHARDS_APART_US < first.time_us {
            break;
        }
        first = earlier;
    }
    Some(first)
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
    use super::*;

    #[test]
    fn a_restore_stops_before_the_first_shard_of_the_newest_statement() {
        let found = [
            ("other", 6),
            ("shop$80_", 5),
            ("third", 4),
            ("shop$_80", 3),
            ("shop$80_", 2),
            ("shop$_80", 1),
        ]
        .map(|(schema, time_us)| Transaction {
            gtid: Default::default(),
            time_us,
            tables: vec![format!("{schema}.orders")],
            statement: String::new(),
        });
        for (schemas, time_us) in [
            (vec!["shop$_80", "shop$80_"], Some(3)),
            (vec!["third"], Some(4)),
            (vec![], Some(6)),
            (vec!["none"], None),
        ] {
            let schemas: Vec<String> = schemas.into_iter().map(str::to_owned).collect();
            assert_eq!(first_part(&found, &schemas).map(|it| it.time_us), time_us);
        }
    }
}
