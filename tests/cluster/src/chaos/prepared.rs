//! An XA transaction that one client prepares and another commits, while its server may be taken out of service.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use tokio::{task::JoinHandle, time::timeout};

use super::KEYSPACE;
use crate::cluster::{data, login::Login};

/// Without a response within this time, the outcome is unknown to the client.
const COMMIT_LIMIT: Duration = Duration::from_secs(20);

const ER_XAER_NOTA: u16 = 1397;
pub const TAIL_ROW: &str = "tail-cut-xa-prepare";

/// Rolls back the XA transaction of the scenario [`TAIL_ROW`], as a transaction manager would. With overlapping faults
/// the primary may survive, and the prepared transaction then outlives its client and keeps its table locked.
pub async fn end_tail(primary: &Login) -> anyhow::Result<()> {
    let mut session = primary.connect(None).await?;
    match timeout(COMMIT_LIMIT, session.query_drop("XA ROLLBACK 'tail'")).await? {
        Err(mysql_async::Error::Server(error)) if error.code == ER_XAER_NOTA => Ok(()),
        outcome => Ok(outcome?),
    }
}

pub struct Prepared {
    id: u32,
    committing: Option<JoinHandle<bool>>,
}

impl Prepared {
    /// A transaction with a new random id, not yet sent to any server.
    pub fn random() -> Self {
        Self {
            id: rand::random(),
            committing: None,
        }
    }

    /// Prepares the transaction from a client that then disconnects. It may be prepared even if this fails.
    pub async fn begin(&self, login: &Login) -> anyhow::Result<()> {
        let id = self.id;
        let preparing = async {
            let mut session = login.connect(Some(KEYSPACE)).await?;
            for statement in [
                "CREATE TABLE IF NOT EXISTS prepared (id BIGINT PRIMARY KEY)".to_owned(),
                format!("XA START 'row{id}'"),
                format!("INSERT INTO prepared VALUES ({id})"),
                format!("XA END 'row{id}'"),
                format!("XA PREPARE 'row{id}'"),
            ] {
                session.query_drop(statement).await?;
            }
            anyhow::Ok(session.disconnect().await?)
        };
        timeout(COMMIT_LIMIT, preparing).await?
    }

    /// Commits the transaction at this server in the background, as a router with stale routing would.
    pub fn commit(&mut self, login: Login) {
        let statement = format!("XA COMMIT 'row{}'", self.id);
        self.committing = Some(tokio::spawn(async move {
            let committing = async {
                let mut session = login.connect(None).await.ok()?;
                let is_closed = session.query_first("SELECT @@global.read_only").await;
                is_closed.ok()?.filter(|is_closed: &bool| !is_closed)?;
                session.query_drop(statement).await.ok()
            };
            let answer = timeout(COMMIT_LIMIT, committing).await;
            answer.is_ok_and(|it| it.is_some())
        }));
    }

    /// Reports tablets that lack an acknowledged commit. An unacknowledged transaction is rolled back at the primary.
    pub async fn end(
        self,
        tablets: &[(String, Login)],
        primary: &Login,
    ) -> anyhow::Result<Vec<String>> {
        let id = self.id;
        let is_promised = match self.committing {
            Some(committing) => committing.await?,
            None => false,
        };
        if !is_promised {
            let mut session = primary.connect(None).await?;
            // Ignore errors: the rollback fails if the commit took effect without being acknowledged.
            drop(session.query_drop(format!("XA ROLLBACK 'row{id}'")).await);
            return Ok(Vec::new());
        }
        // Wait for the replicas first: one that was stopped may have the commit only in its relay log.
        data::wait_until_equal(tablets, KEYSPACE).await?;
        let mut wrong = Vec::new();
        for (alias, login) in tablets {
            let mut session = login.connect(Some(KEYSPACE)).await?;
            let found: Option<u64> = session
                .query_first(format!("SELECT id FROM prepared WHERE id = {id}"))
                .await?;
            if found.is_none() {
                wrong.push(format!("{alias} lacks what XA COMMIT acknowledged"));
            }
        }
        Ok(wrong)
    }
}
