//! A transaction that one client prepares and another commits, while its server may be taken out of service.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use tokio::{task::JoinHandle, time::timeout};

use super::KEYSPACE;
use crate::cluster::{data, login::Login};

/// Without an answer by then, the client knows nothing.
const COMMIT_LIMIT: Duration = Duration::from_secs(20);

const ER_XAER_NOTA: u16 = 1397;
pub const TAIL_ROW: &str = "tail-cut-xa-prepare";

/// Takes back the transaction of [`TAIL_ROW`], as its manager would. Among other faults its primary may stay, and then it rightly outlives
/// its client and keeps its table locked.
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
    /// One that no server has heard of yet.
    pub fn random() -> Self {
        Self {
            id: rand::random(),
            committing: None,
        }
    }

    /// Prepares it by a client that leaves. After an error it may be prepared all the same.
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

    /// Commits it at that server as a router with old routing does, and does not wait for it.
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

    /// Who lacks what the client was promised. One that nobody has committed is taken back at the primary.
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
            // It is there no more if the commit took place although nobody heard of it.
            drop(session.query_drop(format!("XA ROLLBACK 'row{id}'")).await);
            return Ok(Vec::new());
        }
        // A replica that was stopped may have the commit in its relay log only.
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
