//! Handles operators' requests to list, commit or roll back the transactions that XA PREPARE has left on this server.
//! They hold locks and belong to no session.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::sync::mpsc;
use vt_proto::wire::{LostAnswer, PreparedTransaction, lost_request::What};

use super::{
    APP_USER,
    admin_conn::{AdminConn, AdminError},
    lost::shelf::Question,
};
use crate::config::Credentials;

/// Questions that wait: an operator asks one after the other.
const QUESTIONS_MAX: usize = 2;
/// A commit waits for its acknowledgement; the coordinator waits a little longer for the answer.
const END_LIMIT: Duration = Duration::from_secs(6);
const LOGIN_LIMIT: Duration = Duration::from_secs(1);

/// Answers what concerns these transactions, and hands everything else on.
pub fn serve(
    others: mpsc::Sender<Question>,
    socket: PathBuf,
    credentials: Credentials,
) -> mpsc::Sender<Question> {
    let (sender, mut questions) = mpsc::channel::<Question>(QUESTIONS_MAX);
    tokio::spawn(async move {
        while let Some((request, waiter)) = questions.recv().await {
            let answered = match &request.what {
                Some(What::ListPrepared(_)) => list(&socket, &credentials).await,
                Some(What::EndPrepared(end)) => match &end.transaction {
                    Some(named) => finish(&socket, &credentials, named, end.commit).await,
                    None => Err("the request names no transaction".to_owned()),
                },
                _ => {
                    // A full queue drops the waiter, which is an answer too.
                    let _ = others.try_send((request, waiter));
                    continue;
                }
            };
            let answer = answered.unwrap_or_else(|why| LostAnswer {
                error: Some(why),
                ..LostAnswer::default()
            });
            // Who asked may have gone.
            let _ = waiter.send(LostAnswer {
                id: request.id,
                ..answer
            });
        }
    });
    sender
}

/// What XA RECOVER lists.
pub async fn recover(conn: &mut AdminConn) -> Result<Vec<PreparedTransaction>, AdminError> {
    let rows: Vec<(i64, usize, usize, String)> = conn.rows("XA RECOVER CONVERT XID").await?;
    let read = |(format, global, _, data): (i64, usize, usize, String)| {
        let mut data = vt_proto::prepared::bytes(&data);
        let branch = data.split_off(global.min(data.len()));
        PreparedTransaction {
            format: u64::try_from(format).unwrap_or_default(),
            global: data,
            branch,
        }
    };
    Ok(rows.into_iter().map(read).collect())
}

async fn list(socket: &Path, credentials: &Credentials) -> Result<LostAnswer, String> {
    let conn = AdminConn::connect(socket, credentials.admin.expose()).await;
    let mut conn = conn.map_err(|error| error.to_string())?;
    Ok(LostAnswer {
        prepared: recover(&mut conn)
            .await
            .map_err(|error| error.to_string())?,
        ..LostAnswer::default()
    })
}

/// Why a prepared transaction was not ended.
#[derive(Debug, thiserror::Error)]
pub enum EndError {
    #[error("it is not open for writes: retry once the replica set has a primary")]
    Closed,
    #[error("there is no such prepared transaction")]
    Unknown,
    #[error(transparent)]
    Admin(#[from] AdminError),
}

/// With the routers' account: a closed server takes such a commit all the same, and a demotion keeps applications away where something is
/// prepared, so that nothing is committed behind it. `xid` is SQL.
pub async fn end(
    socket: &Path,
    credentials: &Credentials,
    xid: &str,
    commit: bool,
) -> Result<(), EndError> {
    let login = (APP_USER, credentials.app.expose());
    let mut conn = AdminConn::connect_as(socket, login, LOGIN_LIMIT).await?;
    if conn.rows::<bool>("SELECT @@global.read_only").await? != [false] {
        return Err(EndError::Closed);
    }
    let statement = format!("XA {} {xid}", if commit { "COMMIT" } else { "ROLLBACK" });
    match conn.execute_within(&statement, END_LIMIT).await {
        Err(AdminError::Refused { code: 1397, .. }) => Err(EndError::Unknown),
        done => Ok(done?),
    }
}

async fn finish(
    socket: &Path,
    credentials: &Credentials,
    named: &PreparedTransaction,
    commit: bool,
) -> Result<LostAnswer, String> {
    let hex = |bytes: &[u8]| {
        let text = bytes.iter().map(|byte| format!("{byte:02x}"));
        format!("X'{}'", text.collect::<String>())
    };
    let xid = format!(
        "{},{},{}",
        hex(&named.global),
        hex(&named.branch),
        named.format
    );
    match end(socket, credentials, &xid, commit).await {
        Ok(()) => Ok(LostAnswer::default()),
        Err(EndError::Unknown) => Err(format!(
            "there is no prepared transaction {named}, or its session is still open"
        )),
        Err(EndError::Admin(AdminError::Late { limit_ms, .. })) => Err(format!(
            "the commit or rollback of {named} has waited more than {limit_ms} ms for a semi-sync acknowledgement: check with `vtctl xa list`"
        )),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use vt_kit::eventually;
    use vt_proto::wire::{EndPrepared, ListPrepared, LostRequest};

    use super::*;
    use crate::mysqld::testing::{OPEN_WITH_TABLE, TestTablet};

    async fn ask(questions: &mpsc::Sender<Question>, what: What) -> LostAnswer {
        let request = LostRequest {
            id: 4,
            directory: String::new(),
            what: Some(what),
        };
        let (waiter, answer) = oneshot::channel();
        questions.send((request, waiter)).await.unwrap();
        let answer = answer.await.unwrap();
        assert_eq!(answer.id, 4);
        answer
    }

    #[tokio::test]
    async fn what_a_lost_client_prepared_is_seen_and_ended() {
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
        let (others, _kept) = mpsc::channel(1);
        let questions = serve(others, tablet.layout().socket(), credentials);
        let names = async || {
            let answer = ask(&questions, What::ListPrepared(ListPrepared {})).await;
            assert_eq!(answer.error, None);
            let mut names: Vec<String> = answer.prepared.iter().map(ToString::to_string).collect();
            names.sort();
            (names, answer.prepared)
        };
        let (all, transactions) = names().await;
        assert_eq!(all, ["0x00ff,b,7", "second"]);
        for transaction in transactions {
            let commit = transaction.format == 7;
            let end = What::EndPrepared(EndPrepared {
                transaction: Some(transaction),
                commit,
            });
            let again = end.clone();
            // A session that has just ended lets go of it a moment later.
            eventually("its end", async || {
                ask(&questions, end.clone())
                    .await
                    .error
                    .is_none()
                    .then_some(())
            })
            .await
            .unwrap();
            let error = ask(&questions, again).await.error.unwrap();
            assert!(error.contains("no prepared transaction"), "{error}");
        }
        assert_eq!(names().await.0, Vec::<String>::new());
        let rows = "SELECT GROUP_CONCAT(i) FROM d.t";
        assert_eq!(crate::mysqld::testing::value(&mut admin, rows).await, "1");
        admin.carry_out(&["SET GLOBAL read_only = ON"]).await;
        let end = What::EndPrepared(EndPrepared {
            transaction: Some(PreparedTransaction::default()),
            commit: true,
        });
        let error = ask(&questions, end).await.error.unwrap();
        assert!(error.contains("not open for writes"), "{error}");
    }
}
