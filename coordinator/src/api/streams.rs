//! The open agent streams, one for each alias. A new stream from the same host replaces the old one; another host must
//! wait until the first is silent. Operators' requests to an agent use its stream.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use vt_proto::{
    ids::TabletAlias,
    report::Report,
    topology::Endpoint,
    wire::{AgentAnswer, AgentRequest, agent_request::What},
};

use super::{
    error,
    passwords::Passwords,
    requests::{RequestSender, Requests, channel},
};

/// After this long without a report that was due, another host may take over the alias.
const HELD: Duration = Duration::from_secs(3);

/// The limit of requests queued for one agent, and also of unanswered ones. Many schema changes may be checked at once.
const ASKS_MAX: usize = 16;
/// The timeout for an agent to read a piece of a file: longer than a busy disk takes, shorter than `vtctl` waits.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);
/// The timeout for a workflow's check, which reads every table of a keyspace. The agent gives up a little sooner.
const CHECK_TIMEOUT: Duration = Duration::from_secs(95);

/// Identifies an agent by its host's boot and its mysqld. The data directory's lock allows only one agent per mysqld.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Origin {
    boot_id: String,
    mysql: Endpoint,
}

struct OpenStream {
    origin: Origin,
    number: u64,
    last_report: Instant,
    taken_over: CancellationToken,
    requests: RequestSender,
}

#[derive(Default)]
struct Inner {
    next: u64,
    open: BTreeMap<TabletAlias, OpenStream>,
}

/// The open streams of this member.
#[derive(Default)]
pub struct Streams {
    inner: Mutex<Inner>,
    /// Passwords of followed servers, which reach agents only over their streams.
    pub passwords: Passwords,
}

/// One stream's exclusive claim on its alias.
pub struct Claim {
    pub alias: TabletAlias,
    number: u64,
    /// Cancelled when a newer stream of the same agent takes over.
    pub taken_over: CancellationToken,
    pub requests: Requests,
}

impl Streams {
    /// Claims the alias in a stream's first report. The error names the current owner.
    pub fn claim(&self, report: &Report, now: Instant) -> Result<Claim, String> {
        let alias = report.tablet.alias.clone();
        let origin = Origin {
            boot_id: report.boot_id.clone(),
            mysql: report.tablet.mysql.clone(),
        };
        let mut inner = self.lock();
        if let Some(open) = inner.open.get(&alias) {
            if open.origin != origin && now.duration_since(open.last_report) < HELD {
                let Endpoint { host, port } = &open.origin.mysql;
                return Err(format!(
                    "the agent of the mysqld at {host}:{port} is already connected as {alias}: give one of the two another alias"
                ));
            }
            open.taken_over.cancel();
        }
        inner.next += 1;
        let number = inner.next;
        let taken_over = CancellationToken::new();
        let (sender, requests) = channel(ASKS_MAX);
        let open = OpenStream {
            origin,
            number,
            last_report: now,
            taken_over: taken_over.clone(),
            requests: sender,
        };
        inner.open.insert(alias.clone(), open);
        Ok(Claim {
            alias,
            number,
            taken_over,
            requests,
        })
    }

    /// Sends a request to the agent of one tablet, and waits for the answer. The agent's error becomes the status.
    pub async fn ask(&self, alias: &TabletAlias, what: What) -> Result<AgentAnswer, Status> {
        let limit = match what {
            What::CheckWorkflow(_) | What::SaveLost(_) | What::ReadCommitSteps(_) => CHECK_TIMEOUT,
            _ => ANSWER_TIMEOUT,
        };
        let request = AgentRequest {
            what: Some(what),
            ..AgentRequest::default()
        };
        let sent = self
            .lock()
            .open
            .get(alias)
            .and_then(|it| it.requests.send(request));
        let Some(answered) = sent else {
            return Err(error::retry(format!(
                "the agent of {alias} is not connected to the leader, or is busy with another request"
            )));
        };
        let answer = timeout(limit, answered).await.map_err(|_| {
        Status::failed_precondition(format!(
            "the agent of {alias} did not answer within {} s: its disk may hang, or its release may lack this request",
            limit.as_secs()
        ))
    })?;
        let answer =
            answer.map_err(|_| error::retry(format!("the agent of {alias} has disconnected")))?;
        match answer.error {
            Some(why) => Err(Status::failed_precondition(format!("{alias}: {why}"))),
            None => Ok(answer),
        }
    }

    /// Notes that the stream brought a report.
    pub fn heard(&self, claim: &Claim, now: Instant) {
        let mut inner = self.lock();
        let open = inner.open.get_mut(&claim.alias);
        if let Some(open) = open.filter(|open| open.number == claim.number) {
            open.last_report = now;
        }
    }

    /// Releases the claim of a stream that has ended. Returns whether the alias is now without a stream.
    pub fn release(&self, claim: &Claim) -> bool {
        let mut inner = self.lock();
        let own = inner
            .open
            .get(&claim.alias)
            .is_some_and(|open| open.number == claim.number);
        if own {
            inner.open.remove(&claim.alias);
        }
        own
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::agent::tests::report;

    #[test]
    fn a_reconnecting_agent_keeps_its_tablet_alias_and_another_claimant_must_wait() {
        let streams = Streams::default();
        let start = Instant::now();
        let mine = report("zone1-100", 3306);
        let first = streams.claim(&mine, start).unwrap();
        let second = streams.claim(&mine, start).unwrap();
        assert!(first.taken_over.is_cancelled() && !second.taken_over.is_cancelled());
        assert!(
            !streams.release(&first),
            "the alias has a stream: the second"
        );

        let other = report("zone1-100", 3307);
        let refused = streams.claim(&other, start).err().unwrap();
        assert!(refused.contains("db1:3306"), "{refused}");
        streams.heard(&second, start + HELD);
        assert!(streams.claim(&other, start + HELD).is_err());
        let third = streams.claim(&other, start + HELD + HELD).unwrap();
        assert!(second.taken_over.is_cancelled());
        assert!(streams.release(&third));
        assert!(streams.claim(&mine, start).is_ok());
    }
}
