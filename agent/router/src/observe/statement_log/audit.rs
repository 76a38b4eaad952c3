//! The audit log: lines that are neither sampled nor limited per second. A thread of its own writes them, so that a
//! slow log never delays a statement. Lines that do not fit into its queue are dropped and counted.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, SystemTime};

use chrono::{DateTime, SecondsFormat, Utc};
use prometheus_client::metrics::counter::Counter;
use vt_wire::error_code::{self, ErrorCode};

/// The log target by which filters and log shippers select audit lines.
const TARGET: &str = "vt_router::audit";
/// The audit queue's size limit in bytes: about 50,000 lines of short statements.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// How long an idle writer waits before it looks for dropped lines again.
const IDLE_PERIOD: Duration = Duration::from_secs(1);
/// How long a router that stops waits for its last lines.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);
const FLUSH_PERIOD: Duration = Duration::from_millis(5);

/// What is audited besides logins, refusals and DDL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditSettings {
    /// Every statement of these users gets a line. `*` stands for all users.
    pub users: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    Login,
    Refusal,
    Ddl,
    Statement,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditResult {
    Ok,
    Failed,
    /// The line is written before the command's end.
    Started,
    /// The outcome is unknown: the session ended first, or some statement of the same query failed.
    Unknown,
}

/// One line of the audit log. No field holds a SQL literal, or an error message, which may quote one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub began: SystemTime,
    pub event: Event,
    pub outcome: AuditResult,
    pub error: Option<ErrorCode>,
    pub user: String,
    pub client: SocketAddr,
    /// The load balancer whose PROXY header gave the client's address.
    pub proxy: Option<SocketAddr>,
    pub is_encrypted: bool,
    pub connection: u32,
    pub database: String,
    pub command: &'static str,
    pub statement: String,
}

impl Entry {
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.user.len() + self.database.len() + self.statement.capacity()
    }

    /// Logs the entry. Text fields are passed as strings, so that both log formats quote and escape them.
    fn write(&self) {
        let event = match self.event {
            Event::Login => "login",
            Event::Refusal => "refusal",
            Event::Ddl => "ddl",
            Event::Statement => "statement",
        };
        let outcome = match self.outcome {
            AuditResult::Ok => "ok",
            AuditResult::Failed => "failed",
            AuditResult::Started => "started",
            AuditResult::Unknown => "unknown",
        };
        let began = DateTime::<Utc>::from(self.began).to_rfc3339_opts(SecondsFormat::Micros, true);
        tracing::info!(
            target: TARGET,
            event,
            outcome,
            error = self.error,
            user = self.user.as_str(),
            client = %self.client,
            proxy = self.proxy.map(tracing::field::display),
            tls = self.is_encrypted,
            connection = self.connection,
            began = began.as_str(),
            database = self.database.as_str(),
            command = self.command,
            statement = self.statement.as_str(),
            "sql audit"
        );
    }
}

/// Whether an error of the router or of a server says that the user may not do something.
#[must_use]
pub fn denies_access(code: ErrorCode) -> bool {
    const NO_RIGHT_TO_EXPLAIN_VIEW: ErrorCode = 1345;
    /// MySQL also returns this for a view whose definer or invoker lacks a privilege.
    const VIEW_INVALID: ErrorCode = 1356;
    const NO_RIGHT_TO_CREATE_ROUTINE: ErrorCode = 1419;
    const ACCESS_DENIED_WITHOUT_PASSWORD: ErrorCode = 1698;
    const SYSTEM_SCHEMA_DENIED: ErrorCode = 3552;
    const SYSTEM_TABLE_DENIED: ErrorCode = 3554;
    matches!(
        code,
        error_code::DATABASE_ACCESS_DENIED
            | error_code::ACCESS_DENIED
            | error_code::KILL_DENIED
            | error_code::TABLE_ACCESS_DENIED
            | error_code::COLUMN_ACCESS_DENIED
            | error_code::SPECIFIC_ACCESS_DENIED
            | error_code::ROUTINE_ACCESS_DENIED
            | error_code::ACCOUNT_LOCKED
            | NO_RIGHT_TO_EXPLAIN_VIEW
            | VIEW_INVALID
            | NO_RIGHT_TO_CREATE_ROUTINE
            | ACCESS_DENIED_WITHOUT_PASSWORD
            | SYSTEM_SCHEMA_DENIED
            | SYSTEM_TABLE_DENIED
    )
}

/// The audit log of one router. Its thread ends when it is dropped.
#[derive(Debug)]
pub struct Audit {
    settings: AuditSettings,
    queue: Sender<Entry>,
    /// The bytes of the entries that are not written yet.
    queued: Arc<AtomicUsize>,
    bytes_max: usize,
    dropped: Counter,
}

struct Writer {
    queue: Receiver<Entry>,
    queued: Arc<AtomicUsize>,
    dropped: Counter,
}

impl Audit {
    pub fn start(settings: AuditSettings, dropped: Counter) -> io::Result<Self> {
        let (audit, writer) = Self::new(settings, dropped, QUEUE_BYTES_MAX);
        let log = tracing::dispatcher::get_default(Clone::clone);
        let thread = std::thread::Builder::new().name("audit-log".to_owned());
        thread.spawn(move || tracing::dispatcher::with_default(&log, || writer.run()))?;
        Ok(audit)
    }

    fn new(settings: AuditSettings, dropped: Counter, bytes_max: usize) -> (Self, Writer) {
        let (sender, receiver) = channel();
        let writer = Writer {
            queue: receiver,
            queued: Arc::default(),
            dropped: dropped.clone(),
        };
        let audit = Self {
            settings,
            queue: sender,
            queued: Arc::clone(&writer.queued),
            bytes_max,
            dropped,
        };
        (audit, writer)
    }

    #[must_use]
    pub fn logs_all_of(&self, user: &str) -> bool {
        self.settings.users.iter().any(|it| it == "*" || it == user)
    }

    /// Queues a line without blocking. A quarter of the queue is reserved for logins, refusals and DDL.
    pub fn put(&self, entry: Entry) {
        let bytes_max = match entry.event {
            Event::Statement => self.bytes_max / 4 * 3,
            Event::Login | Event::Refusal | Event::Ddl => self.bytes_max,
        };
        let more = |queued: usize| Some(queued + entry.bytes()).filter(|it| *it <= bytes_max);
        let room = self
            .queued
            .try_update(Ordering::Relaxed, Ordering::Relaxed, more);
        if room.is_err() || self.queue.send(entry).is_err() {
            self.dropped.inc();
        }
    }

    /// Waits until the queue is empty, for a short time.
    pub async fn flush(&self) {
        let emptied = async {
            while self.queued.load(Ordering::Relaxed) > 0 {
                tokio::time::sleep(FLUSH_PERIOD).await;
            }
        };
        // A timeout is not logged, because the log itself is blocked.
        let _ = tokio::time::timeout(FLUSH_TIME_MAX, emptied).await;
    }
}

impl Writer {
    fn run(self) {
        if !tracing::enabled!(target: TARGET, tracing::Level::INFO) {
            tracing::error!("the filter in [log] hides the SQL audit log; add {TARGET}=info to it");
        }
        let (mut reported, mut reported_at) = (0, None::<std::time::Instant>);
        loop {
            let next = self.queue.recv_timeout(IDLE_PERIOD);
            let total = self.dropped.get();
            // Under overload lines are dropped all the time, and a report for each would double the load.
            let is_due =
                || next.is_err() || reported_at.is_none_or(|it| it.elapsed() >= IDLE_PERIOD);
            if total > reported && is_due() {
                let dropped = total - reported;
                tracing::warn!(target: TARGET, dropped, total, "sql audit lines were dropped");
                (reported, reported_at) = (total, Some(std::time::Instant::now()));
            }
            match next {
                Ok(entry) => {
                    entry.write();
                    self.queued.fetch_sub(entry.bytes(), Ordering::Relaxed);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Seek as _};

    use super::*;

    fn entry(event: Event) -> Entry {
        Entry {
            began: SystemTime::UNIX_EPOCH,
            event,
            outcome: AuditResult::Ok,
            error: None,
            user: "a\" event=\"ddl\"\nb".to_owned(),
            client: ([192, 0, 2, 7], 9).into(),
            proxy: None,
            is_encrypted: false,
            connection: 1,
            database: String::new(),
            command: "Query",
            statement: String::new(),
        }
    }

    #[test]
    fn a_full_queue_drops_statements_first_and_reports_the_count() {
        let (dropped, room) = (Counter::default(), 4 * entry(Event::Ddl).bytes());
        let (audit, writer) = Audit::new(AuditSettings::default(), dropped.clone(), room);
        for event in [[Event::Statement; 5], [Event::Login; 5]].concat() {
            audit.put(entry(event));
        }
        assert_eq!(dropped.get(), 6);
        drop(audit);
        let mut file = tempfile::tempfile().unwrap();
        let log = tracing_subscriber::fmt().with_ansi(false);
        let log = log.with_writer(file.try_clone().unwrap()).finish();
        tracing::subscriber::with_default(log, || writer.run());
        let mut text = String::new();
        file.rewind().unwrap();
        file.read_to_string(&mut text).unwrap();
        let count = |part: &str| text.matches(part).count();
        assert_eq!((count("\n"), count("dropped=6 total=6")), (5, 1), "{text}");
        let events = ["statement", "login", "ddl"].map(|it| count(&format!("event=\"{it}\"")));
        assert_eq!(events, [3, 1, 0], "{text}");
    }
}
