//! Drops the schemas of a deleted keyspace, for `vtctl keyspace delete --purge`.

use std::{path::PathBuf, time::Duration};

use tokio::{sync::watch, time::Instant};
use vt_proto::{
    desired::Goal,
    ids::KeyspaceName,
    keyrange::is_schema_of,
    wire::{DropSchemas, DroppedSchemas},
};

use super::queue::Queue;
use crate::{
    config::Credentials,
    mysqld::{
        APP_USER,
        admin_conn::{AdminConn, AdminError, CONNECT_TIMEOUT},
    },
    uplink::desired::Arrival,
};

/// No further DROP is started after this time, and each may take `DROP_LIMIT`. The coordinator waits 8 s in all.
const TURN: Duration = Duration::from_secs(2);
const DROP_LIMIT: Duration = Duration::from_secs(4);
/// MySQL's ER_LOCK_WAIT_TIMEOUT.
const LOCK_WAIT_TIMEOUT: u16 = 1205;
/// MySQL's ER_SCHEMA_READ_ONLY.
const SCHEMA_READ_ONLY: u16 = 3989;

pub struct SchemaDropper {
    socket: PathBuf,
    credentials: Credentials,
    orders: watch::Receiver<Option<Arrival>>,
    queue: Queue,
}

impl SchemaDropper {
    pub fn new(
        socket: PathBuf,
        credentials: Credentials,
        orders: watch::Receiver<Option<Arrival>>,
    ) -> Self {
        Self {
            socket,
            credentials,
            orders,
            queue: Queue::for_operator(),
        }
    }

    pub async fn drop_all(&self, request: &DropSchemas) -> Result<DroppedSchemas, String> {
        let dropping = Box::pin(self.drop_schemas(&request.keyspace));
        self.queue.run(dropping).await
    }

    /// Why the schemas cannot be dropped now, e.g. the keyspace was recreated, or this agent has not seen its deletion.
    fn obstacle(&self, keyspace: &str) -> Option<&'static str> {
        match self.orders.borrow().as_ref().map(|it| &it.desired.goal) {
            Some(Goal::Primary { schemas, .. }) => schemas
                .iter()
                .any(|it| is_schema_of(&keyspace.to_lowercase(), &it.to_lowercase()))
                .then_some("the primary still serves the keyspace"),
            _ => Some("the replica set is changing its primary"),
        }
    }

    async fn drop_schemas(&self, keyspace: &str) -> anyhow::Result<DroppedSchemas> {
        // A valid keyspace name needs no escaping.
        keyspace.parse::<KeyspaceName>()?;
        // Use the routers' account, which cannot write to a system schema or to a primary that is being demoted.
        let login = (APP_USER, self.credentials.app.expose());
        let mut conn = AdminConn::connect_as(&self.socket, login, CONNECT_TIMEOUT).await?;
        conn.execute("SET SESSION lock_wait_timeout = 1").await?;
        let mut left: Vec<String> = conn.rows("SHOW DATABASES").await?;
        // With lower_case_table_names, the server answers in lower case.
        let query =
            format!("SELECT IF(@@lower_case_table_names = 0, '{keyspace}', LOWER('{keyspace}'))");
        let listed_as = conn.rows::<String>(&query).await?.concat();
        left.retain(|it| is_schema_of(&listed_as, it));
        let (mut dropped, mut waits_for, until) = (Vec::new(), "", Instant::now() + TURN);
        while let Some(schema) = left.first().filter(|_| Instant::now() < until) {
            if let Some(obstacle) = self.obstacle(keyspace) {
                waits_for = obstacle;
                break;
            }
            let statement = format!("DROP DATABASE IF EXISTS `{schema}`");
            waits_for = match conn.execute_within(&statement, DROP_LIMIT).await {
                Ok(()) => {
                    tracing::info!(schema, "dropped the schema of a deleted keyspace");
                    dropped.push(left.remove(0));
                    continue;
                }
                // Its applications have returned to their old server.
                Err(error) if error.code() == Some(SCHEMA_READ_ONLY) => {
                    let opening = format!("ALTER SCHEMA `{schema}` READ ONLY = 0");
                    conn.execute_within(&opening, DROP_LIMIT).await?;
                    continue;
                }
                Err(AdminError::Late { .. }) => "DROP DATABASE is still running",
                Err(error) if error.code() == Some(LOCK_WAIT_TIMEOUT) => {
                    "another connection has a lock in it; see `vtctl top` and `vtctl xa list`"
                }
                Err(error) => return Err(error.into()),
            };
            break;
        }
        Ok(DroppedSchemas {
            dropped,
            left,
            waits_for: waits_for.to_owned(),
        })
    }
}
