//! Finds the leader among the coordinators: tries each in turn, and follows the redirect of a non-leader.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};
use tonic::{Code, Response, Status};
use vt_proto::{LEADER_KEY, RETRY_AFTER_KEY, topology::Endpoint};

/// How long a coordinator may take to accept a new stream.
pub const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// The first and the longest pause after all members have been tried without success.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Decides which coordinator to try next, and when.
#[derive(Debug)]
pub struct LeaderSearch {
    /// The configured members, plus leaders learned from redirects: a member may have been replaced at another address.
    members: Vec<Endpoint>,
    next: usize,
    /// The leader that a member redirected to. It is tried once, before the others.
    hint: Option<Endpoint>,
    /// Attempts since the last success.
    failures: u32,
}

impl LeaderSearch {
    /// Starts at the member with index `start`, so that callers need not all begin with the first.
    pub fn new(members: Vec<Endpoint>, start: usize) -> Self {
        assert!(!members.is_empty(), "the configuration names coordinators");
        let next = start % members.len();
        Self {
            members,
            next,
            hint: None,
            failures: 0,
        }
    }

    /// Returns the next member to try, after sleeping if a pause is due.
    pub async fn next(&mut self) -> Endpoint {
        if let Some(hint) = self.hint.take() {
            return hint;
        }
        if let Some(pause) = self.pause() {
            sleep_until(Instant::now() + pause).await;
        }
        let member = self.members[self.next].clone();
        self.next = (self.next + 1) % self.members.len();
        member
    }

    /// The backoff after every coordinator has been tried. There is none between two, as one is usually the leader.
    fn pause(&self) -> Option<Duration> {
        let members = u32::try_from(self.members.len()).unwrap_or(u32::MAX);
        let rounds = self.failures / members;
        if rounds == 0 || !self.failures.is_multiple_of(members) {
            return None;
        }
        let doubled = PAUSE_MIN.saturating_mul(1 << (rounds - 1).min(10));
        let jitter = 0.5 + rand::random::<f64>() / 2.0;
        Some(doubled.min(PAUSE_MAX).mul_f64(jitter))
    }

    /// Tries this member next.
    pub fn prefer(&mut self, member: Endpoint) {
        (self.hint, self.failures) = (Some(member), 0);
    }

    /// Records that this member answered as the leader.
    pub fn succeeded(&mut self, member: &Endpoint) {
        self.failures = 0;
        // If its connection breaks, try this member first again, because most interruptions are short.
        if let Some(index) = self.members.iter().position(|other| other == member) {
            self.next = index;
        }
    }

    /// Records that a member did not answer or is not the leader. In that case `status` may name the leader.
    pub fn failed(&mut self, status: Option<&Status>) {
        self.failures = self.failures.saturating_add(1);
        let Some(named) = status.and_then(named_leader) else {
            return;
        };
        let index = self.members.iter().position(|member| *member == named);
        if index.is_none() && self.members.len() < MEMBERS_MAX {
            self.members.push(named.clone());
        }
        // Two members that redirect to each other must not cause a busy loop.
        if self.failures <= HINTS_MAX {
            self.hint = Some(named);
        } else {
            self.next = index.unwrap_or(self.members.len() - 1);
        }
    }
}

/// The most coordinator addresses remembered. That is more than a Raft group has, even counting replaced members.
const MEMBERS_MAX: usize = 32;
/// How many redirects are followed immediately before the backoff applies.
const HINTS_MAX: u32 = 3;

/// The first and the longest pause for an overloaded member. Ten thousand agents then knock a few hundred times a second.
const RESPITE_MIN: Duration = Duration::from_millis(500);
const RESPITE_MAX: Duration = Duration::from_secs(16);

/// How long an overloaded leader wants to be left alone.
pub fn asked_pause(status: &Status) -> Option<Duration> {
    let text = status.metadata().get(RETRY_AFTER_KEY)?.to_str().ok()?;
    Some(Duration::from_millis(text.parse().ok()?).min(PAUSE_MAX))
}

/// Counts how often overloaded members have turned a tablet away since a leader last took it in.
#[derive(Debug, Default)]
pub struct Rebuffs(u32);

impl Rebuffs {
    /// The pause after an attempt that has ended with `status`. None unless that tells of overload.
    pub fn pause_after(&mut self, status: &Status) -> Option<Duration> {
        let is_busy = status.code() == Code::ResourceExhausted;
        let first = asked_pause(status).or(is_busy.then_some(RESPITE_MIN))?;
        let pause = first.saturating_mul(1 << self.0.min(10)).min(RESPITE_MAX);
        self.0 += 1;
        Some(pause)
    }
}

fn named_leader(status: &Status) -> Option<Endpoint> {
    let text = status.metadata().get(LEADER_KEY)?.to_str().ok()?;
    text.parse().ok()
}

/// Waits until the coordinator has accepted a stream. `what` names it in the error.
pub async fn open<T>(
    what: &str,
    opening: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    open_within(OPEN_TIMEOUT, what, opening).await
}

pub async fn open_within<T>(
    limit: Duration,
    what: &str,
    opening: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let late = |_| Status::deadline_exceeded(format!("timed out opening {what}"));
    let response = timeout(limit, opening).await.map_err(late)?;
    response.map(Response::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(port: u16) -> Endpoint {
        Endpoint {
            host: "127.0.0.1".into(),
            port,
        }
    }

    fn not_leader(text: &str) -> Status {
        let mut status = Status::failed_precondition("not the leader");
        status
            .metadata_mut()
            .insert(LEADER_KEY, text.parse().unwrap());
        status
    }

    #[test]
    fn each_refusal_for_overload_doubles_the_pause_and_no_other_failure_does() {
        let mut rebuffs = Rebuffs::default();
        let pauses = [(); 7].map(|()| {
            assert_eq!(rebuffs.pause_after(&Status::unavailable("down")), None);
            let pause = rebuffs.pause_after(&Status::resource_exhausted("full"));
            pause.unwrap().as_millis()
        });
        assert_eq!(pauses, [500, 1_000, 2_000, 4_000, 8_000, 16_000, 16_000]);
    }

    /// The leader joined the group after the agent's configuration was written.
    #[tokio::test]
    async fn a_leader_missing_from_the_configuration_is_remembered_after_a_redirect() {
        let mut search = LeaderSearch::new(vec![member(1), member(2)], 0);
        for _ in 0..10 {
            search.next().await;
            search.failed(None);
        }
        search.next().await;
        search.failed(Some(&not_leader("127.0.0.1:9")));
        assert_eq!(search.next().await, member(9));
        search.succeeded(&member(9));
        assert_eq!(search.next().await, member(9), "the last leader first");
    }

    #[tokio::test]
    async fn a_redirect_is_followed_and_the_backoff_grows() {
        let mut search = LeaderSearch::new(vec![member(1), member(2), member(3)], 1);
        assert_eq!(search.next().await, member(2));
        search.failed(Some(&not_leader("127.0.0.1:3")));
        assert_eq!(search.next().await, member(3));
        search.succeeded(&member(3));
        assert_eq!(search.next().await, member(3), "the last leader first");
        let mut pauses = Vec::new();
        for _ in 0..60 {
            search.failed(None);
            pauses.extend(search.pause());
        }
        assert_eq!(pauses.len(), 60 / 3, "one after each round");
        assert!(pauses[0] <= PAUSE_MIN, "{pauses:?}");
        assert!(pauses.iter().all(|pause| *pause <= PAUSE_MAX), "{pauses:?}");
        assert!(*pauses.last().unwrap() >= PAUSE_MAX / 2, "{pauses:?}");
    }
}
