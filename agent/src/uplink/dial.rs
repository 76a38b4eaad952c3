//! Opens connections to coordinators. A caller waits only briefly for one member, because another may be the leader. The
//! TLS handshake goes on meanwhile, and the next call for that member takes it over. If each call began anew, a distant
//! or busy member could never be reached, and the wasted handshakes would keep it busy.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use tonic::{
    Status,
    transport::{Channel, Endpoint as Dial},
};
use vt_proto::topology::Endpoint;
use vt_tls::{
    dial::{DialError, connect_patiently, explain},
    live::Live,
};

/// How long one call waits, and how long a member's host may take to accept the TCP connection.
const WAIT: Duration = Duration::from_millis(500);
/// How long a finished connection is kept for the next call. That exceeds a round over five silent members.
const KEPT: Duration = Duration::from_secs(5);

type Outcome = Option<Result<Channel, DialError>>;

/// A connection that is being opened, or that waits for a caller.
struct Attempt {
    keepalive: Duration,
    outcome: watch::Receiver<Outcome>,
    task: AbortOnDropHandle<()>,
}

/// Connects with the agent's certificate or, without one, in plaintext.
pub(super) struct Dialer {
    tls: Option<Live>,
    attempts: Mutex<BTreeMap<(String, u16), Attempt>>,
}

impl Dialer {
    pub(super) fn new(tls: Option<Live>) -> Self {
        let attempts = Mutex::default();
        Self { tls, attempts }
    }

    /// A member that disappears silently is noticed after twice `keepalive`: the ping interval plus its timeout.
    pub(super) async fn dial(
        &self,
        member: &Endpoint,
        keepalive: Duration,
    ) -> Result<Channel, Status> {
        let connecting = Box::pin(connect(member.clone(), self.tls.clone(), keepalive));
        self.wait(member, keepalive, connecting).await
    }

    /// Runs `connecting` only if no earlier attempt can be taken over.
    async fn wait(
        &self,
        member: &Endpoint,
        keepalive: Duration,
        connecting: impl Future<Output = Result<Channel, DialError>> + Send + 'static,
    ) -> Result<Channel, Status> {
        let earlier = self.attempts().remove(&key(member));
        let mut attempt = earlier
            .filter(|it| it.keepalive == keepalive && it.is_usable())
            .unwrap_or_else(|| Attempt::start(keepalive, connecting));
        let outcome = async {
            attempt
                .outcome
                .wait_for(Option::is_some)
                .await
                .ok()?
                .clone()
        };
        let text = |why: &str| format!("{}:{}: {why}", member.host, member.port);
        let Ok(Some(connected)) = timeout(WAIT, outcome).await else {
            self.attempts().insert(key(member), attempt);
            return Err(Status::deadline_exceeded(text(
                "the connection attempt timed out",
            )));
        };
        connected.map_err(|error| match error {
            DialError { is_busy: true, .. } => Status::resource_exhausted(text(&error.what)),
            DialError { what, .. } => Status::unavailable(text(&what)),
        })
    }

    fn attempts(&self) -> MutexGuard<'_, BTreeMap<(String, u16), Attempt>> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Attempt {
    fn start(
        keepalive: Duration,
        connecting: impl Future<Output = Result<Channel, DialError>> + Send + 'static,
    ) -> Self {
        let (sender, outcome) = watch::channel(None);
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            sender.send_replace(Some(connecting.await));
            sleep(KEPT).await;
            // Closes the connection, which no caller has taken.
            sender.send_replace(None);
        }));
        Self {
            keepalive,
            outcome,
            task,
        }
    }

    /// A busy member's refusal is passed on even if it comes late, or the caller would never leave it alone.
    fn is_usable(&self) -> bool {
        let has_failed = matches!(&*self.outcome.borrow(), Some(Err(it)) if !it.is_busy);
        !self.task.is_finished() && !has_failed
    }
}

pub(super) fn key(member: &Endpoint) -> (String, u16) {
    (member.host.clone(), member.port)
}

async fn connect(
    member: Endpoint,
    tls: Option<Live>,
    keepalive: Duration,
) -> Result<Channel, DialError> {
    let host = if member.host.contains(':') {
        format!("[{}]", member.host)
    } else {
        member.host.clone()
    };
    let endpoint = Dial::from_shared(format!("http://{host}:{}", member.port))
        .map_err(|error| explain(&error))?
        .connect_timeout(WAIT)
        .http2_keep_alive_interval(keepalive)
        .keep_alive_timeout(keepalive)
        .keep_alive_while_idle(true)
        .tcp_nodelay(true);
    let connected = connect_patiently(endpoint, tls.as_ref()).await;
    let distrusted = connected.as_ref().err().filter(|error| error.refused);
    tell(&member, distrusted.map(|error| error.what.as_str()));
    connected
}

/// The last TLS trust error logged for each member, so that constant retries log each reason only once.
static TOLD: Mutex<BTreeMap<(String, u16), String>> = Mutex::new(BTreeMap::new());
/// The most coordinators for which a logged TLS error is remembered. A configuration names only a handful.
const TOLD_MAX: usize = 64;

fn tell(member: &Endpoint, distrust: Option<&str>) {
    let key = key(member);
    let mut told = TOLD.lock().unwrap_or_else(PoisonError::into_inner);
    let Some(why) = distrust else {
        told.remove(&key);
        return;
    };
    if told.get(&key).is_some_and(|before| before == why) || told.len() >= TOLD_MAX {
        return;
    }
    tracing::error!(member = %member.host, port = member.port, why, "a coordinator and this agent do not trust each other");
    told.insert(key, why.to_owned());
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    fn member() -> Endpoint {
        Endpoint {
            host: "127.0.0.1".into(),
            port: 1,
        }
    }

    fn channel() -> Channel {
        Dial::from_static("http://127.0.0.1:1").connect_lazy()
    }

    fn failure(what: &str, is_busy: bool) -> Result<Channel, DialError> {
        Err(DialError {
            what: what.to_owned(),
            refused: false,
            is_busy,
        })
    }

    #[tokio::test]
    async fn a_late_refusal_of_a_busy_member_reaches_the_next_call() {
        let dialer = after_a_slow_handshake(failure("full", true)).await;
        let dialed = dialer.wait(&member(), KEPT, async { Ok(channel()) }).await;
        assert_eq!(dialed.unwrap_err().code(), tonic::Code::ResourceExhausted);
        assert!(begins_anew(&dialer, KEPT).await);
    }

    /// A dialer whose first call has timed out, and the handshake of that call has then ended in this way.
    async fn after_a_slow_handshake(outcome: Result<Channel, DialError>) -> Dialer {
        let (dialer, (finish, finished)) = (Dialer::new(None), oneshot::channel());
        let connecting = async { finished.await.unwrap() };
        let error = dialer.wait(&member(), KEPT, connecting).await.unwrap_err();
        assert_eq!(error.code(), tonic::Code::DeadlineExceeded);
        finish.send(outcome).unwrap();
        let mut seen = dialer.attempts()[&key(&member())].outcome.clone();
        seen.wait_for(Option::is_some).await.unwrap();
        dialer
    }

    async fn begins_anew(dialer: &Dialer, keepalive: Duration) -> bool {
        let connecting = async { failure("new", false) };
        let dialed = dialer.wait(&member(), keepalive, connecting).await;
        dialed.is_err_and(|it| it.message() == "127.0.0.1:1: new")
    }

    #[tokio::test]
    async fn the_next_call_takes_over_a_slow_handshake_once() {
        let dialer = after_a_slow_handshake(Ok(channel())).await;
        assert!(!begins_anew(&dialer, KEPT).await);
        assert!(begins_anew(&dialer, KEPT).await);
    }

    #[tokio::test]
    async fn a_failed_attempt_or_one_with_another_ping_interval_is_not_taken_over() {
        let failed = after_a_slow_handshake(failure("old", false)).await;
        assert!(begins_anew(&failed, KEPT).await);
        let connected = after_a_slow_handshake(Ok(channel())).await;
        assert!(begins_anew(&connected, WAIT).await);
    }

    #[tokio::test]
    async fn a_connection_that_nobody_takes_over_is_closed() {
        let dialer = after_a_slow_handshake(Ok(channel())).await;
        let mut outcome = dialer.attempts()[&key(&member())].outcome.clone();
        outcome.wait_for(Option::is_none).await.unwrap();
        assert!(begins_anew(&dialer, KEPT).await);
    }
}
