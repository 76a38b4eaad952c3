//! Keeps a replica applying views and stored programs whose definers have changed since the primary ran that DDL. Accounts
//! are not in the binary log, so a replica has them as they are now. But a view over another view needs that one's
//! definer with its rights, even on a replica.

use std::collections::BTreeMap;

use vt_proto::{gtid::GtidSet, topology::REPLICATION_USERS};
use vt_sql::splice::quoted_name;

use super::{
    accounts::{AccountsError, be_alone},
    control, fence, quoted,
};
use crate::mysqld::admin_conn::{AdminConn, AdminError, QUERY_TIMEOUT};

/// Marks an account that stands in for a user who was created and dropped while this server's agent was away.
const STAND_IN: &str = "stand-in";
/// The rights of that user are not known any more. It had `ddl` where its objects are, so they may work there.
const OF_STAND_INS: &str = "SELECT, INSERT, UPDATE, DELETE, EXECUTE, TRIGGER, EVENT, SHOW VIEW";
/// What a definer needs so that a view can be created over its objects, each with its column in `mysql.db`.
const LENT: [(&str, &str); 3] = [
    ("SELECT", "select_priv"),
    ("EXECUTE", "execute_priv"),
    ("SHOW VIEW", "show_view_priv"),
];
/// The applier's errors if a definer lacks a right.
const LACKS_RIGHTS: &str = "1142, 1143, 1356, 1370";
/// How long the agent waits for the applier, also while that uses lent rights. The supervisor's other actions wait meanwhile.
/// It is well below the timeout of a query, which would end the connection before the rights are taken back.
const APPLY_SECONDS: f32 = QUERY_TIMEOUT.as_secs_f32() / 2.0;

/// Selects each definer with the schemas of its objects.
const HOMES: &str = "SELECT CAST(definer AS BINARY), CAST(table_schema AS BINARY) FROM information_schema.views \
    UNION SELECT CAST(definer AS BINARY), CAST(routine_schema AS BINARY) FROM information_schema.routines \
    UNION SELECT CAST(definer AS BINARY), CAST(trigger_schema AS BINARY) FROM information_schema.triggers \
    UNION SELECT CAST(definer AS BINARY), CAST(event_schema AS BINARY) FROM information_schema.events";
/// The same with the schemas that its views read.
const SOURCES: &str = "SELECT CAST(v.definer AS BINARY), CAST(u.table_schema AS BINARY) FROM information_schema.views AS v \
    JOIN information_schema.view_table_usage AS u ON (u.view_schema, u.view_name) = (v.table_schema, v.table_name)";

/// Those of the selected pairs of a definer and a schema that name a router's user and a keyspace's schema, and meet
/// `condition`. In it, `account` and `granted` are their rows in `mysql.user` and `mysql.db`, or NULL.
async fn places(
    conn: &mut AdminConn,
    pairs: &str,
    condition: &str,
) -> Result<Vec<(String, String)>, AdminError> {
    let query = format!(
        "SELECT LEFT(definer, LENGTH(definer) - 2), place FROM ({pairs}) AS pairs (definer, place) \
         LEFT JOIN mysql.user AS account ON CAST(CONCAT(account.user, '@', account.host) AS BINARY) = definer \
         LEFT JOIN mysql.db AS granted ON (granted.user, granted.host) = (account.user, account.host) AND CAST(granted.db AS BINARY) = place \
         WHERE RIGHT(definer, 2) = '@%' AND place NOT IN ('mysql', 'sys', 'vitrail', 'information_schema', 'performance_schema') AND ({condition})"
    );
    conn.rows(&query).await
}

/// The statements that give a replica a locked account for each definer that has none, each after its user's name. They
/// contain passwords.
pub(super) async fn stand_ins(conn: &mut AdminConn) -> Result<Vec<(String, String)>, AdminError> {
    let of_tablet = format!(
        "SELECT 1 FROM performance_schema.replication_connection_configuration WHERE LOCATE('{REPLICATION_USERS}', user) = 1"
    );
    if conn.rows::<u8>(&of_tablet).await?.is_empty() {
        return Ok(Vec::new());
    }
    let is_due = format!(
        "account.user IS NULL OR account.user_attributes->>'$.metadata.vitrail' = '{STAND_IN}' AND granted.db IS NULL"
    );
    let mut by_user = BTreeMap::<String, Vec<String>>::new();
    for (user, schema) in places(conn, HOMES, &is_due).await? {
        by_user.entry(user).or_default().push(schema);
    }
    let mut statements = Vec::new();
    for (user, schemas) in by_user {
        let (account, password) = (account(&user), rand::random::<u128>());
        let create = format!(
            "CREATE USER IF NOT EXISTS {account} IDENTIFIED BY 'Aa-{password:x}' PASSWORD EXPIRE NEVER ACCOUNT LOCK \
             ATTRIBUTE '{{\"vitrail\": \"{STAND_IN}\"}}'"
        );
        let grant =
            |it: &String| format!("GRANT {OF_STAND_INS} ON {}.* TO {account}", quoted_name(it));
        let own = [create].into_iter().chain(schemas.iter().map(grant));
        statements.extend(own.map(|it| (user.clone(), it)));
    }
    Ok(statements)
}

/// Whether this server may yet apply DDL that its source has run. A busy replica is hardly ever level, so it gets a moment
/// to apply what it has received by now.
pub(super) async fn is_behind(conn: &mut AdminConn) -> Result<bool, AdminError> {
    let query = "SELECT service_state = 'ON', received_transaction_set FROM performance_schema.replication_connection_status";
    for (is_connected, received) in conn.rows::<(bool, String)>(query).await? {
        let Some(received) = received.parse::<GtidSet>().ok().filter(|_| is_connected) else {
            return Ok(true);
        };
        let wait = format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{received}', {APPLY_SECONDS})");
        if conn.rows::<u8>(&wait).await? != [0] {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the applier has stopped because a definer has lost rights.
pub async fn lack_rights(conn: &mut AdminConn) -> Result<bool, AdminError> {
    let query = format!(
        "SELECT 1 FROM performance_schema.replication_applier_status_by_worker WHERE last_error_number IN ({LACKS_RIGHTS})"
    );
    Ok(!conn.rows::<u8>(&query).await?.is_empty())
}

/// Starts the applier while definers can read what their views name. `conn` is a dedicated session. If the agent ends
/// meanwhile, its successor takes the rights back from every user that exists.
pub async fn start_with_loan(
    mut conn: AdminConn,
    spare: &mut AdminConn,
) -> Result<(), AccountsError> {
    be_alone(&mut conn).await?;
    let (pairs, mut loans) = (format!("{HOMES} UNION {SOURCES}"), Vec::new());
    for (privilege, column) in LENT {
        let lacks = format!("account.{column} = 'N' AND NOT granted.{column} <=> 'Y'");
        for (user, schema) in places(&mut conn, &pairs, &lacks).await? {
            loans.push((
                format!("{privilege} ON {}.*", quoted_name(&schema)),
                account(&user),
            ));
        }
    }
    conn.execute("SET SESSION sql_log_bin = 0").await?;
    // `read_only` stays on, so only this session can write.
    fence::open_for_agent(&mut conn).await?;
    let applied = async {
        for (what, account) in &loans {
            conn.execute(&format!("GRANT {what} TO {account}")).await?;
        }
        control::start_sql_thread(&mut conn).await?;
        let wait = format!(
            "DO (SELECT WAIT_FOR_EXECUTED_GTID_SET(received_transaction_set, {APPLY_SECONDS}) FROM performance_schema.replication_connection_status)"
        );
        conn.execute(&wait).await
    };
    let mut outcome = applied.await;
    for (what, account) in &loans {
        outcome = outcome.and(conn.execute(&format!("REVOKE {what} FROM {account}")).await);
    }
    fence::close(&mut conn, spare).await?;
    Ok(outcome?)
}

fn account(user: &str) -> String {
    format!("'{}'@'%'", quoted(user))
}
