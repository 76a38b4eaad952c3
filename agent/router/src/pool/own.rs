//! The router's questions to one chosen server, on connections of their own.

use tokio::time::{Instant, timeout};
use vt_proto::topology::Endpoint;

use super::Pool;
use super::connect::{ConnectOptions, connect};
use super::connection::{CONNECT_TIME_MAX, Connection};
use super::limit::Limit;

const CLOSED_SCHEMAS: &str = "SELECT schema_name FROM information_schema.schemata_extensions WHERE options LIKE '%READ ONLY=1%'";

/// What a primary has last said of its read-only schemas.
#[derive(Debug)]
pub(super) struct Closed {
    endpoint: Endpoint,
    asked: Instant,
    /// `None` if it has not answered.
    answer: Option<(Vec<String>, Box<Connection>)>,
}

impl Pool {
    /// The read-only schemas of a primary, at some time after this call. Calls that wait together share one query.
    pub async fn closed_schemas(&self, endpoint: &Endpoint) -> Option<Vec<String>> {
        let called = Instant::now();
        let mut last = self.closed.lock().await;
        let closed = match last.take().filter(|it| it.endpoint == *endpoint) {
            Some(known) if known.asked > called => known,
            known => {
                let (asked, open) = (Instant::now(), known.and_then(|it| it.answer));
                let asking = async {
                    let mut connection = match open {
                        Some((_, connection)) => connection,
                        None => self.open_own(endpoint).await?,
                    };
                    let rows = connection.rows(CLOSED_SCHEMAS).await.ok()?;
                    Some((rows.concat(), connection))
                };
                Closed {
                    endpoint: endpoint.clone(),
                    asked,
                    answer: timeout(CONNECT_TIME_MAX, asking).await.ok().flatten(),
                }
            }
        };
        Some(last.insert(closed).answer.as_ref()?.0.clone())
    }

    /// Runs statements with the routers' own account, and returns the rows of each that did not fail. `None` if the server
    /// did not answer.
    pub async fn try_each(
        &self,
        endpoint: &Endpoint,
        statements: Vec<String>,
    ) -> Option<Vec<Option<Vec<Vec<String>>>>> {
        let all = async {
            let (mut connection, mut results) = (self.open_own(endpoint).await?, Vec::new());
            for sql in &statements {
                results.push(connection.rows(sql).await.ok());
            }
            Some(results)
        };
        timeout(CONNECT_TIME_MAX, all).await.ok()?
    }

    /// Outside the pool's limit, because the transactions that a switch waits for may have all its connections.
    pub(super) async fn open_own(&self, endpoint: &Endpoint) -> Option<Box<Connection>> {
        let slot = Limit::new(1, Default::default()).reserve()?;
        let options = ConnectOptions::own(endpoint, None);
        connect(options, &self.access, slot).await.ok()
    }
}
