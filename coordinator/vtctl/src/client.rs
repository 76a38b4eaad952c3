//! The client of the admin API. It finds the leader, follows leader changes and retries retryable errors, all within
//! one timeout. Every write carries a request id, so a retried write is applied once.

use std::{
    error::Error as _,
    time::{Duration, Instant},
};

use tonic::{
    Code, Request, Response, Status,
    transport::{Channel, Endpoint},
};
pub use vt_proto::wire::{
    admin_client::AdminClient, backups_client::BackupsClient,
    certificates_client::CertificatesClient, on_call_client::OnCallClient,
    records_client::RecordsClient, workflows_client::WorkflowsClient,
};
use vt_tls::{
    dial::{DialError, connect},
    files::TlsFiles,
};

use crate::failure::{Failure, Kind};
use vt_proto::{LEADER_KEY, RETRYABLE_KEY};

/// The timeout for connecting to one member. It is short, because other members may be alive.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of one attempt. It exceeds the leader's own limit for a proposal, so that its answer arrives.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between attempts grows from `BACKOFF_MIN` to `BACKOFF_MAX`. An election takes about a second.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(800);
/// The size limit of an answer: far above the largest planned topology list, far below a host's memory.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The generated client of one gRPC service of the admin API.
pub trait Service {
    fn on(channel: Channel) -> Self;
}

macro_rules! services {
    ($($client:ident),+) => {$(
        impl Service for $client<Channel> {
            fn on(channel: Channel) -> Self {
                Self::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
            }
        }
    )+};
}
services! { AdminClient, BackupsClient, CertificatesClient, OnCallClient, RecordsClient, WorkflowsClient }

/// A client that sends requests to the current leader.
pub struct Client {
    addresses: Vec<String>,
    /// The client's TLS certificate files. None without TLS.
    tls: Option<TlsFiles>,
    timeout: Duration,
    /// A longer timeout for the answer, for slow calls.
    patience: Option<Duration>,
    /// The number of consecutive members that rejected our certificate, or whose certificate we rejected.
    distrust: usize,
    /// Whether a coordinator has taken the request, but not answered in time.
    was_slow: bool,
    /// The member that answered last, and the connection to it.
    connected: Option<(String, Channel)>,
    /// Which of `addresses` is tried next.
    next: usize,
}

/// What to do after a failed attempt to call a coordinator.
enum Verdict {
    /// Retry at this address, which is the leader's.
    Follow(String),
    /// Another attempt may succeed.
    Retry(String),
    Final(Failure),
}

impl Client {
    /// A client of the coordinators at these addresses (`host:port`); connects on first use.
    pub fn new(addresses: Vec<String>, tls: Option<TlsFiles>, timeout: Duration) -> Self {
        assert!(!addresses.is_empty(), "a client needs at least one address");
        Self {
            addresses,
            tls,
            timeout,
            patience: None,
            distrust: 0,
            was_slow: false,
            connected: None,
            next: 0,
        }
    }

    /// Allows more time for the answer to a slow call. Finding the leader keeps the usual timeout.
    #[must_use]
    pub fn patient(mut self, patience: Duration) -> Self {
        self.patience = Some(patience);
        self
    }

    /// Sends a request to the leader. `send` is the method of the RPC, such as `AdminClient::get_cluster`.
    pub async fn call<S: Service, Q: Clone, A>(
        &mut self,
        request: Q,
        send: impl AsyncFn(&mut S, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, Failure> {
        let deadline = Instant::now() + self.timeout;
        let mut backoff = BACKOFF_MIN;
        let mut follow = None;
        loop {
            let attempt = self.attempt(request.clone(), &send, follow.take(), deadline);
            let (pause, why) = match attempt.await {
                Ok(answer) => return Ok(answer),
                Err(Verdict::Final(failure)) => return Err(failure),
                Err(Verdict::Follow(leader)) => {
                    let why = format!("a coordinator named {leader} as the leader");
                    follow = Some(leader);
                    (BACKOFF_MIN, why)
                }
                Err(Verdict::Retry(why)) => (backoff, why),
            };
            if Instant::now() + pause >= deadline {
                return Err(self.unreachable(&why));
            }
            tokio::time::sleep(pause).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    async fn attempt<S: Service, Q, A>(
        &mut self,
        request: Q,
        send: &impl AsyncFn(&mut S, Request<Q>) -> Result<Response<A>, Status>,
        leader: Option<String>,
        deadline: Instant,
    ) -> Result<A, Verdict> {
        let (address, channel) = self.connection(leader).await?;
        let limit = deadline
            .saturating_duration_since(Instant::now())
            .min(ATTEMPT_TIMEOUT);
        let limit = self.patience.unwrap_or(limit);
        let mut request = Request::new(request);
        request.set_timeout(limit);
        let mut service = S::on(channel.clone());
        // The small extra time lets the member's own deadline error arrive.
        let answer = tokio::time::timeout(limit + BACKOFF_MIN, send(&mut service, request)).await;
        self.was_slow = match &answer {
            Ok(Ok(_)) => false,
            Ok(Err(status)) => matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled),
            Err(_) => true,
        };
        match answer {
            Ok(Ok(answer)) => {
                self.connected = Some((address, channel));
                Ok(answer.into_inner())
            }
            Ok(Err(status)) => Err(judge(&address, &status)),
            Err(_) => Err(Verdict::Retry(format!("{address} did not answer in time"))),
        }
    }

    /// The connection to use: to the named leader, else the one that worked, else the next member in turn.
    async fn connection(&mut self, leader: Option<String>) -> Result<(String, Channel), Verdict> {
        let connected = self.connected.take();
        let address = match (leader, connected) {
            (None, Some(connected)) => return Ok(connected),
            (Some(leader), _) => leader,
            (None, None) => {
                self.next += 1;
                self.addresses[(self.next - 1) % self.addresses.len()].clone()
            }
        };
        match open(&address, self.tls.as_ref()).await {
            Ok(channel) => {
                self.distrust = 0;
                Ok((address, channel))
            }
            Err(error) if error.refused => {
                self.distrust += 1;
                if self.distrust < self.addresses.len() {
                    return Err(Verdict::Retry(format!("{address}: {}", error.what)));
                }
                // TLS has failed with every member, so retrying will not help.
                Err(Verdict::Final(distrusted(&address, &error)))
            }
            Err(error) => Err(Verdict::Retry(format!("{address}: {}", error.what))),
        }
    }

    fn unreachable(&self, why: &str) -> Failure {
        let seconds = self.timeout.as_secs_f32();
        let members = self.addresses.join(", ");
        if self.was_slow {
            let message = format!(
                "the coordinators {members} did not finish the request within {seconds} s: {why}"
            );
            return Failure::new(Kind::Unreachable, message).next(
                "they may be waiting for a host that is down, which `vtctl status` would show; or raise --timeout",
            );
        }
        let message =
            format!("found no leader among the coordinators {members} within {seconds} s: {why}");
        Failure::new(Kind::Unreachable, message).next(
            "check that a majority of the coordinators is running (`vtctl local status` for a local cluster), that --coordinators lists them, and that --tls-dir is set if they use TLS; or raise --timeout",
        )
    }
}

async fn open(address: &str, tls: Option<&TlsFiles>) -> Result<Channel, DialError> {
    let failed = |what: String| DialError {
        what,
        refused: false,
        is_busy: false,
    };
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|_| failed("invalid coordinator address: use host:port".to_owned()))?;
    let connecting = connect(endpoint.connect_timeout(CONNECT_TIMEOUT), tls);
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
    connected.unwrap_or_else(|_| Err(failed("timed out while connecting".to_owned())))
}

fn distrusted(address: &str, error: &DialError) -> Failure {
    let message = format!("{address}: {}", error.what);
    Failure::new(Kind::Refused, message).next(
        "check that --tls-dir (VT_TLS_DIR) holds a certificate, key and CA of this cluster; `vtctl pki show` lists the issued certificates",
    )
}

/// A connection to one coordinator, whether it leads or not.
pub async fn dial(address: &str, tls: Option<&TlsFiles>) -> Result<Channel, Failure> {
    open(address, tls).await.map_err(|error| {
        if error.refused {
            distrusted(address, &error)
        } else {
            Failure::new(Kind::Unreachable, format!("{address}: {}", error.what))
                .next("check the address, and that a coordinator is running there")
        }
    })
}

/// Converts the error of a coordinator that was addressed directly, without following the leader.
pub fn failure_of(address: &str, status: &Status) -> Failure {
    match judge(address, status) {
        Verdict::Final(failure) => failure,
        Verdict::Retry(why) => Failure::new(Kind::Unreachable, why),
        Verdict::Follow(leader) => {
            Failure::new(Kind::Refused, format!("{address} is not the leader"))
                .next(format!("send the command to {leader}"))
        }
    }
}

/// A new request id for a write. All retries of the write use the same one.
pub fn request_id() -> String {
    format!("vtctl-{:032x}", rand::random::<u128>())
}

fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

fn judge(address: &str, status: &Status) -> Verdict {
    let text = |key| {
        status
            .metadata()
            .get(key)
            .and_then(|value| value.to_str().ok())
    };
    if let Some(leader) = text(LEADER_KEY).filter(|leader| !leader.is_empty()) {
        return Verdict::Follow(leader.to_owned());
    }
    // A status with a source error was created by the client, not the server: the connection broke.
    let broken = status.source().is_some();
    let late = matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled
    );
    if broken || late || text(RETRYABLE_KEY) == Some("true") {
        let why = status
            .source()
            .map_or_else(|| status.message().to_owned(), root_cause);
        return Verdict::Retry(format!("{address}: {why}"));
    }
    let kind = match status.code() {
        Code::NotFound => Kind::NotFound,
        Code::InvalidArgument => Kind::Usage,
        Code::AlreadyExists | Code::Aborted | Code::FailedPrecondition | Code::PermissionDenied => {
            Kind::Refused
        }
        _ => Kind::Failed,
    };
    Verdict::Final(Failure::new(kind, status.message()))
}

#[cfg(test)]
mod tests {
    use tonic::metadata::MetadataMap;

    use super::*;

    fn with(code: Code, key: &'static str, value: &str) -> Status {
        let mut metadata = MetadataMap::new();
        metadata.insert(key, value.parse().unwrap());
        Status::with_metadata(code, "why", metadata)
    }

    #[test]
    fn each_grpc_error_leads_to_a_redirect_a_retry_or_a_failure() {
        let shown = |status: &Status| match judge("a:1", status) {
            Verdict::Follow(leader) => format!("follow {leader}"),
            Verdict::Retry(why) => format!("retry {why}"),
            Verdict::Final(failure) => format!("{:?} {failure}", failure.kind),
        };
        let cases = [
            (
                with(Code::FailedPrecondition, LEADER_KEY, "b:2"),
                "follow b:2",
            ),
            (
                with(Code::FailedPrecondition, LEADER_KEY, ""),
                "Refused why",
            ),
            (
                with(Code::Internal, RETRYABLE_KEY, "true"),
                "retry a:1: why",
            ),
            (Status::unavailable("why"), "retry a:1: why"),
            (Status::deadline_exceeded("why"), "retry a:1: why"),
            (Status::not_found("why"), "NotFound why"),
            (Status::invalid_argument("why"), "Usage why"),
            (Status::already_exists("why"), "Refused why"),
            (Status::aborted("why"), "Refused why"),
            (Status::permission_denied("why"), "Refused why"),
            (Status::internal("why"), "Failed why"),
        ];
        for (status, expected) in cases {
            assert_eq!(shown(&status), expected);
        }
    }

    #[tokio::test]
    async fn a_call_without_a_listening_coordinator_fails_as_unreachable_within_the_timeout() {
        let address = vt_kit::ports::address().to_string();
        let mut client = Client::new(vec![address.clone()], None, Duration::from_millis(200));
        let request = vt_proto::wire::GetClusterRequest { stale: false };
        let failure = client
            .call(request, AdminClient::get_cluster)
            .await
            .unwrap_err();
        assert_eq!(failure.kind, Kind::Unreachable);
        assert!(failure.message.contains(&address), "{failure}");
    }
}
