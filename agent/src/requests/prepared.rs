//! Handles operators' requests to list, commit or roll back the transactions that XA PREPARE has left on this server.

use std::path::PathBuf;

use vt_proto::wire::{EndPrepared, PreparedTransaction};

use super::queue::Queue;
use crate::{
    config::Credentials,
    mysqld::{
        admin_conn::{AdminConn, AdminError},
        prepared::{self, EndError},
    },
};

pub struct PreparedTransactions {
    socket: PathBuf,
    credentials: Credentials,
    queue: Queue,
}

impl PreparedTransactions {
    pub fn new(socket: PathBuf, credentials: Credentials) -> Self {
        Self {
            socket,
            credentials,
            queue: Queue::for_operator(),
        }
    }

    pub async fn list(&self) -> Result<Vec<PreparedTransaction>, String> {
        let listing = Box::pin(async {
            let password = self.credentials.admin.expose();
            prepared::recover(&mut AdminConn::connect(&self.socket, password).await?).await
        });
        self.queue.run(listing).await
    }

    pub async fn end(&self, request: &EndPrepared) -> Result<(), String> {
        self.queue.run(Box::pin(self.finish(request))).await
    }

    async fn finish(&self, request: &EndPrepared) -> Result<(), String> {
        let named = request.transaction.as_ref();
        let named = named.ok_or("the request names no transaction")?;
        let hex = |bytes: &[u8]| format!("X'{}'", vt_sql::value::hex(bytes));
        let xid = format!(
            "{},{},{}",
            hex(&named.global),
            hex(&named.branch),
            named.format
        );
        match prepared::end(&self.socket, &self.credentials, &xid, request.commit).await {
            Ok(()) => Ok(()),
            Err(EndError::Unknown) => Err(format!(
                "there is no prepared transaction {named}, or its session is still open"
            )),
            Err(EndError::Admin(AdminError::Late { limit_ms, .. })) => Err(format!(
                "the commit or rollback of {named} has waited more than {limit_ms} ms for a semi-sync acknowledgement: check with `vtctl xa list`"
            )),
            Err(error) => Err(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use vt_kit::eventually;

    use super::*;
    use crate::mysqld::testing::{OPEN_WITH_TABLE, TestTablet};

    #[tokio::test]
    async fn transactions_prepared_by_a_disconnected_client_can_be_listed_and_ended() {
        let tablet = TestTablet::up("zone1-100").await;
        let mut admin = tablet.admin().await;
        admin.carry_out(&OPEN_WITH_TABLE).await;
        for (id, row) in [("X'00ff','b',7", 1), ("'second'", 2)] {
            let mut client = tablet.admin().await;
            let statements = [
                format!("XA START {id}"),
                format!("INSERT INTO d.t VALUES ({row})"),
                format!("XA END {id}"),
                format!("XA PREPARE {id}"),
            ];
            for statement in &statements {
                client.carry_out(&[statement]).await;
            }
        }
        let credentials = Credentials::new(PathBuf::new(), tablet.password_file());
        let handler = PreparedTransactions::new(tablet.layout().socket(), credentials);
        let names = async || {
            let prepared = handler.list().await.unwrap();
            let mut names: Vec<String> = prepared.iter().map(ToString::to_string).collect();
            names.sort();
            (names, prepared)
        };
        let (all, transactions) = names().await;
        assert_eq!(all, ["0x00ff,b,7", "second"]);
        for transaction in transactions {
            let commit = transaction.format == 7;
            let end = EndPrepared {
                transaction: Some(transaction),
                commit,
            };
            // A session that has just closed releases its prepared transaction a moment later.
            let ended = eventually("its end", async || handler.end(&end).await.ok());
            ended.await.unwrap();
            let error = handler.end(&end).await.unwrap_err();
            assert!(error.contains("no prepared transaction"), "{error}");
        }
        assert_eq!(names().await.0, Vec::<String>::new());
        let rows = "SELECT GROUP_CONCAT(i) FROM d.t";
        assert_eq!(crate::mysqld::testing::value(&mut admin, rows).await, "1");
        admin.carry_out(&["SET GLOBAL read_only = ON"]).await;
        let end = EndPrepared {
            transaction: Some(PreparedTransaction::default()),
            commit: true,
        };
        let error = handler.end(&end).await.unwrap_err();
        assert!(error.contains("not open for writes"), "{error}");
    }
}
