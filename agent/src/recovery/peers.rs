//! Queries another replica set's primary about atomic commits, using the routers' account.
//!
//! The routing may be stale, so an answer is trusted only together with a write that replicas have acknowledged, which
//! is impossible on a deposed primary.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Context as _;
use vt_client::{Account, Address, Connection, Row};
use vt_proto::{
    atomic_commit::{CommitId, DECISIONS, SCHEMA, Xid},
    ids::ReplicaSetName,
};

use super::Recovery;
use crate::mysqld::APP_USER;

const STATEMENT_LIMIT: Duration = Duration::from_secs(3);

pub(super) struct Peer(Connection);

impl Peer {
    pub(super) async fn open(recovery: &Recovery, set: &ReplicaSetName) -> anyhow::Result<Self> {
        let snapshot = recovery.topology.load();
        let route = snapshot
            .replica_set(set)
            .context("there is no such replica set")?;
        let (_, endpoint) = route.primary.as_ref().context("it has no primary")?;
        let account = Account {
            user: APP_USER.to_owned(),
            password: recovery.credentials.app.clone(),
        };
        let address = Address::Tcp(endpoint.clone(), recovery.tls.clone());
        let mut peer = Self(Connection::open(&address, &account).await?);
        // READ COMMITTED takes no gap locks, so new commits do not wait for this session.
        peer.run("SET innodb_lock_wait_timeout = 1, transaction_isolation = 'READ-COMMITTED'")
            .await?;
        Ok(peer)
    }

    async fn run(&mut self, sql: &str) -> anyhow::Result<Vec<Row>> {
        Ok(self.0.query(sql, STATEMENT_LIMIT).await?)
    }

    /// Returns which of these atomic commits happened. The others can never commit afterwards: this inserts a decision
    /// row for each of them, after waiting for any uncommitted decision row.
    pub(super) async fn committed(
        &mut self,
        ids: &[CommitId],
    ) -> anyhow::Result<BTreeSet<CommitId>> {
        let list = |form: fn(&CommitId) -> String| Vec::from_iter(ids.iter().map(form)).join(", ");
        let (rows, names) = (
            list(|id| format!("('{id}', '')")),
            list(|id| format!("'{id}'")),
        );
        self.run("START TRANSACTION").await?;
        self.run(&format!(
            "INSERT INTO {SCHEMA}.{DECISIONS} (id, participants) VALUES {rows} ON DUPLICATE KEY UPDATE asked = asked + 1"
        ))
        .await?;
        let query = format!(
            "SELECT id FROM {SCHEMA}.{DECISIONS} WHERE id IN ({names}) AND participants <> ''"
        );
        let found = self.run(&query).await?;
        self.run("COMMIT").await?;
        Ok(found
            .iter()
            .flatten()
            .flatten()
            .filter_map(|it| CommitId::parse(it))
            .collect())
    }

    async fn prove_primary(&mut self) -> anyhow::Result<()> {
        self.committed(&[CommitId::new(0, rand::random())])
            .await
            .map(drop)
    }

    /// Returns the transactions that have a prepared branch on this peer.
    pub(super) async fn prepared(&mut self) -> anyhow::Result<BTreeSet<CommitId>> {
        // Check before the query too that the peer is primary: a replica promoted just after it would give a stale
        // list.
        self.prove_primary().await?;
        let rows = self.run("XA RECOVER").await?;
        // The semi-sync acknowledgement of this check's write also covers every XA COMMIT before it.
        self.prove_primary().await?;
        Ok(rows
            .iter()
            .filter_map(|it| Some(Xid::of_row(it)?.id))
            .collect())
    }
}
