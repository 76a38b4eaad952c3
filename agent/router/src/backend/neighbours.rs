//! Saves round trips by sending the router's statements together.
//!
//! If a deferred statement fails, the connection is closed, which undoes the statement after it too.
//! A batch is several statements in one text, of which the server runs none after the first error.

use tokio::time::Instant;
use vt_sql::Traits;
use vt_wire::command::{CommandByte, encode, encode_query};
use vt_wire::packet::put_packet;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Answer;

use super::Request;
use super::attempt::{Attempt, Exchange, Obstacle};
use super::internal::server_error;
use super::preparation::abandoned;
use super::relay::{Relayed, ended, given_up};
use crate::error::RouterError;
use crate::pool::align::takes_several;
use crate::pool::connection::{Deferred, OwnAnswer};

/// Separates the statements of a batch. The line break ends a comment.
pub const SEPARATOR: &[u8] = b"\n;";

/// Whether a request can follow deferred statements before the server has confirmed them. A write must not follow a
/// START TRANSACTION that has failed, because it would commit by itself.
fn may_follow(deferred: &Deferred, request: &Request) -> bool {
    let only_reads = request.is_read_only || request.traits.intersects(Traits::LOCKING_READ);
    let may_commit = request.ends_transaction.is_some()
        || request
            .traits
            .intersects(Traits::IMPLICIT_COMMIT | Traits::MAY_COMMIT);
    !may_commit && (!deferred.begins || only_reads && !request.writes())
}

impl Exchange<'_, '_> {
    /// Like [`Exchange::run`], for a batch or for a request that follows deferred statements or a prologue.
    pub(super) async fn run_with_neighbours(
        &mut self,
        request: &Request,
        prelude: &[u8],
        deadline: Option<Instant>,
    ) -> Attempt {
        self.connection.is_busy = true;
        let relayed = if request.is_batch {
            self.run_batch(request, deadline).await
        } else {
            self.run_after_deferred(request, prelude, deadline).await
        };
        match relayed {
            Ok(relayed) => self.finish(relayed, request, !prelude.is_empty()).await,
            Err(attempt) => attempt,
        }
    }

    async fn run_after_deferred(
        &mut self,
        request: &Request,
        prelude: &[u8],
        deadline: Option<Instant>,
    ) -> Result<Relayed, Attempt> {
        let (deferred, mut first) = (&self.connection.deferred, Vec::new());
        let prologue = request.prologue.as_ref().map(|it| it.sql.as_bytes());
        for sql in deferred
            .statements
            .iter()
            .map(Vec::as_slice)
            .chain(prologue)
        {
            put_packet(
                &mut first,
                0,
                &encode_query(sql, self.connection.capabilities),
            );
        }
        let (count, own) = (deferred.statements.len(), [prelude, &request.wire].concat());
        let (with, after): (&[u8], &[u8]) = if may_follow(deferred, request) {
            (&own, &[])
        } else {
            (&[], &own)
        };
        self.send(&first, with).await.map_err(|_| BROKEN)?;
        for _ in 0..count {
            self.confirm().await?;
        }
        if let Some(prologue) = &request.prologue {
            let answer = self.own_answer(Answer::Results).await?;
            prologue.tell(match answer.error {
                Some((code, _)) => Err(server_error(&answer.wire, code)),
                None if !answer.summary.has_rows => Ok(Vec::new()),
                None => TextResult::parse(&answer.wire, self.connection.capabilities)
                    .map(|it| it.rows)
                    .map_err(RouterError::from),
            });
        }
        self.connection.deferred = Deferred::default();
        if !after.is_empty() {
            self.send(&[], after).await.map_err(|_| BROKEN)?;
        }
        Ok(self.relay(request, deadline).await)
    }

    /// Sends the deferred statements and the batch as one text. The response starts with an OK for each of the former.
    async fn run_batch(
        &mut self,
        request: &Request,
        deadline: Option<Instant>,
    ) -> Result<Relayed, Attempt> {
        let capabilities = self.connection.capabilities;
        let deferred = self.connection.deferred.statements.iter();
        let batch = request.sql(self.state.common.capabilities).ok_or(BROKEN)?;
        let texts = Vec::from_iter(deferred.map(Vec::as_slice).chain([batch]));
        let (count, is_allowed) = (texts.len() as u32 - 1, takes_several(capabilities));
        let allow = |several: bool| encode(CommandByte::SET_OPTION, &[u8::from(!several), 0]);
        let mut wire = Vec::new();
        if !is_allowed {
            put_packet(&mut wire, 0, &allow(true));
        }
        put_packet(
            &mut wire,
            0,
            &encode_query(&texts.join(SEPARATOR), capabilities),
        );
        // Sent even if it changes nothing: after a KILL between two statements, a server may announce a further result
        // and send none. This command's response then ends the wait, as a protocol error.
        put_packet(&mut wire, 0, &allow(is_allowed));
        self.send(&[], &wire).await.map_err(|_| BROKEN)?;
        if !is_allowed {
            self.confirm().await?;
        }
        let relayed = self.relay(request, deadline).await;
        match &relayed {
            Relayed::Whole { summary, .. } if summary.results < count => return Err(BROKEN),
            Relayed::Whole { .. } | Relayed::Switched(_) => {
                self.confirm().await?;
                self.connection.deferred = Deferred::default();
            }
            // The connection is closed in all other cases.
            _ => {}
        }
        Ok(relayed)
    }

    /// Reads the response to a command that never waits in a server, and fails unless it is an OK.
    async fn confirm(&mut self) -> Result<(), Attempt> {
        let answer = self.own_answer(Answer::Single).await?;
        answer.error.map_or(Ok(()), |_| Err(BROKEN))
    }

    async fn own_answer(&mut self, kind: Answer) -> Result<OwnAnswer, Attempt> {
        tokio::select! {
            biased;
            answer = self.connection.read_own_answer(kind) => answer.map_err(|_| BROKEN),
            () = given_up(self.worker, self.place) => Err(BROKEN),
            () = ended(&self.state.process) => Err(abandoned()),
            () = self.sink.closed() => Err(abandoned()),
        }
    }
}

/// Closing the connection undoes whatever was sent, because it was in an open transaction.
const BROKEN: Attempt = Attempt::NotRun(Obstacle::Broken);

#[cfg(test)]
mod tests {
    use vt_sql::LexOptions;

    use super::*;
    use crate::analysis::analyse;

    #[test]
    fn nothing_that_could_commit_is_sent_before_the_deferred_statements_are_confirmed() {
        for (sql, after_begin, after_savepoint) in [
            ("SELECT a FROM t", true, true),
            ("SELECT a FROM t FOR UPDATE", true, true),
            ("SELECT f(a) FROM t", false, true),
            ("UPDATE t SET a = (SELECT 1 FROM u FOR SHARE)", false, true),
            ("COMMIT", false, false),
            ("DROP TABLE t", false, false),
        ] {
            let mut request = Request::new(Vec::new(), Answer::Results);
            request.describe(&analyse(sql.as_bytes(), &LexOptions::default()).unwrap());
            let found = [true, false].map(|begins| {
                let statements = Vec::new();
                may_follow(&Deferred { statements, begins }, &request)
            });
            assert_eq!(found, [after_begin, after_savepoint], "{sql}");
        }
    }
}
