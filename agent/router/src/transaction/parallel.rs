//! Reads from several replica sets concurrently. The first error interrupts the other reads, and every response is read
//! to its end, so that the connections and an open transaction survive.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::Notify;
use vt_sql::Traits;
use vt_wire::error_code;

use super::meanwhile::Meanwhile;
use super::participants::{Joining, join, lend};
use super::together::finish;
use super::{Opening, Transaction};
use crate::backend::diagnostics::{Diagnostics, conditions};
use crate::backend::sink::Sink;
use crate::backend::streams::{Feed, Streams};
use crate::backend::{Failure, Request, Worker, single};
use crate::error::{RouterError, TRANSACTION_LOST};
use crate::net::socket::Channel;
use crate::observe::metrics::QueryKind;
use crate::observe::processlist::{Kill, Process};
use crate::state::State;

/// The requests for one replica set. They run one after the other on its connection.
struct Lane {
    /// The index of the participant whose connection runs the requests. `None`: the session's own connection.
    participant: Option<usize>,
    joining: Joining,
    requests: Vec<(Request, Feed)>,
}

/// The state shared by the concurrent reads of one statement, one per replica set.
struct Run<'a> {
    worker: &'a Worker,
    process: &'a Process,
    failure: RefCell<Option<Failure>>,
    /// The router interrupted the reads itself; it was not a client's KILL.
    has_interrupted: Cell<bool>,
    has_ended: Cell<bool>,
    diagnostics: RefCell<Diagnostics>,
}

impl Transaction {
    /// Runs the queries concurrently while `read` consumes their rows, from streams in the order of the requests.
    pub async fn read_in_parallel<T>(
        &mut self,
        worker: &Worker,
        own: &mut State,
        mut requests: Vec<Request>,
        read: impl AsyncFnOnce(Streams) -> Result<T, Failure>,
    ) -> Result<(T, Diagnostics), Failure> {
        if let Some(first) = requests.first().filter(|_| self.is_unused(own)) {
            Box::pin(self.move_unused(worker, own, first)).await?;
        }
        let mut meanwhile = None;
        if let Some(wanted) = self.wanted_for(worker, own, &requests) {
            meanwhile = Meanwhile::attach(self, worker, &wanted, &mut requests);
            if meanwhile.is_none() {
                Opening::add(self, worker, own, wanted).await?;
            }
        }
        // Locking reads run in a fixed order, because no server could detect a deadlock that spans two servers.
        let locks = requests
            .iter()
            .any(|it| it.traits.intersects(Traits::LOCKING_READ));
        let mut streams = Streams::default();
        let mut lanes = self.lanes(own, requests, &mut streams)?;
        self.add_joinings(worker, own, &mut lanes);
        let process = Arc::clone(&own.process);
        let run = Run {
            worker,
            process: &process,
            failure: RefCell::default(),
            has_interrupted: Cell::default(),
            has_ended: Cell::default(),
            diagnostics: RefCell::default(),
        };
        let others = self.others.iter_mut().map(|it| &mut it.state);
        let mut states: Vec<_> = [&mut *own].into_iter().chain(others).map(Some).collect();
        let lanes = lanes.into_iter().filter_map(|lane| {
            let state = states[lane.participant.map_or(0, |it| it + 1)].take()?;
            Some(Box::pin(run.lane(state, lane)))
        });
        let (ended, mut checked) = (Notify::new(), Vec::new());
        let running = async {
            finish(lanes.collect(), locks).await;
            run.has_ended.set(true);
            ended.notify_one();
        };
        let reading = async {
            if let Some(meanwhile) = meanwhile {
                (streams, checked) = meanwhile.check(worker, streams, &ended).await?;
            }
            read(streams).await
        };
        let ((), read) = tokio::join!(running, async { reading.await.map_err(|it| run.fail(it)) });
        own.has_view |= !checked.is_empty();
        self.view.sets.append(&mut checked);
        if run.has_interrupted.get() && run.process.stop_reason().is_none() {
            run.process.go_on();
        }
        let (failure, diagnostics) = (run.failure.into_inner(), run.diagnostics.into_inner());
        for participant in &mut self.others {
            own.statements.append(&mut participant.state.statements);
        }
        let error = failure.as_ref().and_then(code);
        self.spread_loss(worker, own, error).await;
        match (failure, read) {
            (None, Ok(read)) => Ok((read, diagnostics)),
            (failure, _) => Err(failure.unwrap_or(RouterError::Interrupted.into())),
        }
    }

    fn lanes(
        &mut self,
        own: &mut State,
        requests: Vec<Request>,
        streams: &mut Streams,
    ) -> Result<Vec<Lane>, RouterError> {
        let mut lanes: Vec<Lane> = Vec::new();
        // The replica set that the session's own connection will be used for.
        let mut first = None;
        for request in requests {
            let target = request.target.clone().ok_or(RouterError::NoKeyspace)?;
            let participant = match self.participant_for(own, &request) {
                Some(index) => Some(index),
                None => match first.get_or_insert_with(|| target.replica_set.clone()) {
                    first if *first == target.replica_set => None,
                    first if own.is_bound() => {
                        let (first, second) = (first.to_string(), target.replica_set.to_string());
                        return Err(RouterError::SeveralReplicaSets { first, second });
                    }
                    _ => Some(self.participant_at(own, &target)),
                },
            };
            if let Some(index) = participant {
                lend(own, &mut self.others[index].state, &request);
            }
            let part = (request, streams.add(own.shared_capabilities()));
            match lanes.iter_mut().find(|it| it.participant == participant) {
                Some(lane) => lane.requests.push(part),
                None => lanes.push(Lane {
                    participant,
                    joining: Joining::default(),
                    requests: vec![part],
                }),
            }
        }
        Ok(lanes)
    }

    fn add_joinings(&mut self, worker: &Worker, own: &State, lanes: &mut [Lane]) {
        let target = |lane: &Lane| lane.requests.first().and_then(|it| it.0.target.clone());
        let first = match own.lease.as_ref().filter(|_| own.is_bound()) {
            Some(lease) => Some(lease.place.replica_set.clone()),
            None => {
                let lane = lanes.iter().find(|it| it.participant.is_none());
                lane.and_then(target).map(|it| (*it.replica_set).clone())
            }
        };
        let id = self.commit_id();
        for lane in lanes {
            if let Some(index) = lane.participant {
                let target = target(lane);
                lane.joining =
                    self.joining(worker, own, (id, first.as_ref()), (index, target.as_ref()));
            }
        }
    }
}

impl Run<'_> {
    async fn lane(&self, state: &mut State, lane: Lane) {
        for (mut request, mut feed) in lane.requests {
            if self.process.order().is_some() {
                return self.fail(RouterError::Interrupted.into());
            }
            if let Err(failure) = self
                .one(state, &lane.joining, &mut request, &mut feed)
                .await
            {
                return self.fail(failure);
            }
        }
    }

    async fn one(
        &self,
        state: &mut State,
        joining: &Joining,
        request: &mut Request,
        feed: &mut Feed,
    ) -> Result<(), Failure> {
        self.worker.metrics.count_query(QueryKind::read);
        join(self.worker, state, request.target.as_ref(), joining).await?;
        let started = Instant::now();
        let summary = single::run(self.worker, state, &mut Sink::Stream(feed), request).await?;
        self.worker.metrics.own.observe_latency(started.elapsed());
        if let Some(error) = feed.error.take() {
            return Err(error.into());
        }
        if summary.warnings > 0 {
            let found = conditions(self.worker, state, request.target.clone()).await?;
            self.diagnostics.borrow_mut().warn(summary.warnings, found);
        }
        Ok(())
    }

    /// Keeps the first failure, unless a later one has ended the transaction or the session.
    fn fail(&self, failure: Failure) {
        let failure = match failure {
            // No packet of the partial result was sent directly to the client, so this is a plain error.
            Failure::AnswerAfterPart(error, _) => Failure::Answer(error),
            failure => failure,
        };
        let weight = |it: &Failure| match code(it) {
            None => 2,
            Some(error_code::LOCK_DEADLOCK | TRANSACTION_LOST) => 1,
            Some(_) => 0,
        };
        let mut first = self.failure.borrow_mut();
        if first
            .as_ref()
            .is_none_or(|it| weight(it) < weight(&failure))
        {
            *first = Some(failure);
        }
        if self.process.order().is_none() && !self.has_ended.get() {
            self.has_interrupted.set(true);
            self.process.kill(Kill::Query);
        }
    }
}

fn code(failure: &Failure) -> Option<u16> {
    match failure {
        Failure::Answer(error) | Failure::AnswerAfterPart(error, _) => Some(error.code()),
        Failure::Client(_) => None,
    }
}

/// Waits for more rows. Fails if the client disconnects.
pub async fn fill(streams: &mut Streams, client: &mut Channel) -> Result<(), Failure> {
    tokio::select! {
        biased;
        filled = streams.fill() => Ok(filled?),
        () = client.closed() => Err(Failure::Client(std::io::ErrorKind::ConnectionReset.into())),
    }
}
