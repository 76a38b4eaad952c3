//! Exports statement spans to an OpenTelemetry collector: a bounded queue, and the task that drains it.
//!
//! Finishing a span never blocks: if the queue is full or the collector times out, the span is counted and dropped.

mod message;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::transport::{Channel, Endpoint as Target};
use vt_proto::topology::Endpoint;
use vt_sql::{LexOptions, TraceParent};

/// The most spans that wait to be sent. They take a few megabytes.
const QUEUE_LENGTH_MAX: usize = 4_096;
/// The most spans per message. With 1 KB of SQL each, that is well below the 4 MiB that collectors accept.
const BATCH_LENGTH_MAX: usize = 512;
/// How long the first span of a batch waits for more spans.
const GATHER_TIME: Duration = Duration::from_secs(1);
const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
/// The timeout for sending one message to the collector. After it the message is retried.
const SEND_TIME_MAX: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long an undelivered message is retried. Then it is dropped, because newer spans are worth more.
const TRY_TIME_MAX: Duration = Duration::from_secs(30);
/// How long the remaining spans may take to send at shutdown.
const LAST_TIME_MAX: Duration = Duration::from_secs(2);

/// One statement, from its arrival at the router to the end of its answer.
#[derive(Debug)]
pub struct Span {
    /// The trace id and this span's id.
    pub own: TraceParent,
    /// The id of the client's parent span.
    pub parent: Option<[u8; 8]>,
    pub begun: SystemTime,
    pub elapsed: Duration,
    /// The name of the command, unless it is a plain text query.
    pub operation: Option<&'static str>,
    /// The SQL without literals; empty if it is not known.
    pub text: Vec<u8>,
    /// The lexer options for `text`.
    pub lex: LexOptions,
    pub database: String,
    /// The server that got the statement; `None` if no server did.
    pub server: Option<Server>,
    /// How many times the statement was sent to a server.
    pub attempts: u32,
    /// The time spent waiting for a server connection, summed over all attempts.
    pub waited: Duration,
    /// The microseconds of `waited` spent waiting for a primary, or throttled before a switchover.
    held_us: AtomicU64,
    pub problem: Option<Problem>,
}

/// The server that a statement was sent to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    pub endpoint: Endpoint,
    /// The role in which the server was used, such as `primary`.
    pub role: &'static str,
    /// The connection id on the server.
    pub connection: u32,
}

/// Why a statement got no response, or an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Problem {
    /// The server's own error.
    Server(u16),
    /// An error that the router made.
    Router(u16),
    ClientGone,
}

impl Span {
    #[must_use]
    pub fn new(own: TraceParent, parent: Option<[u8; 8]>) -> Self {
        Self {
            own,
            parent,
            begun: SystemTime::now(),
            elapsed: Duration::ZERO,
            operation: None,
            text: Vec::new(),
            lex: LexOptions::default(),
            database: String::new(),
            server: None,
            attempts: 0,
            waited: Duration::ZERO,
            held_us: AtomicU64::new(0),
            problem: None,
        }
    }

    /// Adds to the time that the statement waited for a primary.
    pub fn hold(&self, time: Duration) {
        let time_us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.held_us.fetch_add(time_us, Ordering::Relaxed);
    }

    fn held(&self) -> Duration {
        Duration::from_micros(self.held_us.load(Ordering::Relaxed)).min(self.waited)
    }
}

#[derive(Debug, Clone, Default)]
struct Metrics {
    sent: Counter,
    lost: Counter,
}

/// The sending end of the queue of finished spans.
#[derive(Debug, Clone)]
pub struct Outlet {
    queue: mpsc::Sender<Span>,
    metrics: Metrics,
}

impl Outlet {
    /// Queues a span without blocking. If the queue is full, the span is counted as lost.
    pub fn put(&self, span: Span) {
        if self.queue.try_send(span).is_err() {
            self.metrics.lost.inc();
        }
    }
}

/// The receiving end of the span queue, which sends the spans to the collector.
pub struct Delivery {
    collector: String,
    /// This router's instance name, as reported to the collector.
    instance: String,
    client: TraceServiceClient<Channel>,
    queue: mpsc::Receiver<Span>,
    metrics: Metrics,
    /// The last message could not be delivered, and a warning has been logged.
    is_failing: bool,
}

/// Why a message could not be delivered to the collector.
struct Unsent {
    reason: String,
    /// Whether the failure is transient, so that a retry may succeed.
    passes: bool,
}

/// Creates the span queue and a client for `collector`, which need not be running yet. Needs a tokio runtime.
pub fn open(
    collector: &Endpoint,
    instance: String,
    registry: &mut Registry,
) -> anyhow::Result<(Outlet, Delivery)> {
    let metrics = Metrics::default();
    let (sent, lost) = (metrics.sent.clone(), metrics.lost.clone());
    registry.register("spans_sent", "Spans that the collector accepted", sent);
    let help = "Spans dropped because the queue was full or the collector did not accept them";
    registry.register("spans_lost", help, lost);
    let collector = format!("{}:{}", collector.host, collector.port);
    let target = Target::from_shared(format!("http://{collector}"))
        .with_context(|| format!("{collector} is not a valid address"))?
        .connect_timeout(CONNECT_TIME_MAX);
    let (sender, receiver) = mpsc::channel(QUEUE_LENGTH_MAX);
    let outlet = Outlet {
        queue: sender,
        metrics: metrics.clone(),
    };
    let delivery = Delivery {
        collector,
        instance,
        client: TraceServiceClient::new(target.connect_lazy()),
        queue: receiver,
        metrics,
        is_failing: false,
    };
    Ok((outlet, delivery))
}

impl Delivery {
    /// Sends queued spans until cancelled, then briefly tries to send the remaining ones.
    pub async fn run(mut self, cancel: CancellationToken) {
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                () = cancel.cancelled() => break,
                () = gather(&mut self.queue, &mut batch) => {}
            }
            if batch.is_empty() {
                // The queue is closed, so no more spans can arrive.
                return;
            }
            tokio::select! {
                () = cancel.cancelled() => break,
                () = self.deliver(&batch) => batch.clear(),
            }
        }
        self.finish(batch).await;
    }

    /// Retries a batch until the collector accepts it, the error is permanent, or the time limit is reached.
    async fn deliver(&mut self, batch: &[Span]) {
        let until = Instant::now() + TRY_TIME_MAX;
        while let Err(unsent) = self.send(batch).await {
            if !std::mem::replace(&mut self.is_failing, true) {
                let (collector, reason) = (&self.collector, unsent.reason);
                tracing::warn!(%collector, %reason, "the trace collector is not accepting spans");
            }
            if !unsent.passes || Instant::now() >= until {
                self.metrics.lost.inc_by(batch.len() as u64);
                return;
            }
            sleep(RETRY_PAUSE).await;
        }
        if std::mem::take(&mut self.is_failing) {
            tracing::info!(collector = %self.collector, "the trace collector is accepting spans again");
        }
    }

    /// Sends a batch once, and counts the spans that the collector accepted.
    async fn send(&mut self, batch: &[Span]) -> Result<(), Unsent> {
        let request = message::request(&self.instance, batch);
        let answer = match timeout(SEND_TIME_MAX, self.client.export(request)).await {
            Ok(Ok(answer)) => answer.into_inner(),
            Ok(Err(status)) => {
                return Err(Unsent {
                    reason: format!("{}: {}", status.code(), status.message()),
                    passes: passes(status.code()),
                });
            }
            Err(_) => {
                return Err(Unsent {
                    reason: format!("no answer within {} s", SEND_TIME_MAX.as_secs()),
                    passes: true,
                });
            }
        };
        let rejected = answer.partial_success.map_or(0, |it| it.rejected_spans);
        let rejected = u64::try_from(rejected).unwrap_or(0).min(batch.len() as u64);
        self.metrics.lost.inc_by(rejected);
        self.metrics.sent.inc_by(batch.len() as u64 - rejected);
        Ok(())
    }

    /// Sends the remaining spans at shutdown. Those that the collector does not accept promptly are lost.
    async fn finish(mut self, mut left: Vec<Span>) {
        while let Ok(span) = self.queue.try_recv() {
            left.push(span);
        }
        let until = Instant::now() + LAST_TIME_MAX;
        let mut lost = 0;
        for batch in left.chunks(BATCH_LENGTH_MAX) {
            if !matches!(timeout_at(until, self.send(batch)).await, Ok(Ok(()))) {
                lost += batch.len();
            }
        }
        if lost > 0 {
            self.metrics.lost.inc_by(lost as u64);
            tracing::warn!(collector = %self.collector, lost, "the last spans could not be sent to the trace collector");
        }
    }
}

/// Waits for one span, then briefly for more. The batch stays empty if the queue is closed.
async fn gather(queue: &mut mpsc::Receiver<Span>, batch: &mut Vec<Span>) {
    if queue.recv_many(batch, BATCH_LENGTH_MAX).await == 0 {
        return;
    }
    let fill = async {
        while batch.len() < BATCH_LENGTH_MAX {
            let room = BATCH_LENGTH_MAX - batch.len();
            if queue.recv_many(batch, room).await == 0 {
                return;
            }
        }
    };
    // The wait ends early when the batch is full.
    let _ = timeout(GATHER_TIME, fill).await;
}

/// Whether OTLP allows a retry after this status code. After any other, the same message would fail again.
fn passes(code: Code) -> bool {
    matches!(
        code,
        Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::OutOfRange
            | Code::Unavailable
            | Code::DataLoss
    )
}

#[cfg(test)]
mod tests;
