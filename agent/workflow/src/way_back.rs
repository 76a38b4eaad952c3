//! Makes databases read-only for their return to an old server, and lists what that needs besides their rows.

use vt_backup::Server;
use vt_proto::follow::column_sums_query;
use vt_proto::wire::{CloseDatabases, ClosedDatabases, Definer, TableColumns};

use crate::error::{LOCK_WAIT_TIMEOUT, Result};
use crate::frame::session::Session;
use crate::plan::table::{Name, joined, list, quoted};

/// The id in the comment that hides these statements from readers of the binary log. No workflow has it.
const NO_WORKFLOW: u64 = 0;
/// The privileges that can be granted on one database.
const DATABASE_PRIVILEGES: &str = "SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, REFERENCES, INDEX, ALTER, CREATE TEMPORARY TABLES, \
    LOCK TABLES, EXECUTE, CREATE VIEW, SHOW VIEW, CREATE ROUTINE, ALTER ROUTINE, EVENT, TRIGGER";

pub async fn close_databases(server: &Server, request: &CloseDatabases) -> Result<ClosedDatabases> {
    let (mut session, mut answer) = (Session::open(server).await?, ClosedDatabases::default());
    for database in &request.databases {
        let closed = session
            .read_only_among(std::slice::from_ref(database))
            .await?;
        if closed.is_empty() != request.is_closed {
            continue;
        }
        match session
            .set_read_only(NO_WORKFLOW, database, request.is_closed)
            .await
        {
            Err(error) if error.code() == Some(LOCK_WAIT_TIMEOUT) => {
                answer.waits_for = format!(
                    "a transaction in {database} is still open; see `vtctl top` and `vtctl xa list`"
                );
                return Ok(answer);
            }
            other => other?,
        }
    }
    answer.executed = session.executed().await?.to_string();
    let sums = session
        .texts(&column_sums_query(&request.databases))
        .await?;
    answer.tables = Vec::from_iter(
        sums.into_iter()
            .map(|[table, sum]| TableColumns { table, sum }),
    );
    answer.definers = definers(&mut session, &request.databases).await?;
    let sql = format!(
        "SELECT event_schema, event_name, definer FROM information_schema.events WHERE status = 'ENABLED' AND event_schema IN ({})",
        list(&request.databases)
    );
    for [schema, name, definer] in session.texts(&sql).await? {
        // Without the definer, whoever runs the statement would become it.
        let (definer, event) = (account(&definer), Name::new(&schema, &name));
        let statement = format!("ALTER DEFINER = {definer} EVENT {event} ENABLE");
        answer.event_statements.push(statement);
    }
    Ok(answer)
}

/// A definer in the form user@host, as SQL.
fn account(definer: &str) -> String {
    let (user, host) = definer.rsplit_once('@').unwrap_or((definer, "%"));
    format!("{}@{}", quoted(user), quoted(host))
}

/// The part of a line of SHOW GRANTS that is about these databases, or tables in them.
fn grants_within(grant: &str, databases: &[String]) -> Vec<String> {
    if let Some((privileges, rest)) = grant.split_once(" ON *.* TO ") {
        let all = privileges.trim_start_matches("GRANT ").split(", ");
        let kept = joined(
            all.filter(|it| DATABASE_PRIVILEGES.split(", ").any(|known| known == *it)),
            ", ",
        );
        let account = rest.trim_end_matches(" WITH GRANT OPTION");
        let narrowed = |name: &String| format!("GRANT {kept} ON {}.* TO {account}", quoted(name));
        return databases
            .iter()
            .filter(|_| !kept.is_empty())
            .map(narrowed)
            .collect();
    }
    let plain = grant.replace('\\', "").to_lowercase();
    let mut names = databases.iter().map(|it| quoted(&it.to_lowercase()));
    let is_within = names.any(|it| plain.contains(&format!(" on {it}.")));
    Vec::from_iter(is_within.then(|| grant.to_owned()))
}

async fn definers(session: &mut Session, databases: &[String]) -> Result<Vec<Definer>> {
    let kinds = ["routine", "trigger", "event"].map(|it| (it, it));
    let queries = kinds
        .iter()
        .chain(&[("view", "table")])
        .map(|(kind, column)| {
            format!(
                "SELECT definer FROM information_schema.{kind}s WHERE {column}_schema IN ({})",
                list(databases)
            )
        });
    let sql = format!(
        "SELECT CONCAT(user, '@', host) FROM mysql.user WHERE CONCAT(user, '@', host) IN ({})",
        Vec::from_iter(queries).join(" UNION ")
    );
    let mut all = Vec::new();
    for definer in session.column(&sql).await? {
        let name = account(&definer);
        let grants = session.column(&format!("SHOW GRANTS FOR {name}")).await?;
        // A server that validates passwords refuses an account without one, even if it is locked.
        let mut statements = vec![format!(
            "CREATE USER IF NOT EXISTS {name} IDENTIFIED BY RANDOM PASSWORD ACCOUNT LOCK"
        )];
        statements.extend(grants.iter().flat_map(|it| grants_within(it, databases)));
        all.push(Definer {
            account: definer,
            statements,
        });
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definer_keeps_only_its_privileges_in_the_returning_databases() {
        let within =
            |what: &str| grants_within(&format!("GRANT {what} TO a"), &["my_shop".into()]).concat();
        for kept in ["SELECT ON `my\\_shop`.*", "SELECT ON `my_shop`.`t`"] {
            assert_eq!(within(kept), format!("GRANT {kept} TO a"));
        }
        assert_eq!(
            within("SELECT, PROCESS, EVENT ON *.*"),
            "GRANT SELECT, EVENT ON `my_shop`.* TO a"
        );
        assert_eq!(
            within("USAGE ON *.*") + &within("SELECT ON `my_shop2`.*"),
            ""
        );
    }
}
