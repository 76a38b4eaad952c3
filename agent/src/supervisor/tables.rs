//! Periodically looks for non-InnoDB tables, whose rows CLONE does not copy. It never blocks the loop.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use tokio::{task::JoinSet, time::timeout};
use vt_agent_core::observed::NotCopied;
use vt_proto::epoch::Incarnation;

use crate::{
    config::Secret,
    mysqld::{admin_conn::AdminConn, uncopied},
};

/// The interval between searches for non-InnoDB tables. None are created any more, so the result rarely changes.
const PERIOD: Duration = Duration::from_secs(30);
/// The query's timeout. Reading the data dictionary is slow with many thousands of tables.
const LIMIT: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Tables {
    found: NotCopied,
    asking: JoinSet<Option<NotCopied>>,
    asked: Option<(Incarnation, Instant)>,
}

impl Tables {
    /// Returns the latest result, and starts the next search in the background if it is due.
    pub(super) fn look(
        &mut self,
        life: Incarnation,
        socket: &Path,
        password: &Secret,
    ) -> NotCopied {
        if let Some(Ok(Some(found))) = self.asking.try_join_next() {
            self.found = found;
        }
        let is_due = |(of, at): (Incarnation, Instant)| of != life || at.elapsed() >= PERIOD;
        if self.asking.is_empty() && self.asked.is_none_or(is_due) {
            self.asked = Some((life, Instant::now()));
            let (socket, password) = (socket.to_owned(), password.clone());
            self.asking.spawn(find(socket, password));
        }
        self.found.clone()
    }
}

async fn find(socket: PathBuf, password: Secret) -> Option<NotCopied> {
    let mut conn = AdminConn::connect(&socket, password.expose()).await.ok()?;
    let query = uncopied::query();
    let found = timeout(LIMIT, conn.rows::<(String, bool)>(&query))
        .await
        .ok()?;
    let found = found.ok()?;
    Some(NotCopied {
        lacks_rows: found.iter().any(|(_, is_emptied)| *is_emptied),
        tables: found.into_iter().map(|(table, _)| table).collect(),
    })
}
