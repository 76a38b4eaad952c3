//! Session variables that exist only in the router, such as the limits on replica lag, statement time and scatter
//! queries.
//!
//! Clients use `SET vitrail_NAME = number` and `SELECT @@vitrail_NAME`; these are never sent to a server.

use std::time::Duration;

use vt_proto::atomic_commit::TransactionMode;
use vt_sql::{Assignment, Scope, unquote};

use crate::error::RouterError;

/// The router variables that the session has set. `None` means the router's configured default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Variables {
    /// Replicas with more lag than this get no reads. 2^64 - 1 means no limit.
    pub replica_lag_max_ms: Option<u64>,
    /// How long a read waits for a replica to apply the session's writes; 0: no wait.
    pub read_wait_ms: Option<u64>,
    /// Queries that take longer are ended; 0: no limit.
    pub query_timeout_ms: Option<u64>,
    /// 1: statements that need all shards of a table are refused.
    pub no_scatter: Option<u64>,
    /// The session's `transaction_mode`. If `None`, the keyspaces' setting applies.
    pub transaction_mode: Option<Mode>,
    /// 1: a session that has chosen a shard may insert there.
    pub targeted_writes: Option<u64>,
    /// `vitrail_snapshot` is `off`: the session prefers a torn read to a wait or a retry.
    pub tears_reads: bool,
    /// One of [`WORKLOADS`]. In Vitess it selects streaming; Vitrail always streams results.
    pub workload: Option<&'static str>,
    /// How the session's ALTER TABLE runs. If `None`, the keyspace's setting applies.
    pub ddl_strategy: Option<DdlStrategy>,
}

/// The values of `transaction_mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// A transaction writes to one replica set.
    Single,
    Several(TransactionMode),
}

/// How ALTER TABLE runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DdlStrategy {
    Direct,
    /// ALTER TABLE runs as an online schema change workflow, and returns the workflow's UUID.
    Vitess {
        postpones: bool,
        prefers_instant: bool,
    },
}

impl DdlStrategy {
    const CHOICES: &str = "'direct', or 'vitess' with any of --postpone-completion, --prefer-instant-ddl and --allow-concurrent";

    fn parse(text: &str) -> Option<Self> {
        let words = Vec::from_iter(text.split_whitespace().map(|it| it.trim_start_matches('-')));
        let known = [
            "postpone-completion",
            "prefer-instant-ddl",
            "allow-concurrent",
        ];
        match words.split_first() {
            None | Some((&"direct", [])) => Some(Self::Direct),
            Some((&"vitess" | &"online", options))
                if options.iter().all(|it| known.contains(it)) =>
            {
                Some(Self::Vitess {
                    postpones: options.contains(&known[0]),
                    prefers_instant: options.contains(&known[1]),
                })
            }
            _ => None,
        }
    }

    fn text(self) -> String {
        let Self::Vitess {
            postpones,
            prefers_instant,
        } = self
        else {
            return "direct".to_owned();
        };
        let options = [
            (postpones, " --postpone-completion"),
            (prefers_instant, " --prefer-instant-ddl"),
        ];
        format!(
            "vitess{}",
            String::from_iter(options.into_iter().filter(|it| it.0).map(|it| it.1))
        )
    }
}

/// The router's configured defaults for the session variables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Defaults {
    pub replica_lag_max_ms: Option<u64>,
    pub read_wait: Duration,
    pub no_scatter: bool,
}

/// The longest that a read may wait for a replica. No client waits longer, and the server accepts no more.
const READ_WAIT_MS_MAX: u64 = 3_600_000;
const REPLICA_LAG: &str = "vitrail_replica_lag_max_ms";
const READ_WAIT: &str = "vitrail_read_wait_ms";
/// The same maximum as for MySQL's `max_execution_time`.
const QUERY_TIMEOUT_MS_MAX: u64 = u32::MAX as u64;
const WORKLOADS: [&str; 3] = ["OLTP", "OLAP", "DBA"];
const NAMES: [(&str, Variable); 9] = [
    (REPLICA_LAG, Variable::ReplicaLag),
    (READ_WAIT, Variable::ReadWait),
    ("query_timeout", Variable::QueryTimeout),
    ("vitrail_no_scatter", Variable::NoScatter),
    ("transaction_mode", Variable::TransactionMode),
    ("vitrail_targeted_writes", Variable::TargetedWrites),
    ("vitrail_snapshot", Variable::Snapshot),
    ("workload", Variable::Workload),
    ("ddl_strategy", Variable::DdlStrategy),
];
/// A query longer than this cannot be a SELECT of just one router variable.
const ASKED_LENGTH_MAX: usize = 64;

impl Variables {
    /// Runs a SET that assigns only router variables. After an error none of them is changed.
    pub fn set(&mut self, assignments: &[Assignment], sql: &[u8]) -> Result<(), RouterError> {
        let mut changed = *self;
        for assignment in assignments {
            let name = String::from_utf8_lossy(&assignment.name).into_owned();
            if !vt_sql::is_of_router(assignment) {
                return Err(RouterError::MixedVariables);
            }
            changed.assign(name.clone(), assignment.value.of(sql).trim_ascii())?;
            if assignment.scope != Scope::Session {
                return Err(RouterError::SessionVariable(name));
            }
        }
        *self = changed;
        Ok(())
    }

    /// Sets one router variable. `value` is the SQL text of the value.
    pub fn assign(&mut self, name: String, value: &[u8]) -> Result<(), RouterError> {
        let (field, max) = match named(name.as_bytes()) {
            Some(Variable::ReplicaLag) => (&mut self.replica_lag_max_ms, u64::MAX),
            Some(Variable::ReadWait) => (&mut self.read_wait_ms, READ_WAIT_MS_MAX),
            Some(Variable::QueryTimeout) => (&mut self.query_timeout_ms, QUERY_TIMEOUT_MS_MAX),
            Some(Variable::NoScatter) => (&mut self.no_scatter, 1),
            Some(Variable::TargetedWrites) => (&mut self.targeted_writes, 1),
            Some(Variable::Snapshot) => {
                let choices = "'strict' or 'off'";
                self.tears_reads = match &unquote(value).to_ascii_lowercase()[..] {
                    b"off" => true,
                    b"strict" | b"default" => false,
                    _ => return Err(RouterError::WrongChoice { name, choices }),
                };
                return Ok(());
            }
            Some(Variable::Workload) => {
                let choices = "'oltp', 'olap' or 'dba'";
                let value = unquote(value).to_ascii_uppercase();
                self.workload = match WORKLOADS.iter().find(|it| it.as_bytes() == value) {
                    None if value == b"DEFAULT" => None,
                    found => Some(found.ok_or(RouterError::WrongChoice { name, choices })?),
                };
                return Ok(());
            }
            Some(Variable::DdlStrategy) => {
                let (text, choices) = (
                    String::from_utf8_lossy(&unquote(value)).to_lowercase(),
                    DdlStrategy::CHOICES,
                );
                self.ddl_strategy = match text.as_str() {
                    "default" => None,
                    text => Some(
                        DdlStrategy::parse(text)
                            .ok_or(RouterError::WrongChoice { name, choices })?,
                    ),
                };
                return Ok(());
            }
            Some(Variable::TransactionMode) => {
                let choices = "'single', 'multi' or 'twopc'";
                self.transaction_mode = match &unquote(value).to_ascii_lowercase()[..] {
                    b"single" => Some(Mode::Single),
                    b"multi" => Some(Mode::Several(TransactionMode::Multi)),
                    b"twopc" => Some(Mode::Several(TransactionMode::TwoPhases)),
                    b"unspecified" | b"default" => None,
                    _ => return Err(RouterError::WrongChoice { name, choices }),
                };
                return Ok(());
            }
            None => return Err(RouterError::UnknownVariable(name)),
        };
        *field = if value.eq_ignore_ascii_case(b"default") {
            None
        } else {
            Some(number(value, max).ok_or(RouterError::WrongValue { name, max })?)
        };
        Ok(())
    }

    #[must_use]
    pub fn no_scatter(&self, defaults: &Defaults) -> bool {
        self.no_scatter.map_or(defaults.no_scatter, |it| it == 1)
    }

    /// The most lag that a replica may have; `None`: no limit.
    #[must_use]
    pub fn replica_lag_max_ms(&self, defaults: &Defaults) -> Option<u64> {
        let own = self.replica_lag_max_ms.or(defaults.replica_lag_max_ms);
        own.filter(|max| *max < u64::MAX)
    }

    #[must_use]
    pub fn read_wait(&self, defaults: &Defaults) -> Duration {
        self.read_wait_ms
            .map_or(defaults.read_wait, Duration::from_millis)
    }

    /// What `SELECT @@name` shows.
    #[must_use]
    pub fn show(&self, variable: Variable, defaults: &Defaults) -> String {
        let number = match variable {
            Variable::ReplicaLag => self.replica_lag_max_ms(defaults).unwrap_or(u64::MAX),
            Variable::ReadWait => self.read_wait(defaults).as_millis() as u64,
            Variable::QueryTimeout => self.query_timeout_ms.unwrap_or(0),
            Variable::NoScatter => self.no_scatter(defaults).into(),
            Variable::TargetedWrites => self.targeted_writes.unwrap_or(0),
            Variable::Snapshot => {
                return if self.tears_reads { "off" } else { "strict" }.to_owned();
            }
            Variable::Workload => return self.workload.unwrap_or(WORKLOADS[0]).to_owned(),
            Variable::DdlStrategy => {
                return self.ddl_strategy.map(DdlStrategy::text).unwrap_or_default();
            }
            Variable::TransactionMode => {
                return match self.transaction_mode {
                    Some(Mode::Single) => "SINGLE".to_owned(),
                    Some(Mode::Several(mode)) => mode.name().to_uppercase(),
                    None => "UNSPECIFIED".to_owned(),
                };
            }
        };
        number.to_string()
    }
}

/// A session variable that exists only in the router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Variable {
    ReplicaLag,
    ReadWait,
    QueryTimeout,
    NoScatter,
    TransactionMode,
    TargetedWrites,
    Snapshot,
    Workload,
    DdlStrategy,
}

/// The router variable that `sql` reads, if it is exactly `SELECT @@name`.
#[must_use]
pub fn asked(sql: &[u8]) -> Option<Variable> {
    if sql.len() > ASKED_LENGTH_MAX {
        return None;
    }
    let mut words = sql
        .split(|byte| byte.is_ascii_whitespace())
        .filter(|word| !word.is_empty());
    let (select, name) = (words.next()?, words.next()?);
    if !select.eq_ignore_ascii_case(b"select") || words.next().is_some() {
        return None;
    }
    let name = name.strip_prefix(b"@@")?.to_ascii_lowercase();
    let name = name.strip_prefix(b"session.").unwrap_or(&name);
    named(name)
}

fn named(name: &[u8]) -> Option<Variable> {
    let found = NAMES.iter().find(|it| it.0.as_bytes() == name);
    found.map(|it| it.1)
}

fn number(text: &[u8], max: u64) -> Option<u64> {
    let is_number = !text.is_empty() && text.iter().all(u8::is_ascii_digit);
    let number = std::str::from_utf8(text).ok().filter(|_| is_number)?;
    number.parse().ok().filter(|number| *number <= max)
}

#[cfg(test)]
mod tests {
    use vt_sql::{Kind, LexOptions, classify};

    use super::*;

    const DEFAULTS: Defaults = Defaults {
        replica_lag_max_ms: Some(5_000),
        read_wait: Duration::from_millis(200),
        no_scatter: false,
    };

    fn set(variables: &mut Variables, sql: &str) -> Result<(), RouterError> {
        let Kind::Set(assignments) = classify(sql.as_bytes(), &LexOptions::default()).kind else {
            panic!("{sql}");
        };
        variables.set(&assignments, sql.as_bytes())
    }

    #[test]
    fn a_set_variable_overrides_the_default_until_it_is_reset() {
        let mut variables = Variables::default();
        let seen = |variables: &Variables| {
            let wait = variables.read_wait(&DEFAULTS).as_millis();
            (variables.replica_lag_max_ms(&DEFAULTS), wait)
        };
        for (sql, lag, wait) in [
            ("SET vitrail_replica_lag_max_ms = 0", Some(0), 200),
            ("SET @@session.Vitrail_Read_Wait_ms := 7", Some(0), 7),
            (
                "SET SESSION vitrail_read_wait_ms = 3600000, @@vitrail_replica_lag_max_ms = 18446744073709551615",
                None,
                3_600_000,
            ),
            (
                "SET vitrail_replica_lag_max_ms = DEFAULT",
                Some(5_000),
                3_600_000,
            ),
            (
                "SET LOCAL vitrail_read_wait_ms = default ;",
                Some(5_000),
                200,
            ),
        ] {
            assert_eq!(set(&mut variables, sql), Ok(()), "{sql}");
            assert_eq!(seen(&variables), (lag, wait), "{sql}");
        }
    }

    #[test]
    fn an_invalid_set_fails_and_changes_no_variable() {
        let name = || READ_WAIT.to_owned();
        let wrong = || RouterError::WrongValue {
            name: name(),
            max: READ_WAIT_MS_MAX,
        };
        let unknown = RouterError::UnknownVariable("vitrail_x".to_owned());
        let before = Variables {
            read_wait_ms: Some(3),
            ..Variables::default()
        };
        for (sql, error) in [
            ("SET vitrail_read_wait_ms = 3600001", wrong()),
            ("SET vitrail_read_wait_ms = -1", wrong()),
            ("SET vitrail_read_wait_ms = (SELECT 1)", wrong()),
            ("SET vitrail_read_wait_ms = ", wrong()),
            (
                "SET GLOBAL vitrail_read_wait_ms = 1",
                RouterError::SessionVariable(name()),
            ),
            ("SET vitrail_x = 1", unknown),
            (
                "SET vitrail_read_wait_ms = 1, sql_mode = ''",
                RouterError::MixedVariables,
            ),
        ] {
            let mut variables = before;
            assert_eq!(set(&mut variables, sql), Err(error), "{sql}");
            assert_eq!(variables, before, "{sql}");
        }
    }

    #[test]
    fn only_a_select_of_a_single_router_variable_is_recognized() {
        for (sql, expected) in [
            ("SELECT @@vitrail_read_wait_ms", Some(Variable::ReadWait)),
            (
                " select  @@SESSION.vitrail_replica_lag_max_ms ",
                Some(Variable::ReplicaLag),
            ),
            ("SELECT @@vitrail_read_wait_ms + 1", None),
            ("SELECT vitrail_read_wait_ms", None),
            ("SELECT @@vitrail_x", None),
            ("SELECT 1", None),
        ] {
            assert_eq!(asked(sql.as_bytes()), expected, "{sql}");
        }
        let variables = Variables::default();
        assert_eq!(variables.show(Variable::ReadWait, &DEFAULTS), "200");
    }
}
