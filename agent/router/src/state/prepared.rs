//! A session's prepared statements, under the ids that its client knows.

use std::borrow::Cow;
use std::rc::Rc;

use vt_sql::{LexOptions, TraceParent, Traits};
use vt_wire::packet::{HEADER_LENGTH, join_payload};

use super::{Database, State, TransactionEnd, Visibility};
use crate::observe::digests::DigestId;
use crate::pool::prepared::Named;
use crate::pool::settings::Untracked;
use crate::users::Needs;

/// Where the text begins in the packets of a COM_STMT_PREPARE.
pub const PREPARE_TEXT_OFFSET: usize = HEADER_LENGTH + 1;

/// A statement from SQL's PREPARE that is planned over shards, or checked, each time it runs.
#[derive(Debug)]
pub struct NamedStatement {
    /// The session's database when it was prepared.
    pub database: String,
    pub sql: Vec<u8>,
    /// The session's connection has prepared it too, and runs it after the router's check.
    pub is_on_server: bool,
}

/// A prepared statement of the session. It is prepared again on whichever connection runs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Prepared {
    /// The packets of its COM_STMT_PREPARE.
    pub prepare_wire: Rc<[u8]>,
    /// The session's database at PREPARE. The statement runs there even after a later USE.
    pub database: Option<Database>,
    /// The SQL as the client sent it, if `prepare_wire` holds a version rewritten for one shard.
    pub over_shards: Option<Rc<[u8]>>,
    /// The key under which server connections cache the statement, once one of them has prepared it.
    pub content: Option<Named>,
    /// The lexer options with which the SQL was parsed.
    pub lex: LexOptions,
    pub parameters: u16,
    /// The type that MySQL has derived for each parameter.
    pub derived_types: Vec<u8>,
    /// The parameter types from the last execution that sent them, and the number of values.
    pub types: Vec<u8>,
    pub typed: u16,
    /// Packets of COM_STMT_SEND_LONG_DATA that wait for the execution.
    pub long_data: Vec<u8>,
    /// Whether the statement is a SELECT, INSERT, REPLACE, UPDATE or DELETE.
    pub is_query: bool,
    pub sort: crate::overload::work::Sort,
    pub is_read_only: bool,
    pub may_write: bool,
    pub reads_snapshot: bool,
    pub needs: Needs,
    pub traits: Traits,
    pub untracked: Untracked,
    pub visibility: Visibility,
    pub schemas: Vec<String>,
    pub ends_transaction: Option<TransactionEnd>,
    /// The digest under which the statement's executions are counted.
    pub digest: Option<DigestId>,
    /// The trace context named in the SQL. Only the first execution uses it: later ones are unlikely to belong to it.
    pub parent: Option<TraceParent>,
}

impl Prepared {
    /// Creates a statement from its COM_STMT_PREPARE packets, with nothing else known yet.
    #[must_use]
    pub fn new(prepare_wire: &[u8], lex: LexOptions) -> Self {
        Self {
            prepare_wire: Rc::from(prepare_wire),
            over_shards: None,
            database: None,
            content: None,
            lex,
            parameters: 0,
            derived_types: Vec::new(),
            types: Vec::new(),
            typed: 0,
            long_data: Vec::new(),
            is_query: false,
            sort: crate::overload::work::Sort::Stoppable,
            is_read_only: false,
            needs: Needs::default(),
            traits: Traits::NONE,
            untracked: Untracked::Nothing,
            visibility: Visibility::All,
            may_write: true,
            reads_snapshot: false,
            schemas: Vec::new(),
            ends_transaction: None,
            digest: None,
            parent: None,
        }
    }

    /// The statement as the client sent it.
    #[must_use]
    pub fn text(&self) -> Cow<'_, [u8]> {
        match &self.over_shards {
            Some(text) => Cow::Borrowed(text),
            None => Cow::Owned(join_payload(&self.prepare_wire).split_off(1)),
        }
    }

    /// The statement's SQL, without copying it. Beyond the first 16 MiB it includes packet headers.
    #[must_use]
    pub fn raw_text(&self) -> &[u8] {
        let sent = &self.prepare_wire[PREPARE_TEXT_OFFSET..];
        self.over_shards.as_deref().unwrap_or(sent)
    }
}

impl State {
    pub fn take_statement_id(&mut self) -> u32 {
        loop {
            let id = self.next_statement_id;
            self.next_statement_id = id.checked_add(1).unwrap_or(1);
            if !self.statements.contains_key(&id) {
                return id;
            }
        }
    }

    pub fn close_statement(&mut self, id: u32) {
        let Some(statement) = self.statements.remove(&id) else {
            return;
        };
        let had_cursor = self.pins.cursors.remove(&id);
        let Some(content) = statement.content else {
            return;
        };
        if content.is_shared && !had_cursor {
            return;
        }
        if let Some(lease) = &mut self.lease {
            lease.connection.close_statement(content.number);
        } else if let Some(place) = &self.place {
            let session = self.id;
            place.bucket.close_statement(session, content.number);
        }
    }
}
