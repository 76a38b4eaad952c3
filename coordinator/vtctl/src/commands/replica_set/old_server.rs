//! Reads the settings, grants and tables of a migration's source server, and checks that tablets can replicate from it,
//! and it from them.

use std::{collections::BTreeMap, path::Path, time::Duration};

use mysql_async::{Conn, DriverError, OptsBuilder, Row, SslOpts, prelude::Queryable as _};
use vt_proto::{
    follow::{Position, column_sums_query},
    gtid::GtidSet,
    wire::TableColumns,
};

use crate::{
    dump::DumpPosition,
    failure::{Failure, Kind},
    local::login::Login,
};

/// The replication channel on which the old server reads from a router after the cutover.
pub const CHANNEL: &str = "vitrail";
const COLLATIONS: &str =
    "SELECT schema_name, default_collation_name FROM information_schema.schemata";
const ACCOUNTS: &str = "SELECT CONCAT(user, '@', host) FROM mysql.user WHERE account_locked = 'N'";
const ASK_TIME_MAX: Duration = Duration::from_secs(30);
const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN \
    ('version', 'log_bin', 'binlog_format', 'gtid_mode', 'lower_case_table_names', 'clone_buffer_size', \
    'server_uuid', 'read_only', 'replica_skip_errors')";
const TABLES: &str = "SELECT table_schema, table_name, engine FROM information_schema.tables WHERE table_type = 'BASE TABLE' \
    AND table_schema NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema', 'vitrail')";

#[derive(Clone, Debug, Default)]
pub struct OldServer {
    variables: BTreeMap<String, String>,
    /// The account's privileges, as SHOW GRANTS returns them.
    grants: String,
    /// The database, name and engine of each table.
    tables: Vec<(String, String, Option<String>)>,
    /// The result of [`column_sums_query`], if it was asked for.
    column_sums: BTreeMap<String, String>,
    /// The default collation of each database.
    collations: BTreeMap<String, String>,
    /// The row of SHOW REPLICA STATUS for [`CHANNEL`]. Empty if there is none.
    channel: BTreeMap<String, String>,
    /// Its accounts that are not locked, as user@host, if the migration's account may read them.
    pub accounts: Vec<String>,
}

async fn channel_status(conn: &mut Conn) -> mysql_async::Result<BTreeMap<String, String>> {
    let sql = format!("SHOW REPLICA STATUS FOR CHANNEL '{CHANNEL}'");
    let row: Option<Row> = unless_refused(conn.query_first(sql).await)?;
    let Some(row) = row else {
        return Ok(BTreeMap::new());
    };
    let field = |(at, column): (usize, &mysql_async::Column)| {
        let value: Option<String> = row.get_opt(at)?.ok()?;
        Some((column.name_str().into_owned(), value?))
    };
    Ok(row
        .columns_ref()
        .iter()
        .enumerate()
        .filter_map(field)
        .collect())
}

/// Takes an error of the server, such as a missing privilege or channel, for an empty result.
fn unless_refused<T: Default>(result: mysql_async::Result<T>) -> mysql_async::Result<T> {
    match result {
        Err(mysql_async::Error::Server(_)) => Ok(T::default()),
        other => other,
    }
}

/// How vtctl and the tablets protect their connections to the source server.
pub struct SourceTls {
    pub is_on: bool,
    /// The CAs that verify the server, as PEM. Empty: any certificate is accepted.
    pub ca: String,
}

impl SourceTls {
    pub fn new(is_on: bool, ca: Option<&Path>) -> anyhow::Result<Self> {
        let read = |path: &Path| {
            let usage = |what: String| Failure::new(Kind::Usage, what);
            let bytes = vt_tls::files::read(path).map_err(|it| usage(it.to_string()))?;
            let text = String::from_utf8(bytes).ok();
            // The text is sent to the agents, so it must not contain a key.
            text.filter(|it| it.contains("BEGIN CERTIFICATE") && !it.contains("PRIVATE KEY"))
                .ok_or_else(|| {
                    usage(format!(
                        "{} must have certificates in PEM format, and no key",
                        path.display()
                    ))
                })
        };
        let pem = ca.map(read).transpose()?;
        Ok(Self {
            is_on: is_on || pem.is_some(),
            ca: pem.unwrap_or_default(),
        })
    }

    fn options(&self) -> Option<SslOpts> {
        let is_unverified = self.ca.is_empty();
        let roots = Vec::from_iter((!is_unverified).then(|| self.ca.clone().into_bytes().into()));
        let options = SslOpts::default()
            .with_disable_built_in_roots(!is_unverified)
            .with_root_certs(roots)
            .with_danger_accept_invalid_certs(is_unverified)
            .with_danger_skip_domain_validation(is_unverified);
        self.is_on.then_some(options)
    }
}

impl OldServer {
    pub async fn ask(login: &Login, tls: &SourceTls) -> Result<Self, Failure> {
        Self::ask_with_columns(login, tls, &[]).await
    }

    /// Also reads the types of the columns in these databases.
    pub async fn ask_with_columns(
        login: &Login,
        tls: &SourceTls,
        databases: &[String],
    ) -> Result<Self, Failure> {
        let address = format!("{}:{}", login.host, login.port);
        let asking = async {
            let options = OptsBuilder::from_opts(login.options(None)).ssl_opts(tls.options());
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
            let columns = match databases {
                [] => Vec::new(),
                _ => conn.query(column_sums_query(databases)).await?,
            };
            let server = Self {
                column_sums: columns.into_iter().collect(),
                variables,
                grants: conn.query::<String, _>("SHOW GRANTS").await?.join("\n"),
                tables: conn.query(TABLES).await?,
                collations: conn.query(COLLATIONS).await?.into_iter().collect(),
                channel: channel_status(&mut conn).await?,
                accounts: unless_refused(conn.query(ACCOUNTS).await)?,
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

    pub fn collation(&self, database: &str) -> &str {
        self.collations.get(database).map_or("", String::as_str)
    }

    /// The tables that it lacks, or whose columns have other types or collations. Replication copies their bytes.
    pub fn different_tables(&self, ours: &[TableColumns]) -> Vec<String> {
        let different = ours
            .iter()
            .filter(|it| self.column_sums.get(&it.table) != Some(&it.sum));
        different.map(|it| it.table.clone()).collect()
    }

    pub fn executed(&self) -> GtidSet {
        self.variable("gtid_executed").parse().unwrap_or_default()
    }

    /// The transactions that it has not got by replication.
    pub fn own_transactions(&self) -> GtidSet {
        self.executed().of_server(self.variable("server_uuid"))
    }

    pub fn lag_ms(&self) -> Option<u64> {
        let seconds = self.channel.get("Seconds_Behind_Source")?;
        seconds.parse::<u64>().ok().map(|it| it * 1_000)
    }

    /// The reasons why it could not replicate from tablets of these versions.
    pub fn against_way_back(&self, versions: &[String]) -> Vec<String> {
        let (version, mut all) = (self.variable("version"), Vec::new());
        if self.variable("gtid_mode") != "ON" {
            all.push(
                "it does not use GTIDs, and a router serves its binary log only by GTIDs"
                    .to_owned(),
            );
        }
        if let Some(ours) = versions.iter().find(|it| series(it) != series(version)) {
            all.push(format!(
                "it runs MySQL {version}, which cannot replicate from the newer release series of {ours}"
            ));
        }
        all
    }

    /// The reasons why it might not get every write, or not keep them apart from others.
    pub fn against_return(&self) -> Vec<String> {
        let field = |name: &str| self.channel.get(name).map_or("", String::as_str);
        let mut all = Vec::new();
        if self.variable("read_only") != "ON" {
            all.push("the old server accepts writes".to_owned());
        }
        if self.channel.is_empty() {
            all.push("the old server does not replicate: run `vtctl replica-set open --replicate-back` again, and its statements there".to_owned());
            return all;
        }
        for thread in ["IO", "SQL"] {
            if field(&format!("Replica_{thread}_Running")) != "Yes" {
                let error = field(&format!("Last_{thread}_Error"));
                let reason = if error.is_empty() {
                    "run START REPLICA there"
                } else {
                    error
                };
                all.push(format!(
                    "the old server's replication {thread} thread is not running: {reason}"
                ));
            }
        }
        let is_filter =
            |(name, value): (&String, &String)| name.starts_with("Replicate_") && !value.is_empty();
        if self.channel.iter().any(is_filter) || self.variable("replica_skip_errors") != "OFF" {
            all.push("the old server has a replication filter or replica_skip_errors, so it may lack writes".to_owned());
        }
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
    fn applications_return_only_to_a_read_only_server_that_replicates_everything() {
        for (setting, expected) in [
            ("", ""),
            ("read_only=OFF", "accepts writes"),
            (
                "Replica_IO_Running=Connecting",
                "IO thread is not running: run START",
            ),
            (
                "Replica_SQL_Running=No;Last_SQL_Error=no such row",
                "running: no such row",
            ),
            ("Replicate_Do_DB=shop", "replication filter"),
            ("replica_skip_errors=1062", "replica_skip_errors"),
        ] {
            let settings = format!(
                "read_only=ON;replica_skip_errors=OFF;Replica_IO_Running=Yes;Replica_SQL_Running=Yes;Replicate_Do_DB=;{setting}"
            );
            let pairs = settings.split(';').filter_map(|it| it.split_once('='));
            let variables = BTreeMap::from_iter(pairs.map(|it| (it.0.into(), it.1.into())));
            let server = OldServer {
                channel: variables.clone(),
                variables,
                ..OldServer::default()
            };
            let found = server.against_return().join("\n");
            assert!(
                found.contains(expected) && found.is_empty() == expected.is_empty(),
                "{setting}: {found}"
            );
        }
    }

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
                ..OldServer::default()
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
