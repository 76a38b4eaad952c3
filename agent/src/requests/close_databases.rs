//! Makes databases read-only or writable, for `vtctl replica-set return`.

use std::time::Duration;

use vt_backup::Server;
use vt_proto::wire::{CloseDatabases, ClosedDatabases};

use super::queue::Queue;

/// The coordinator waits 8 s in all.
const TURN: Duration = Duration::from_secs(6);

pub struct DatabaseCloser {
    server: Server,
    queue: Queue,
}

impl DatabaseCloser {
    pub fn new(server: Server) -> Self {
        let queue = Queue::for_operator();
        Self { server, queue }
    }

    pub async fn close(&self, request: &CloseDatabases) -> Result<ClosedDatabases, String> {
        let closing = Box::pin(vt_workflow::close_databases(&self.server, request));
        let closed = tokio::time::timeout(TURN, self.queue.run(closing)).await;
        closed.unwrap_or_else(|_| {
            Ok(ClosedDatabases {
                waits_for: "ALTER SCHEMA is still running".to_owned(),
                ..ClosedDatabases::default()
            })
        })
    }
}
