//! A session's part in the audit log. A command's log lines are prepared when it arrives, because its packets are gone
//! when it ends, and are queued once its outcome is known.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use vt_sql::{Kind, LexOptions, Statement, classify, redact};
use vt_wire::Capabilities;
use vt_wire::command::{Command, CommandByte};
use vt_wire::error_code::ErrorCode;

use super::End;
use crate::analysis::prepare::{Source, source};
use crate::analysis::statements_with_text;
use crate::error::{CommitError, OUTCOME_UNKNOWN, RouterError};
use crate::net::socket::{give_back, lend_buffer};
use crate::observe::statement_log::audit::{Audit, AuditResult, Entry, Event, denies_access};
use crate::state::{Database, State};

/// The maximum length of a statement in an audit line.
const STATEMENT_LENGTH_MAX: usize = 4 << 10;
/// The maximum length of a client-supplied name in an audit line.
const NAME_LENGTH_MAX: usize = 256;
/// How much of a command's text is kept in case it is refused. This fits into a pooled buffer.
const KEPT_LENGTH_MAX: usize = 16 << 10;
/// Once a query's pending audit lines exceed this size, its further statements are logged before they run.
const DRAFTS_BYTES_MAX: usize = 256 << 10;

pub(super) struct AuditTrail {
    audit: Arc<Audit>,
    proxy: Option<SocketAddr>,
    pub is_encrypted: bool,
    logs_all: bool,
    /// Whether the session has prepared DDL. From then on every EXECUTE is logged, because it may run that DDL.
    has_prepared_ddl: bool,
    drafts: Vec<Entry>,
    drafts_bytes: usize,
    /// The name of the running command. Empty once its lines are written.
    command: &'static str,
    kept: Vec<u8>,
    is_cut: bool,
    has_several: bool,
    /// Whether the router refuses this command for every user.
    is_forbidden: bool,
}

impl AuditTrail {
    pub(super) fn new(audit: Arc<Audit>, proxy: Option<SocketAddr>) -> Self {
        Self {
            audit,
            proxy,
            is_encrypted: false,
            logs_all: false,
            has_prepared_ddl: false,
            drafts: Vec::new(),
            drafts_bytes: 0,
            command: "",
            kept: Vec::new(),
            is_cut: false,
            has_several: false,
            is_forbidden: false,
        }
    }

    fn keep(&mut self, sql: &[u8]) {
        if self.kept.capacity() == 0 {
            self.kept = lend_buffer();
        }
        self.kept.clear();
        self.kept
            .extend_from_slice(&sql[..sql.len().min(KEPT_LENGTH_MAX)]);
        self.is_cut = sql.len() > KEPT_LENGTH_MAX;
    }

    fn draft(&mut self, entry: Entry) {
        self.drafts_bytes += entry.bytes();
        self.drafts.push(entry);
        if self.drafts_bytes > DRAFTS_BYTES_MAX {
            self.write(AuditResult::Started, None);
        }
    }

    fn write(&mut self, outcome: AuditResult, error: Option<ErrorCode>) {
        self.drafts_bytes = 0;
        for entry in std::mem::take(&mut self.drafts) {
            self.audit.put(Entry {
                outcome,
                error,
                ..entry
            });
        }
    }

    /// Why a statement is logged even if it is not refused. For a PREPARE, `prepared` is the kind of its SQL.
    fn event_of(&mut self, kind: &Kind, prepared: Option<&Kind>) -> Option<Event> {
        let prepares_ddl = prepared.is_some_and(is_ddl);
        self.has_prepared_ddl |= prepares_ddl;
        let may_run_ddl = self.has_prepared_ddl && matches!(kind, Kind::Execute { .. });
        if is_ddl(kind) || prepares_ddl {
            return Some(Event::Ddl);
        }
        (self.logs_all || may_run_ddl).then_some(Event::Statement)
    }
}

/// Writes the pending lines, because a stopping router drops its sessions in the middle of their commands.
impl Drop for AuditTrail {
    fn drop(&mut self) {
        self.write(AuditResult::Unknown, None);
    }
}

/// `Other` counts as DDL: it includes REVERT VITESS_MIGRATION, and any statement that the router does not know.
fn is_ddl(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Ddl
            | Kind::CreateDatabase { .. }
            | Kind::AlterDatabase { .. }
            | Kind::DropDatabase { .. }
            | Kind::Account
            | Kind::Other
    )
}

/// Whether a text is certainly neither DDL nor PREPARE or EXECUTE. It spares most statements a second classification.
fn is_ordinary(sql: &[u8], may_have_several: bool) -> bool {
    const STARTS: [&[u8]; 6] = [
        b"select", b"insert", b"update", b"delete", b"commit", b"begin",
    ];
    let sql = sql.trim_ascii();
    let starts_with = |word: &&[u8]| {
        let start = sql.get(..word.len());
        start.is_some_and(|it| it.eq_ignore_ascii_case(word))
    };
    STARTS.iter().any(starts_with) && !(may_have_several && sql[..sql.len() - 1].contains(&b';'))
}

fn name(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(NAME_LENGTH_MAX)]).into_owned()
}

fn shown(sql: &[u8], options: &LexOptions) -> String {
    redact(sql, options, STATEMENT_LENGTH_MAX)
}

impl AuditTrail {
    fn entry(&self, state: &State, event: Event, statement: String) -> Entry {
        Entry {
            began: SystemTime::now(),
            event,
            outcome: AuditResult::Unknown,
            error: None,
            user: state.user.clone(),
            client: state.process.peer,
            proxy: self.proxy,
            is_encrypted: self.is_encrypted,
            connection: state.process.id,
            database: state.database_name().to_owned(),
            command: self.command,
            statement,
        }
    }

    /// Prepares the login's audit line once a client has sent its user name. Health checks that leave earlier get none.
    pub(super) fn claim(&mut self, state: &State, user: &[u8], database: &[u8]) {
        if self.command.is_empty() {
            self.command = "Connect";
        }
        self.draft(Entry {
            user: name(user),
            database: name(database),
            ..self.entry(state, Event::Login, String::new())
        });
    }

    /// Logs a login's outcome. A disconnect is a failure: the client may have learned that its password is wrong.
    pub(super) fn end_login(
        &mut self,
        state: &State,
        result: &Result<(), End>,
        error: Option<ErrorCode>,
    ) {
        let outcome = match result {
            Ok(()) => AuditResult::Ok,
            Err(_) => AuditResult::Failed,
        };
        self.write(outcome, error);
        self.logs_all = self.audit.logs_all_of(&state.user);
        self.command = "";
    }

    /// Prepares a command's audit lines. If a query's statements run one by one, their lines replace the query's.
    pub(super) fn begin_command(&mut self, state: &State, payload: &[u8]) {
        let Ok(command) = Command::parse(payload, state.common.capabilities) else {
            return;
        };
        self.drafts.clear();
        self.drafts_bytes = 0;
        self.command = match command {
            Command::Other(byte) => byte.name(),
            _ => command.title(),
        };
        (self.has_several, self.is_forbidden, self.is_cut) = (false, false, false);
        self.draft_command(state, command);
    }

    fn draft_command(&mut self, state: &State, command: Command<'_>) {
        match command {
            Command::Query(sql) => {
                self.keep(sql);
                let several = state.has_capability(Capabilities::MULTI_STATEMENTS);
                if self.logs_all || !is_ordinary(sql, several) {
                    self.draft_query(state, sql);
                }
                return;
            }
            Command::StmtExecute { statement_id, .. } | Command::StmtFetch { statement_id, .. } => {
                return self.draft_execution(state, statement_id);
            }
            Command::StmtPrepare(text) | Command::InitDb(text) => self.keep(text),
            Command::FieldList(arguments) => {
                self.keep(arguments.split(|it| *it == 0).next().unwrap_or_default());
            }
            Command::ProcessKill(_) | Command::ResetConnection | Command::Other(_) => {}
            // COM_CHANGE_USER is audited as a login. The other commands here neither read nor change anything.
            Command::ChangeUser(_)
            | Command::Quit
            | Command::Ping
            | Command::Statistics
            | Command::SetOption(_)
            | Command::StmtSendLongData { .. }
            | Command::StmtClose { .. }
            | Command::StmtReset { .. } => return,
        }
        if self.logs_all {
            let text = self.kept_statement(state);
            self.draft(self.entry(state, Event::Statement, text));
            if command == Command::Other(CommandByte::BINLOG_DUMP_GTID) {
                // Log it now, because a binary log stream may last for months.
                self.write(AuditResult::Started, None);
            }
        }
    }

    fn draft_query(&mut self, state: &State, sql: &[u8]) {
        let options = &state.common.lex;
        for (statement, own) in statements_with_text(sql, options) {
            self.has_several |= statement.rest.is_some();
            let prepared = match source(&statement, sql, options) {
                Some(Source::Text(text)) => Some(text),
                Some(Source::Variable(_)) if self.has_several => {
                    // An administrator's PREPARE from a variable. The router never sees its SQL, so assume DDL.
                    self.has_prepared_ddl = true;
                    None
                }
                _ => None,
            };
            self.draft_statement(state, (&statement, own), prepared.as_deref());
        }
    }

    fn draft_statement(
        &mut self,
        state: &State,
        (statement, sql): (&Statement, &[u8]),
        prepared: Option<&[u8]>,
    ) {
        let options = &state.common.lex;
        let inner = prepared.map(|it| classify(it, options).kind);
        if let Some(event) = self.event_of(&statement.kind, inner.as_ref()) {
            let text = match prepared {
                Some(prepared) => format!("{}: {}", shown(sql, options), shown(prepared, options)),
                None => shown(sql, options),
            };
            self.draft(self.entry(state, event, text));
        }
    }

    /// Prepares the audit line for a PREPARE from a variable, whose text the router has just read.
    pub(super) fn prepare_variable(
        &mut self,
        state: &State,
        statement: (&Statement, &[u8]),
        text: &[u8],
    ) {
        self.drafts.clear();
        self.draft_statement(state, statement, Some(text));
    }

    fn draft_execution(&mut self, state: &State, id: u32) {
        let Some(prepared) = state.statements.get(&id) else {
            return;
        };
        self.keep(prepared.raw_text());
        if prepared.is_query && !self.logs_all {
            return;
        }
        let sql = &prepared.text();
        if let Some(event) = self.event_of(&classify(sql, &prepared.lex).kind, None) {
            let mut entry = self.entry(state, event, shown(sql, &prepared.lex));
            if let Some(database) = prepared.database.as_ref().map(Database::name) {
                database.clone_into(&mut entry.database);
            }
            self.draft(entry);
        }
    }

    fn kept_statement(&self, state: &State) -> String {
        let text = match self.command {
            "Init DB" | "Field List" => name(&self.kept),
            _ => shown(&self.kept, &state.common.lex),
        };
        if self.is_cut && !text.ends_with("...") {
            text + "..."
        } else {
            text
        }
    }

    pub(super) fn end_command(
        &mut self,
        state: &State,
        result: &Result<(), End>,
        answered: Option<ErrorCode>,
    ) {
        if self.command == "Change user" {
            return self.end_login(state, result, answered);
        }
        let error = match result {
            Err(End::Refused(error)) => Some(error.code()),
            _ => answered,
        };
        let is_refused = self.is_forbidden || error.is_some_and(denies_access);
        let refusal = (is_refused && !self.command.is_empty()).then(|| {
            // With a single statement, the pending audit line is that of the refused statement.
            let own = self.drafts.pop_if(|_| !self.has_several);
            own.unwrap_or_else(|| self.entry(state, Event::Refusal, self.kept_statement(state)))
        });
        let outcome = match (error, result) {
            (Some(OUTCOME_UNKNOWN), _) => AuditResult::Unknown,
            (None, Ok(())) => AuditResult::Ok,
            (Some(_), _) if !self.has_several => AuditResult::Failed,
            _ => AuditResult::Unknown,
        };
        self.write(outcome, error);
        if let Some(entry) = refusal {
            self.audit.put(Entry {
                event: Event::Refusal,
                outcome: AuditResult::Failed,
                error,
                ..entry
            });
        }
        self.command = "";
        give_back(std::mem::take(&mut self.kept));
    }

    /// Marks the router's errors that count as refusals although their error code does not show it.
    pub(super) fn note_error(&mut self, error: &RouterError) {
        self.is_forbidden = matches!(
            error,
            RouterError::Unsupported(_)
                | RouterError::CommandRefused(_)
                | RouterError::VariableAmongSeveral
                | RouterError::Commit(CommitError::ReservedFormat)
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sql_that_may_contain_ddl_is_never_classified_as_an_ordinary_statement() {
        for (sql, may_have_several, expected) in [
            (" select 1; ", true, true),
            ("BEGIN", true, true),
            ("SELECT ';', 1", false, true),
            ("SELECT 1; DROP TABLE t", true, false),
            ("/* select */ DROP TABLE t", false, false),
            ("EXECUTE s", false, false),
            ("", true, false),
        ] {
            let found = is_ordinary(sql.as_bytes(), may_have_several);
            assert_eq!(found, expected, "{sql}");
        }
    }
}
