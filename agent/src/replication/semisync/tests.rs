//! Tests of the semi-sync settings on a real server.

use super::*;
use crate::mysqld::testing::{TestTablet, value};

/// The server is read-only, as during a promotion, and the rotation must not be logged as a transaction.
#[tokio::test]
async fn only_a_large_binary_log_is_rotated() {
    let tablet = TestTablet::up("zone1-100").await;
    let mut admin = tablet.admin().await;
    let executed = "SELECT @@GLOBAL.gtid_executed";
    let log = async |admin: &mut AdminConn| {
        let rows: Vec<(String, u64, String, String, String)> =
            admin.rows("SHOW BINARY LOG STATUS").await.unwrap();
        rows[0].0.clone()
    };
    let short = log(&mut admin).await;
    rotate_binary_log(&mut admin).await.unwrap();
    assert_eq!(log(&mut admin).await, short);
    admin
        .carry_out(&[
            "SET GLOBAL super_read_only = 0",
            "CREATE SCHEMA long_log",
            "CREATE TABLE long_log.t (bytes LONGBLOB)",
        ])
        .await;
    let row = format!(
        "INSERT INTO long_log.t SELECT REPEAT('x', {})",
        ROTATE_BYTES_MIN / 4
    );
    for _ in 0..4 {
        admin.carry_out(&[&row]).await;
    }
    admin.carry_out(&["SET GLOBAL super_read_only = 1"]).await;
    let before = value(&mut admin, executed).await;
    rotate_binary_log(&mut admin).await.unwrap();
    assert_ne!(log(&mut admin).await, short);
    assert_eq!(value(&mut admin, executed).await, before);
}
