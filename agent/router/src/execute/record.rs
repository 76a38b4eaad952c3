//! Records a finished statement: metrics, digest statistics, a log line and its span.

use std::time::{Duration, Instant};

use vt_wire::scanner::Summary;

use crate::backend::{Failure, PreparedUse, Request, Worker};
use crate::observe::digests::{DigestId, DigestSample};
use crate::observe::metrics::ErrorClass;
use crate::observe::statement_log::LogReason;
use crate::spans::{Problem, Span};
use crate::state::State;

pub fn record(
    worker: &Worker,
    state: &State,
    request: &mut Request,
    result: Result<&Summary, &Failure>,
    elapsed: Duration,
) {
    let summary = result.ok();
    worker.metrics.own.observe_latency(elapsed);
    if let Some(digest) = request.digest {
        let outcome = DigestSample {
            elapsed,
            is_error: summary.is_none_or(|summary| summary.error.is_some()),
            rows: summary.map_or(0, |summary| summary.rows),
            affected_rows: summary.map_or(0, |summary| summary.affected_rows),
        };
        record_digest(worker, state, digest, outcome);
    }
    if let Some(span) = request.span.take() {
        end_span(worker, state, span, request, result, elapsed);
    }
    if summary.is_some_and(|it| it.error.is_some()) {
        worker.metrics.count_error(ErrorClass::server);
    }
}

#[cold]
fn end_span(
    worker: &Worker,
    state: &State,
    mut span: Box<Span>,
    request: &Request,
    result: Result<&Summary, &Failure>,
    elapsed: Duration,
) {
    let Some(sampler) = &worker.sampler else {
        return;
    };
    span.elapsed = elapsed;
    if span.server.is_none() {
        span.waited = elapsed;
    }
    span.problem = match result {
        Ok(summary) => summary.error.map(Problem::Server),
        Err(Failure::Answer(error) | Failure::AnswerAfterPart(error, _)) => {
            Some(Problem::Router(error.code()))
        }
        Err(Failure::Client(_)) => Some(Problem::ClientGone),
    };
    let (operation, digest) = match request.prepared {
        Some(PreparedUse::Prepare(id)) => {
            let statement = state.statements.get(&id);
            let digest = statement.and_then(|statement| statement.digest);
            (Some("PREPARE"), digest)
        }
        Some(_) => (Some("EXECUTE"), request.digest),
        None => (None, request.digest),
    };
    span.operation = operation;
    if let Some(name) = digest.and_then(|digest| worker.digests.name(digest)) {
        span.text = name.text;
    }
    span.lex = state.common.lex;
    span.database = state.database_name().to_owned();
    sampler.tracing.outlet.put(*span);
}

/// Records a statement's outcome. A slow or sampled one is also logged, as its digest: literals must not be logged.
pub fn record_digest(worker: &Worker, state: &State, digest: DigestId, outcome: DigestSample) {
    if !worker.digests.record(digest, outcome) {
        let (sender, sql) = (
            (&*state.user, state.database_name()),
            state.process.activity().text,
        );
        worker
            .digests
            .restore(digest, sender, &sql, &state.common.lex);
        worker.digests.record(digest, outcome);
    }
    if let Some(line) = worker.statement_log.admit(outcome.elapsed, Instant::now) {
        log(worker, state, (digest, outcome), line);
    }
}

#[cold]
fn log(
    worker: &Worker,
    state: &State,
    (digest, outcome): (DigestId, DigestSample),
    line: LogReason,
) {
    let Some(name) = worker.digests.name(digest) else {
        return;
    };
    let (left_out, what) = match line {
        LogReason::Slow { left_out } => (left_out, "slow statement"),
        LogReason::Sample { left_out } => (left_out, "sampled statement"),
    };
    tracing::info!(
        took_us = outcome.elapsed.as_micros(),
        user = %state.user,
        database = %state.database_name(),
        connection = state.process.id,
        rows = outcome.rows,
        affected_rows = outcome.affected_rows,
        is_error = outcome.is_error,
        left_out,
        statement = %String::from_utf8_lossy(&name.text),
        "{what}"
    );
}
