//! The statements whose answer the router keeps until it has done more: on other replica sets, or for other routers.

use super::{Handled, Session};
use crate::backend::{Failure, Request};
use crate::definitions::announce_ddl;
use crate::error::RouterError;
use crate::local::LocalReply;
use crate::observe::metrics::QueryKind;
use crate::state::TransactionEnd;

impl Session {
    /// Runs a savepoint statement, COMMIT or ROLLBACK on all of a transaction's replica sets, and then replies.
    pub(super) async fn run_at_all_participants(
        &mut self,
        mut request: Request,
        sequence: u8,
    ) -> Handled {
        let rolls_back = matches!(
            request.ends_transaction,
            Some(TransactionEnd::Rollback | TransactionEnd::RollbackAndChain)
        );
        let result = match request.savepoint {
            Some(what) => self.executor().savepoint(&mut request, what).await,
            None => self.executor().end_transaction(&mut request).await,
        };
        match result {
            Ok(answer) => Ok(self.client.write(&answer).await?),
            Err(Failure::Answer(RouterError::TransactionLost { .. })) if rolls_back => {
                self.reply(LocalReply::Done, sequence).await
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Runs DDL on one server.
    pub(super) async fn run_announced(&mut self, mut request: Request, kind: QueryKind) -> Handled {
        let answer = if self.transaction.is_distributed() {
            self.executor().end_transaction(&mut request).await
        } else {
            let kept = self.executor().run_kept(&mut request, kind).await;
            kept.map(|(summary, answer)| {
                self.client.answered_error = summary.error;
                answer
            })
        };
        if self.client.answered_error.is_none() {
            self.announce(&request).await;
        }
        Ok(self.client.write(&answer?).await?)
    }

    pub(super) async fn announce(&self, request: &Request) {
        if request.outdates {
            let mut keyspaces = request.schemas.clone();
            keyspaces.push(self.state.database_name().to_owned());
            announce_ddl(&self.worker, &self.shared, keyspaces).await;
        }
    }
}
