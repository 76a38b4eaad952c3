//! The server connections of a stream: one dumps the binary log, and one asks the primary which transactions are
//! acknowledged.

use std::time::Duration;

use vt_client::{Account, Address, ClientTls, Connection, ConnectionError, Row};
use vt_proto::gtid::GtidSet;
use vt_proto::topology::Endpoint;
use vt_proto::user::{STREAM_USER, stream_password};
use vt_wire::error_code::USER_LIMIT_REACHED;

use super::Stop;
use super::fold::Gtid;
use crate::error::RouterError;
use crate::net::server_tls::ServerTls;
use crate::pool::connect::Access;

/// The timeout for a query that a server answers from memory.
pub const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

impl From<ConnectionError> for Stop {
    fn from(error: ConnectionError) -> Self {
        Self::Lost(error.to_string())
    }
}

/// Connects to a server as the stream user, always with TLS, as replication does.
pub async fn connect(access: &Access, endpoint: &Endpoint) -> Result<Connection, Stop> {
    let own = || ServerTls::encrypt().ok()?.config();
    let tls = access.tls.config().or_else(own);
    let tls = tls.ok_or_else(|| Stop::Lost("TLS cannot be configured".to_owned()))?;
    let account = Account {
        user: STREAM_USER.to_owned(),
        password: stream_password(access.credentials.password.expose()).into(),
    };
    let address = Address::Tcp(endpoint.clone(), ClientTls::Config(tls));
    match Connection::open(&address, &account).await {
        Err(ConnectionError::Refused {
            code: USER_LIMIT_REACHED,
            ..
        }) => Err(Stop::Lost(format!(
            "{address} has reached its limit of binary log streams"
        ))),
        Err(error) => Err(Stop::Lost(format!("{address}: {error}"))),
        Ok(connection) => Ok(connection),
    }
}

/// Runs a query that returns one GTID set. No row means that the server does not accept writes.
pub async fn ask_set(server: &mut Connection, sql: &str) -> Result<GtidSet, Stop> {
    let rows: Vec<Row> = server.query(sql, ANSWER_TIME_MAX).await?;
    let text = rows.into_iter().flatten().flatten().next();
    let set = text.and_then(|it| String::from_utf8_lossy(&it).parse().ok());
    set.ok_or_else(|| Stop::Lost("the primary is not accepting writes".to_owned()))
}

/// Tracks the transactions that the primary has committed, which no failover can lose.
///
/// A primary sends a transaction to binary log readers before a replica acknowledges it, but commits only afterwards.
pub struct Witness {
    primary: Connection,
    pub committed: GtidSet,
}

impl Witness {
    const COMMITTED: &str = "SELECT @@GLOBAL.gtid_executed FROM DUAL WHERE NOT @@GLOBAL.read_only";

    pub async fn open(access: &Access, endpoint: &Endpoint) -> Result<Self, Stop> {
        let mut primary = connect(access, endpoint).await?;
        let committed = ask_set(&mut primary, Self::COMMITTED).await?;
        Ok(Self { primary, committed })
    }

    #[must_use]
    pub fn knows(&self, (source, number): &Gtid) -> bool {
        self.committed.has(source, *number)
    }

    /// Waits briefly for this transaction to commit, then reloads the set of committed transactions.
    pub async fn ask(&mut self, (source, number): &Gtid) -> Result<(), Stop> {
        let mut gtid = GtidSet::new();
        gtid.add(source.clone(), *number, *number);
        let wait = format!("DO WAIT_FOR_EXECUTED_GTID_SET('{gtid}', 0.2)");
        self.primary.query(&wait, ANSWER_TIME_MAX).await?;
        self.committed = ask_set(&mut self.primary, Self::COMMITTED).await?;
        Ok(())
    }

    /// Refuses a client that has transactions from this replica set's servers which the replica set has lost.
    pub fn check_position(&self, have: &GtidSet) -> Result<(), RouterError> {
        let more = have.subtract(&self.committed);
        let ours = self.committed.sources().map(|it| more.of_server(it.uuid()));
        let lost = ours.fold(GtidSet::new(), |all, some| all.union(&some));
        if lost.is_empty() {
            Ok(())
        } else {
            Err(RouterError::Stream(format!(
                "the replica set lacks transactions that you have, for example after a restore; start again from a new copy of the data. Missing GTIDs: {lost}"
            )))
        }
    }
}
