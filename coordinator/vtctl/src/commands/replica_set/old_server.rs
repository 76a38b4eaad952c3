//! Reads the settings, grants and tables of a migration's source server, and checks that tablets can replicate from it.

use std::{collections::BTreeMap, time::Duration};

use mysql_async::{Conn, DriverError, OptsBuilder, SslOpts, prelude::Queryable as _};
use vt_proto::{follow::Position, gtid::GtidSet};

use crate::{
    dump::DumpPosition,
    failure::{Failure, Kind},
    local::login::Login,
};

const ASK_TIME_MAX: Duration = Duration::from_secs(30);
const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN \
    ('version', 'log_bin', 'binlog_format', 'gtid_mode', 'lower_case_table_names', 'clone_buffer_size')";
const TABLES: &str = "SELECT table_schema, table_name, engine FROM information_schema.tables WHERE table_type = 'BASE TABLE' \
    AND table_schema NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema', 'vitrail')";

#[derive(Clone, Debug, Default)]
pub struct OldServer {
    variables: BTreeMap<String, String>,
    /// The account's privileges, as SHOW GRANTS returns them.
    grants: String,
    /// The database, name and engine of each table.
    tables: Vec<(String, String, Option<String>)>,
}

impl OldServer {
    pub async fn ask(login: &Login, tls: bool) -> Result<Self, Failure> {
        let address = format!("{}:{}", login.host, login.port);
        let asking = async {
            // Connects like the tablets do: encrypted, but without verifying the certificate.
            let unverified = SslOpts::default()
                .with_danger_accept_invalid_certs(true)
                .with_danger_skip_domain_validation(true);
            let options =
                OptsBuilder::from_opts(login.options(None)).ssl_opts(tls.then_some(unverified));
            let mut conn = Conn::new(options).await?;
            let mut variables: BTreeMap<String, String> =
                conn.query(VARIABLES).await?.into_iter().collect();
            if variables.get("gtid_mode").is_some_and(|it| it == "ON") {
                // SHOW VARIABLES would truncate a long GTID set.
                variables.extend(
                    conn.query::<(String, String), _>(
                        "SELECT 'gtid_executed', @@global.gtid_executed",
                    )
                    .await?,
                );
            }
            let server = Self {
                variables,
                grants: conn.query::<String, _>("SHOW GRANTS").await?.join("\n"),
                tables: conn.query(TABLES).await?,
            };
            conn.disconnect().await.map(|()| server)
        };
        match tokio::time::timeout(ASK_TIME_MAX, asking).await {
            Ok(Ok(server)) => Ok(server),
            Ok(Err(mysql_async::Error::Server(error))) => Err(Failure::new(
                Kind::Refused,
                format!("the server at {address} returned an error: {error}"),
            )
            .next("check --source-user and its password")),
            Ok(Err(mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer))) => {
                Err(Failure::new(
                    Kind::Refused,
                    format!("the server at {address} does not support TLS"),
                )
                .next("enable TLS on that server, or connect unencrypted with --no-source-tls"))
            }
            Ok(Err(error)) => Err(Failure::new(
                Kind::Unreachable,
                format!("cannot connect to MySQL at {address}: {error}"),
            )),
            Err(_) => Err(Failure::new(
                Kind::Unreachable,
                format!("timed out waiting for {address}"),
            )),
        }
    }

    fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    /// The databases that have at least one table.
    pub fn databases(&self) -> Vec<String> {
        let mut names: Vec<String> = self.tables.iter().map(|(name, ..)| name.clone()).collect();
        names.sort();
        names.dedup();
        names
    }

    /// The position from which replication starts after loading this dump.
    pub fn position<'a>(&self, made: &'a DumpPosition) -> Option<&'a Position> {
        match self.variable("gtid_mode") {
            "ON" => made.gtids.as_ref(),
            _ => made.file.as_ref(),
        }
    }

    /// The reasons why tablets of these versions cannot replicate these databases, starting from a dump or else CLONE.
    pub fn obstacles(
        &self,
        databases: &[String],
        dump: Option<&DumpPosition>,
        versions: &[String],
    ) -> Vec<String> {
        let (version, mode) = (self.variable("version"), self.variable("gtid_mode"));
        if version.contains("MariaDB") {
            return vec![
                "MySQL cannot replicate from MariaDB: stop writes and use `vtctl keyspace import`"
                    .to_owned(),
            ];
        }
        let mut all = Vec::new();
        let mut unless = |is_well: bool, why: String| all.extend((!is_well).then_some(why));
        unless(
            self.variable("log_bin") == "ON" && self.variable("binlog_format") == "ROW",
            "its binary log is off or not row-based: set log_bin and binlog_format = ROW"
                .to_owned(),
        );
        unless(
            !mode.ends_with("PERMISSIVE"),
            format!("its gtid_mode is {mode}: finish the change to ON or OFF"),
        );
        let clones = dump.is_none().then_some("BACKUP_ADMIN");
        for right in ["REPLICATION SLAVE", "REPLICATION CLIENT"]
            .into_iter()
            .chain(clones)
        {
            let has = self.grants.contains(right) || self.grants.contains("ALL PRIVILEGES ON *.*");
            unless(
                has,
                format!("the account lacks a privilege: GRANT {right} ON *.*"),
            );
        }
        let known = self.databases();
        unless(
            !databases.is_empty(),
            "the account sees no table: GRANT SELECT on the databases".to_owned(),
        );
        for name in databases {
            unless(
                known.contains(name),
                format!(
                    "the account sees no table in database {name}: check the name, and GRANT SELECT on it"
                ),
            );
        }
        for ours in versions {
            unless(
                series(ours) >= series(version),
                format!(
                    "it runs MySQL {version}, and tablets with the older {ours} cannot replicate from it: upgrade them"
                ),
            );
        }
        all.extend(match dump {
            Some(made) => self.against_dump(made),
            None => self.against_clone(databases, versions),
        });
        all.dedup();
        all
    }

    fn against_dump(&self, made: &DumpPosition) -> Option<String> {
        let executed = self.variable("gtid_executed").parse::<GtidSet>().ok();
        match (self.position(made), executed) {
            (None, _) => Some(
                "the dump does not record its binary log position: use mysqldump --single-transaction --source-data=2, \
                 without --set-gtid-purged=OFF"
                    .to_owned(),
            ),
            (Some(Position::Gtids(dumped)), Some(executed)) if !executed.contains(dumped) => {
                Some("the dump has transactions that this server lacks: give --follow the server that the dump was taken from".to_owned())
            }
            _ => None,
        }
    }

    fn against_clone(&self, databases: &[String], versions: &[String]) -> Option<String> {
        let version = self.variable("version");
        let mut tables = self
            .tables
            .iter()
            .filter(|(name, ..)| databases.contains(name));
        let other = tables.find(|(.., engine)| engine.as_deref() != Some("InnoDB"));
        let why = if self.variable("gtid_mode") != "ON" {
            "it does not use GTIDs, which are required to start from a CLONE".to_owned()
        } else if let Some(ours) = versions.iter().find(|it| series(it) != series(version)) {
            format!("MySQL {ours} cannot clone from MySQL {version}")
        } else if let Some((database, table, _)) = other {
            format!("CLONE would leave {database}.{table} empty, because that table is not InnoDB")
        } else if self.variable("lower_case_table_names") != "0" {
            "its lower_case_table_names is not 0, and a clone would keep that setting".to_owned()
        } else if self.variable("clone_buffer_size").is_empty() {
            "it lacks the clone plugin (INSTALL PLUGIN clone SONAME 'mysql_clone.so')".to_owned()
        } else {
            return None;
        };
        Some(format!("{why}; starting from a dump (--dump) avoids this"))
    }
}

/// The release series of a version, such as 8.4 for 8.4.2-log.
fn series(version: &str) -> Vec<u32> {
    let numbers = version.split('.').take(2);
    numbers.filter_map(|it| it.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "aaaaaaaa-0000-0000-0000-000000000000";

    #[test]
    fn obstacles_to_replicating_from_an_external_mysql_server_are_reported_in_advance() {
        let dump = |last: u32| DumpPosition {
            file: None,
            gtids: Some(Position::Gtids(format!("{UUID}:1-{last}").parse().unwrap())),
        };
        for (setting, dump, expected) in [
            ("", None, ""),
            ("", Some(dump(9)), ""),
            ("", Some(dump(11)), "this server lacks"),
            ("", Some(DumpPosition::default()), "--source-data=2"),
            ("gtid_mode=OFF", Some(dump(9)), "--source-data=2"),
            ("gtid_mode=OFF", None, "does not use GTIDs"),
            ("gtid_mode=ON_PERMISSIVE", None, "finish the change"),
            ("binlog_format=MIXED", Some(dump(9)), "binlog_format = ROW"),
            ("version=5.7.44-log", Some(dump(9)), ""),
            ("version=8.0.40", None, "cannot clone"),
            ("version=9.1.0", Some(dump(9)), "cannot replicate from it"),
            ("version=10.11.6-MariaDB", None, "MariaDB"),
            ("clone_buffer_size=", None, "INSTALL PLUGIN"),
            ("engine=MyISAM", None, "shop.t empty"),
            ("engine=MyISAM", Some(dump(9)), ""),
            (
                "grants=REPLICATION SLAVE, REPLICATION CLIENT",
                None,
                "GRANT BACKUP_ADMIN",
            ),
        ] {
            let settings = format!(
                "version=8.4.2;log_bin=ON;binlog_format=ROW;gtid_mode=ON;gtid_executed={UUID}:1-10;lower_case_table_names=0;\
                 clone_buffer_size=1;engine=InnoDB;grants=ALL PRIVILEGES ON *.*;{setting}"
            );
            let pairs = settings.split(';').filter_map(|it| it.split_once('='));
            let variables: BTreeMap<String, String> = pairs
                .map(|(name, value)| (name.into(), value.into()))
                .collect();
            let server = OldServer {
                grants: variables["grants"].clone(),
                tables: vec![("shop".into(), "t".into(), Some(variables["engine"].clone()))],
                variables,
            };
            let found = server
                .obstacles(&server.databases(), dump.as_ref(), &["8.4.5".into()])
                .join("\n");
            assert!(
                found.contains(expected) && found.is_empty() == expected.is_empty(),
                "{setting}: {found}"
            );
        }
    }
}
