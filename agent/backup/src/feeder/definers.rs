//! Gives the scratch server the accounts that archived DDL needs.
//!
//! Accounts and privileges are not in the binary log, so the server has only those of the backup. But to create a view
//! over another view or a function, even a replica needs the definer of that object, with its privileges. Otherwise
//! replication stops, and an ALTER TABLE silently marks the views over its table as invalid.

use std::collections::BTreeSet;

use vt_client::{Connection, QUERY_TIME_MAX};

use crate::{
    error::Result,
    server::{Queries as _, SCAN_TIME_MAX, constant, random_password},
};
use vt_sql::splice::quoted_name;

/// The privileges that definers get during the replay, each with its column in `mysql.user`.
const PRIVILEGES: [(&str, &str); 3] = [
    ("SELECT", "select_priv"),
    ("EXECUTE", "execute_priv"),
    ("SHOW VIEW", "show_view_priv"),
];

/// A MySQL account name: user and host.
pub(super) type Name = (String, String);

/// Finds the definers in the statements that are about to be sent.
#[derive(Default)]
pub(super) struct Lookahead {
    seen: BTreeSet<Name>,
    /// Set after a CREATE USER or RENAME USER in the archive, which would fail if the account were created in advance.
    has_stopped: bool,
}

impl Lookahead {
    /// Returns the statement's definer, unless an earlier statement had the same one.
    pub fn new_definer(&mut self, statement: &str) -> Option<Name> {
        let starts = |it: &&str| {
            statement
                .get(..it.len())
                .is_some_and(|head| head.eq_ignore_ascii_case(it))
        };
        self.has_stopped |= ["CREATE USER", "RENAME USER"].iter().any(starts);
        // MySQL writes DEFINER in a fixed form at the start of the statement. Anywhere else it is the user's own text.
        let (head, rest) = statement.split_once(" DEFINER=`")?;
        let is_keyword = |it: &str| {
            ["CREATE", "OR", "REPLACE", "ALTER"].contains(&it) || it.starts_with("ALGORITHM=")
        };
        let (user, host) = rest.split_once("` ")?.0.rsplit_once("`@`")?;
        let name = (user.replace("``", "`"), host.to_owned());
        let is_new =
            !self.has_stopped && head.split(' ').all(is_keyword) && self.seen.insert(name.clone());
        is_new.then_some(name)
    }
}

#[derive(Default)]
pub(super) struct Definers {
    /// Accounts and the privileges that they have only during the replay.
    lent: BTreeSet<(String, &'static str)>,
}

impl Definers {
    /// Grants every definer read access to everything. Returns whether any grant was needed.
    pub async fn equip(&mut self, server: &mut Connection) -> Result<bool> {
        let all = create_missing(server).await?;
        self.lend(server, all).await
    }

    /// Creates accounts with read access for definers whose objects do not exist yet.
    pub async fn add(&mut self, server: &mut Connection, names: Vec<Name>) -> Result<()> {
        for name in &names {
            create(server, name).await?;
        }
        self.lend(server, names).await.map(drop)
    }

    async fn lend(&mut self, server: &mut Connection, names: Vec<Name>) -> Result<bool> {
        let before = self.lent.len();
        for (user, host) in names {
            for (privilege, column) in PRIVILEGES {
                let lacks = format!(
                    "SELECT 1 FROM mysql.user WHERE user = {} AND host = {} AND {column} = 'N'",
                    constant(&user),
                    constant(&host)
                );
                if !server.query(&lacks, QUERY_TIME_MAX).await?.is_empty() {
                    let account = account(&user, &host);
                    server
                        .run(&format!("GRANT {privilege} ON *.* TO {account}"))
                        .await?;
                    self.lent.insert((account, privilege));
                }
            }
        }
        Ok(self.lent.len() > before)
    }

    /// Revokes the temporary privileges. Every definer keeps its account, for the agent to reuse: MySQL would not let
    /// the agent create an account that is already named as a definer.
    pub async fn finish(self, server: &mut Connection) -> Result<()> {
        create_missing(server).await?;
        let accounts = server
            .texts("SELECT user, host FROM mysql.user", QUERY_TIME_MAX)
            .await?;
        let accounts = BTreeSet::from_iter(accounts.iter().map(|[user, host]| account(user, host)));
        for (account, privilege) in self.lent {
            // A DROP USER in the archive may have removed the account.
            if accounts.contains(&account) {
                server
                    .run(&format!("REVOKE {privilege} ON *.* FROM {account}"))
                    .await?;
            }
        }
        Ok(())
    }
}

fn account(user: &str, host: &str) -> String {
    format!("{}@{}", quoted_name(user), quoted_name(host))
}

async fn create(server: &mut Connection, (user, host): &Name) -> Result<()> {
    let (account, password) = (account(user, host), random_password());
    let sql =
        format!("CREATE USER IF NOT EXISTS {account} IDENTIFIED BY '{password}' ACCOUNT LOCK");
    server.run(&sql).await
}

/// Creates an account for each definer that has none. Returns all definers.
async fn create_missing(server: &mut Connection) -> Result<Vec<Name>> {
    let selects = ["views", "routines", "triggers", "events"].map(|it| {
        format!(
            "SELECT definer FROM information_schema.{it} WHERE definer <> 'mysql.sys@localhost'"
        )
    });
    let mut all = Vec::new();
    for [definer] in server
        .texts(&selects.join(" UNION "), SCAN_TIME_MAX)
        .await?
    {
        if let Some((user, host)) = definer.rsplit_once('@') {
            let name = (user.to_owned(), host.to_owned());
            create(server, &name).await?;
            all.push(name);
        }
    }
    Ok(all)
}
