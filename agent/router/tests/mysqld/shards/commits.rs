//! A COMMIT over two replica sets, one of which has lost its part of the transaction.

use std::sync::Arc;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::{Testbed, number, run};
use crate::server::code;

const TRANSFER: [&str; 3] = [
    "BEGIN",
    "UPDATE product SET amount = amount - 1 WHERE id = 1",
    "UPDATE product SET amount = amount + 1 WHERE id = 4",
];
const FIRST: &str = "SELECT amount FROM product WHERE id = 1";
const TRANSACTION_LOST: u16 = vt_router::error::TRANSACTION_LOST;

async fn transfer(bed: &Testbed) -> Conn {
    let mut session = Conn::new(bed.router.options("spread")).await.unwrap();
    for sql in TRANSFER {
        run(&mut session, sql).await;
    }
    session
}

pub async fn keep_no_half_that_can_be_avoided(bed: &mut Testbed) {
    let before = number(&mut bed.spread, FIRST).await;
    let mut second = bed.servers[1].admin().await;
    for fault in ["killed", "closed", "replaced"] {
        for commit in ["COMMIT", "BEGIN"] {
            let mut session = transfer(bed).await;
            match fault {
                "killed" => bed.servers[1].kill_sessions_of_the_router().await,
                "closed" => drop(run(&mut second, "SET GLOBAL read_only = 1").await),
                _ => {
                    let mut snapshot = (*bed.router.topology.load()).clone();
                    snapshot.version.revision.0 += 1;
                    Arc::make_mut(&mut snapshot.replica_sets[1]).epoch.0 += 1;
                    assert!(bed.router.topology.publish(snapshot));
                }
            }
            assert_eq!(
                code(session.query_drop(commit).await),
                TRANSACTION_LOST,
                "{fault}, {commit}"
            );
            run(&mut second, "SET GLOBAL read_only = 0").await;
            run(&mut session, "ROLLBACK").await;
            assert_eq!(
                number(&mut session, FIRST).await,
                before,
                "{fault}, {commit}"
            );
        }
    }
}

pub async fn say_what_became_of_the_others(bed: &mut Testbed) {
    let mut session = transfer(bed).await;
    let mut first = bed.servers[0].admin().await;
    run(&mut first, "FLUSH TABLES WITH READ LOCK").await;
    let (ended, ()) = tokio::join!(session.query_drop("COMMIT"), async {
        bed.servers[0].wait_for_running("COMMIT", 1).await;
        bed.servers[0].kill_sessions_of_the_router().await;
    });
    run(&mut first, "UNLOCK TABLES").await;
    let said = ended.unwrap_err().to_string();
    assert!(
        said.contains("outcome unknown") && said.contains("rolled back on rs1"),
        "{said}"
    );
}
