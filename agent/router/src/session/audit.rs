//! A session's part in the audit log. The lines of a command are drafted when it arrives, because its packets are gone
//! when it ends, and are queued with its outcome.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use vt_sql::{Kind, LexOptions, Statement, classify, redact, statements};
use vt_wire::Capabilities;
use vt_wire::command::{Command, CommandByte};
use vt_wire::error_code::ErrorCode;
use vt_wire::packet::join_payload;

use super::{End, Incoming, Session};
use crate::analysis::prepare::{Source, source};
use crate::error::{CommitError, RouterError};
use crate::net::socket::{give_back, lend_buffer};
use crate::observe::statement_log::audit::{Audit, Entry, Event, Outcome, denies_access};
use crate::state::Database;

/// Of a statement in a line.
const STATEMENT_LENGTH_MAX: usize = 4 << 10;
/// Of a name that a client has sent.
const NAME_LENGTH_MAX: usize = 256;
/// So much of a command's text is kept in case it is refused. It fits into a lent buffer.
const KEPT_LENGTH_MAX: usize = 16 << 10;
/// Further statements of one query are logged before they run.
const DRAFTS_BYTES_MAX: usize = 256 << 10;

pub(super) struct Trail {
    audit: Arc<Audit>,
    proxy: Option<SocketAddr>,
    logs_all: bool,
    /// From then on every EXECUTE gets a line, because it may run that DDL.
    has_prepared_ddl: bool,
    drafts: Vec<Entry>,
    drafts_bytes: usize,
    /// The running command. Empty: its lines are written.
    command: &'static str,
    kept: Vec<u8>,
    is_cut: bool,
    has_several: bool,
    /// The router refuses such a command whoever sends it.
    is_forbidden: bool,
}

impl Trail {
    pub(super) fn new(audit: Arc<Audit>, proxy: Option<SocketAddr>) -> Self {
        Self {
            audit,
            proxy,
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
            self.write(Outcome::Started, None);
        }
    }

    fn write(&mut self, outcome: Outcome, error: Option<ErrorCode>) {
        self.drafts_bytes = 0;
        for entry in std::mem::take(&mut self.drafts) {
            self.audit.put(Entry {
                outcome,
                error,
                ..entry
            });
        }
    }

    /// Why a statement gets a line even if it is not refused. `prepared`: it is PREPARE, of this text.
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

/// A router that stops drops its sessions in the middle of their commands.
impl Drop for Trail {
    fn drop(&mut self) {
        self.write(Outcome::Unknown, None);
    }
}

/// `Other` includes the router's own REVERT VITESS_MIGRATION, and whatever else a server may know and the router does not.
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

impl Session {
    fn entry(&self, trail: &Trail, event: Event, statement: String) -> Entry {
        Entry {
            began: SystemTime::now(),
            event,
            outcome: Outcome::Unknown,
            error: None,
            user: self.state.user.clone(),
            client: self.state.process.peer,
            proxy: trail.proxy,
            is_encrypted: self.client.is_encrypted(),
            connection: self.state.process.id,
            database: self.state.database_name().to_owned(),
            command: trail.command,
            statement,
        }
    }

    fn with_trail(&mut self, work: impl FnOnce(&Self, &mut Trail)) {
        if let Some(mut trail) = self.trail.take() {
            work(self, &mut trail);
            self.trail = Some(trail);
        }
    }

    /// A client has said who it is. A connection that ends before, such as a health check, gets no line.
    pub(super) fn audit_claim(&mut self, user: &[u8], database: &[u8]) {
        self.with_trail(|session, trail| {
            if trail.command.is_empty() {
                trail.command = "Connect";
            }
            trail.draft(Entry {
                user: name(user),
                database: name(database),
                ..session.entry(trail, Event::Login, String::new())
            });
        });
    }

    /// A client that leaves without an answer may have learned already that its password is wrong.
    pub(super) fn audit_login(&mut self, result: &Result<(), End>) {
        let error = self.answered_error.take();
        self.with_trail(|session, trail| {
            let outcome = match result {
                Ok(()) => Outcome::Ok,
                Err(_) => Outcome::Failed,
            };
            trail.write(outcome, error);
            trail.logs_all = trail.audit.logs_all_of(&session.state.user);
            trail.command = "";
        });
    }

    /// The statements of a query that runs one by one come here again, and replace the drafts of the whole.
    pub(super) fn audit_command(&mut self, incoming: &Incoming) {
        self.answered_error = None;
        let Ok(command) = Command::parse(incoming.payload(), self.state.capabilities) else {
            return;
        };
        self.with_trail(|session, trail| {
            trail.drafts.clear();
            trail.drafts_bytes = 0;
            trail.command = match command {
                Command::Other(byte) => byte.name(),
                _ => command.title(),
            };
            (trail.has_several, trail.is_forbidden, trail.is_cut) = (false, false, false);
            session.draft_command(trail, command);
        });
    }

    fn draft_command(&self, trail: &mut Trail, command: Command<'_>) {
        match command {
            Command::Query(sql) => {
                trail.keep(sql);
                let several = self
                    .state
                    .capabilities
                    .contains(Capabilities::MULTI_STATEMENTS);
                if trail.logs_all || !is_ordinary(sql, several) {
                    self.draft_query(trail, sql);
                }
                return;
            }
            Command::StmtExecute { statement_id, .. } | Command::StmtFetch { statement_id, .. } => {
                return self.draft_execution(trail, statement_id);
            }
            Command::StmtPrepare(text) | Command::InitDb(text) => trail.keep(text),
            Command::FieldList(arguments) => {
                trail.keep(arguments.split(|it| *it == 0).next().unwrap_or_default());
            }
            Command::ProcessKill(_) | Command::ResetConnection | Command::Other(_) => {}
            // A change of user is a login. The others neither read nor change anything.
            Command::ChangeUser(_)
            | Command::Quit
            | Command::Ping
            | Command::Statistics
            | Command::SetOption(_)
            | Command::StmtSendLongData { .. }
            | Command::StmtClose { .. }
            | Command::StmtReset { .. } => return,
        }
        if trail.logs_all {
            let text = self.kept_statement(trail);
            trail.draft(self.entry(trail, Event::Statement, text));
            if command == Command::Other(CommandByte::BINLOG_DUMP_GTID) {
                // A stream may last for months.
                trail.write(Outcome::Started, None);
            }
        }
    }

    fn draft_query(&self, trail: &mut Trail, sql: &[u8]) {
        let (options, mut start) = (&self.state.lex, 0);
        for statement in statements(sql, options) {
            trail.has_several |= statement.rest.is_some();
            // Its span leaves out the marks of a version comment around it.
            let end = statement.rest.unwrap_or(sql.len());
            let own = &sql[std::mem::replace(&mut start, end)..end];
            let prepared = match source(&statement, sql, options) {
                Some(Source::Text(text)) => Some(text),
                Some(Source::Variable(_)) if trail.has_several => {
                    // Only an administrator may do that, and the router never sees the text.
                    trail.has_prepared_ddl = true;
                    None
                }
                _ => None,
            };
            self.draft_statement(trail, (&statement, own), prepared.as_deref());
        }
    }

    fn draft_statement(
        &self,
        trail: &mut Trail,
        (statement, sql): (&Statement, &[u8]),
        prepared: Option<&[u8]>,
    ) {
        let options = &self.state.lex;
        let inner = prepared.map(|it| classify(it, options).kind);
        if let Some(event) = trail.event_of(&statement.kind, inner.as_ref()) {
            let text = match prepared {
                Some(prepared) => format!("{}: {}", shown(sql, options), shown(prepared, options)),
                None => shown(sql, options),
            };
            trail.draft(self.entry(trail, event, text));
        }
    }

    /// PREPARE of a variable, whose text the router has just read.
    pub(super) fn audit_prepared_variable(&mut self, statement: (&Statement, &[u8]), text: &[u8]) {
        self.with_trail(|session, trail| {
            trail.drafts.clear();
            session.draft_statement(trail, statement, Some(text));
        });
    }

    fn draft_execution(&self, trail: &mut Trail, id: u32) {
        let Some(prepared) = self.state.statements.get(&id) else {
            return;
        };
        let first_packet = &prepared.prepare_wire[super::prepared::PREPARE_TEXT_OFFSET..];
        trail.keep(prepared.over_shards.as_deref().unwrap_or(first_packet));
        if prepared.is_query && !trail.logs_all {
            return;
        }
        let payload = join_payload(&prepared.prepare_wire);
        let sql = prepared.over_shards.as_deref().unwrap_or(&payload[1..]);
        if let Some(event) = trail.event_of(&classify(sql, &prepared.lex).kind, None) {
            let mut entry = self.entry(trail, event, shown(sql, &prepared.lex));
            if let Some(database) = prepared.database.as_ref().map(Database::name) {
                database.clone_into(&mut entry.database);
            }
            trail.draft(entry);
        }
    }

    fn kept_statement(&self, trail: &Trail) -> String {
        let text = match trail.command {
            "Init DB" | "Field List" => name(&trail.kept),
            _ => shown(&trail.kept, &self.state.lex),
        };
        match trail.is_cut && !text.ends_with("...") {
            true => text + "...",
            false => text,
        }
    }

    /// Notes the refusals of the router whose code does not tell that they are some.
    pub(super) fn audit_error(&mut self, error: &RouterError) {
        if let Some(trail) = &mut self.trail {
            trail.is_forbidden = matches!(
                error,
                RouterError::Unsupported(_)
                    | RouterError::CommandRefused(_)
                    | RouterError::VariableAmongSeveral
                    | RouterError::Commit(CommitError::ReservedFormat)
            );
        }
    }

    pub(super) fn audit_end(&mut self, result: &Result<(), End>) {
        if self
            .trail
            .as_ref()
            .is_some_and(|it| it.command == "Change user")
        {
            return self.audit_login(result);
        }
        let error = match result {
            Err(End::Refused(error)) => Some(error.code()),
            _ => self.answered_error,
        };
        self.with_trail(|session, trail| {
            let is_refused = trail.is_forbidden || error.is_some_and(denies_access);
            let refusal = (is_refused && !trail.command.is_empty()).then(|| {
                // The only draft is that of the refused statement.
                let own = trail.drafts.pop_if(|_| !trail.has_several);
                own.unwrap_or_else(|| {
                    session.entry(trail, Event::Refusal, session.kept_statement(trail))
                })
            });
            let outcome = match (error, result) {
                (None, Ok(())) => Outcome::Ok,
                (Some(_), _) if !trail.has_several => Outcome::Failed,
                _ => Outcome::Unknown,
            };
            let is_open = error == Some(crate::error::OUTCOME_UNKNOWN);
            trail.write(if is_open { Outcome::Unknown } else { outcome }, error);
            if let Some(entry) = refusal {
                trail.audit.put(Entry {
                    event: Event::Refusal,
                    outcome: Outcome::Failed,
                    error,
                    ..entry
                });
            }
            trail.command = "";
            give_back(std::mem::take(&mut trail.kept));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortcut_never_hides_ddl() {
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
