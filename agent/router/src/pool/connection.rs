//! One connection to a server: what is known of its session, and the router's own short commands.
//!
//! It knows nothing of sessions. A connection that was interrupted in the middle of a response is marked and never
//! reused.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use thiserror::Error;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use vt_wire::command::encode_query;
use vt_wire::error_code::{self, ErrorCode};
use vt_wire::packet::put_packet;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::{Answer, Event, ResponseScanner, Summary};
use vt_wire::{Capabilities, Malformed};

use super::bucket::Login;
use super::insert_id::InsertId;
use super::limit::Slot;
use super::prepared::Statements;
use super::settings::Settings;
use crate::net::socket::Channel;
use crate::overload::usage::Seat;
use crate::topology::InUse;

/// The timeout for connecting and logging in. A slower server is treated as unreachable.
pub const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
/// The longest packet that a server may send in response to the router's own commands.
pub(super) const OWN_PACKET_LENGTH_MAX: usize = 1 << 20;

/// The account with which the router logs in to servers.
#[derive(Clone)]
pub struct Credentials {
    pub user: String,
    pub password: vt_client::Secret,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Credentials({})", self.user)
    }
}

/// Why connecting failed.
#[derive(Debug, Error)]
pub enum ConnectError {
    #[error("unreachable: {0}")]
    Unreachable(#[from] io::Error),
    #[error("no answer within {} ms", CONNECT_TIME_MAX.as_millis())]
    TimedOut,
    #[error("error {code}: {message}")]
    Refused { code: ErrorCode, message: String },
    #[error(
        "the server does not offer TLS, which connections to other hosts require: enable TLS there, or set server_tls = \"off\" in [router]"
    )]
    NoTls,
    #[error("TLS with the server failed: {0}")]
    Tls(String),
    /// This can also mean an unknown user, for which MySQL requests any plugin that it has.
    #[error("the server asks for an unknown authentication plugin")]
    Plugin,
    #[error("{0}")]
    Protocol(&'static str),
}

impl From<Malformed> for ConnectError {
    fn from(error: Malformed) -> Self {
        Self::Protocol(error.0)
    }
}

/// A connection and what is known of its session state.
#[derive(Debug)]
pub struct Connection {
    pub channel: Channel,
    /// The server's connection id, as used in KILL.
    pub number: u32,
    pub capabilities: Capabilities,
    /// Whether a command was sent whose response is not complete.
    pub is_busy: bool,
    pub owner: Option<u64>,
    pub settings: Rc<Settings>,
    pub schema: Option<Rc<str>>,
    /// The user that it logged in as. `None` for the routers' own account.
    pub login: Option<Login>,
    /// Whether the server has denied this user something that the router allows.
    was_denied: bool,
    pub insert_id: InsertId,
    /// The number of the last statement it answered for its session. Zero after a new owner or a router command.
    pub answered: u64,
    /// Whether it has session state that only a reset removes.
    pub needs_reset: bool,
    /// Whether session state tracking has been enabled on the server.
    pub is_tracked: bool,
    pub statements: Statements,
    /// Commands without a response (COM_STMT_CLOSE), which are sent before the next command.
    pub outstanding: Vec<u8>,
    pub deferred: Deferred,
    pub opened: Instant,
    expires: Option<Instant>,
    pub last_used: Instant,
    pub slot: Slot,
    /// While it is checked out: its slot in the keyspace's share of the pool.
    pub share: Option<Slot>,
    /// Says which work has it.
    pub seat: Option<Rc<Seat>>,
    /// The task that is killing its statement over another connection. Nothing may be sent until that finishes, or the
    /// KILL could hit the new command.
    pub killing: Option<Interrupt>,
    pub(super) in_use: Option<InUse>,
}

/// The task that interrupts a statement. It sends no further KILL once this is dropped.
#[derive(Debug)]
pub struct Interrupt {
    pub(super) task: JoinHandle<()>,
    pub(super) goes_on: oneshot::Sender<()>,
}

/// Statements that the session counts as run, and that are sent with its next one; see `backend::deferred`.
#[derive(Debug, Default)]
pub struct Deferred {
    pub statements: Vec<Vec<u8>>,
    /// They begin a transaction, so nothing of it has reached the server yet.
    pub begins: bool,
}

/// A connection that has logged in.
pub(super) struct Entered {
    pub channel: Channel,
    pub number: u32,
    pub capabilities: Capabilities,
}

/// The response to one of the router's own commands.
#[derive(Debug, Default)]
pub struct OwnAnswer {
    pub wire: Vec<u8>,
    pub summary: Summary,
    pub error: Option<(ErrorCode, String)>,
    pub prepared: Option<vt_wire::prepared::PrepareOk>,
}

impl Connection {
    pub(super) fn new(
        entered: Entered,
        schema: Option<Rc<str>>,
        login: Option<Login>,
        slot: Slot,
    ) -> Box<Self> {
        Box::new(Self {
            channel: entered.channel,
            number: entered.number,
            capabilities: entered.capabilities,
            is_busy: false,
            owner: None,
            settings: Rc::new(Settings::new()),
            schema,
            login,
            was_denied: false,
            insert_id: InsertId::Known(0),
            answered: 0,
            needs_reset: false,
            is_tracked: false,
            statements: Statements::default(),
            outstanding: Vec::new(),
            deferred: Deferred::default(),
            opened: Instant::now(),
            expires: None,
            last_used: Instant::now(),
            slot,
            share: None,
            seat: None,
            killing: None,
            in_use: None,
        })
    }

    /// Sends the commands together and reads a response for each. The caller sets the timeout. If it cancels halfway,
    /// the connection stays marked as busy and is never reused.
    pub async fn exchange(
        &mut self,
        commands: &[u8],
        answers: &[Answer],
    ) -> Result<Vec<OwnAnswer>, ConnectError> {
        self.is_busy = true;
        self.answered = 0;
        self.channel.write(commands).await?;
        let mut own = Vec::with_capacity(answers.len());
        for answer in answers {
            own.push(self.read_own_answer(*answer).await?);
        }
        self.is_busy = false;
        Ok(own)
    }

    /// Runs a query whose answer is short, and returns its rows as text. NULL becomes an empty string.
    pub(super) async fn rows(&mut self, sql: &str) -> Result<Vec<Vec<String>>, ConnectError> {
        let mut wire = Vec::new();
        put_packet(
            &mut wire,
            0,
            &encode_query(sql.as_bytes(), self.capabilities),
        );
        let answer = self.exchange(&wire, &[Answer::Results]).await?.remove(0);
        if let Some((code, message)) = answer.error {
            return Err(ConnectError::Refused { code, message });
        }
        if !answer.summary.has_rows {
            return Ok(Vec::new());
        }
        let text = |it: Option<Vec<u8>>| String::from_utf8_lossy(&it.unwrap_or_default()).into();
        let rows = TextResult::parse(&answer.wire, self.capabilities)?.rows;
        let rows = rows
            .into_iter()
            .map(|it| it.into_iter().map(text).collect());
        Ok(rows.collect())
    }

    pub async fn read_own_answer(&mut self, answer: Answer) -> Result<OwnAnswer, ConnectError> {
        let mut scanner = ResponseScanner::new(answer, self.capabilities);
        let mut own = OwnAnswer::default();
        loop {
            let step = scanner.feed(self.channel.input())?;
            // The definitions after a PREPARE's OK are not kept: they are not needed, and may be many.
            let is_kept = own.prepared.is_none();
            match step.event {
                Some(Event::Err(error)) => {
                    own.error = Some((
                        error.code,
                        String::from_utf8_lossy(error.message).into_owned(),
                    ));
                }
                Some(Event::Prepared(prepared)) => own.prepared = Some(prepared),
                Some(Event::LocalInfile) => {
                    return Err(ConnectError::Protocol(
                        "unexpected request for a LOCAL INFILE file",
                    ));
                }
                _ => {}
            }
            let (consumed, done, has_event) = (step.consumed, step.done, step.event.is_some());
            if is_kept {
                own.wire
                    .extend_from_slice(&self.channel.input()[..consumed]);
            }
            self.channel.consume(consumed);
            if done {
                own.summary = *scanner.summary();
                return Ok(own);
            }
            if own.wire.len() > OWN_PACKET_LENGTH_MAX {
                return Err(ConnectError::Protocol("the server's answer is too long"));
            }
            if !has_event && self.channel.fill().await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }

    /// Lets the connection live for `life`, less up to 25% so that connections do not all expire at once.
    pub(super) fn limit_life(&mut self, life: Duration) {
        let less = life / 64 * (self.number % 16);
        self.expires = self.opened.checked_add(life - less);
    }

    #[inline]
    #[must_use]
    pub fn is_old(&self, now: Instant) -> bool {
        self.expires.is_some_and(|it| now > it)
    }

    /// Records an access-denied error. MySQL reads privileges at login, which may have been before a GRANT.
    pub fn note_error(&mut self, code: ErrorCode) {
        let is_denial = matches!(
            code,
            error_code::DATABASE_ACCESS_DENIED
                | error_code::TABLE_ACCESS_DENIED
                | error_code::COLUMN_ACCESS_DENIED
                | error_code::SPECIFIC_ACCESS_DENIED
                | error_code::ROUTINE_ACCESS_DENIED
        );
        self.was_denied |= is_denial && self.login.is_some();
    }

    /// Whether a new connection with this login would have the same rights, as far as the router can tell.
    #[must_use]
    pub fn has_rights_of(&self, login: Option<&Login>) -> bool {
        !self.was_denied && self.login.as_ref() == login
    }

    /// Whether the connection is between two commands, with no unread input.
    #[must_use]
    pub fn is_at_boundary(&self) -> bool {
        !self.is_busy && self.channel.input().is_empty()
    }
}
