//! Asks the leading coordinator to look for deadlocks between replica sets, while a session here may be part of one.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use vt_proto::wire::agent_request::What;
use vt_proto::wire::{AgentRequest, FindDeadlocks};

use super::processlist::Processlist;
use crate::elsewhere::Elsewhere;

/// The interval between checks, and the time after which a statement counts as waiting.
const PERIOD: Duration = Duration::from_millis(250);

/// Runs until the router stops. Watches only sessions with several connections: a cross-server deadlock needs one.
pub async fn watch(sessions: Arc<Processlist>, leader: Elsewhere) {
    loop {
        sleep(PERIOD).await;
        if sessions.has_long_statement_on_several(PERIOD) {
            let question = AgentRequest {
                what: Some(What::FindDeadlocks(FindDeadlocks {})),
                ..AgentRequest::default()
            };
            // Ignore errors: without a leading coordinator, `innodb_lock_wait_timeout` ends the deadlock.
            drop(leader.ask(question).await);
        }
    }
}
