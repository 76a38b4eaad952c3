//! Kills the statement that runs on a pooled connection, using a separate connection.
//!
//! MySQL lets an account kill its own statements, so this needs no privilege. Connections are never killed: a packet
//! meant for the killed session can reach another client that connects at that moment.

use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use vt_proto::topology::Endpoint;
use vt_wire::Capabilities;
use vt_wire::command::{CommandByte, encode};
use vt_wire::packet::put_packet;
use vt_wire::scanner::Answer;

use super::Pool;
use super::bucket::Login;
use super::connection::{ConnectError, ConnectOptions, Connection, connect};

/// Connections of one router thread that end what others run. More wait: clients that leave all at once are no reason to
/// ask the server for as many connections more.
pub const KILLS_MAX: usize = 4;
/// Time for it, the wait for one of the few connections included. Later than that the server is not the one to ask.
pub const KILL_TIME_MAX: Duration = Duration::from_secs(5);
/// Between two tries to end a statement whose session has not ended yet; each later one is twice as long.
const PAUSE: Duration = Duration::from_millis(10);
/// Tries. The rest of a session that needs longer, a long rollback, ends without anybody's help.
const TRIES_MAX: u32 = 6;
/// Any collation that every server has.
const COLLATION: u8 = 45;

/// What a connection runs: the server, its number there, and as whom it came.
#[derive(Debug, Clone)]
pub struct Running {
    endpoint: Endpoint,
    login: Option<Login>,
    number: u32,
}

impl Running {
    #[must_use]
    pub fn on(endpoint: &Endpoint, connection: &Connection) -> Self {
        Self {
            endpoint: endpoint.clone(),
            login: connection.login.clone(),
            number: connection.number,
        }
    }
}

impl Pool {
    /// Begins to end what a connection runs; its answer comes all the same. The connection keeps what is returned as
    /// `killing`.
    pub fn begin_to_interrupt(self: &Rc<Self>, running: Running) -> Option<JoinHandle<()>> {
        let pool = Rc::clone(self);
        Some(tokio::task::spawn_local(async move {
            pool.kill(running, 1).await;
        }))
    }

    /// After the answer of a statement that was interrupted: waits until nothing can be interrupted any more. A
    /// connection of which that is not known stays busy, so that nobody uses it again.
    pub async fn settle_interrupt(&self, connection: &mut Connection) {
        let Some(killing) = connection.killing.take() else {
            return;
        };
        // What came too late for its statement would end the next one; this one may have it.
        let settle = async {
            killing.await.is_ok() && {
                let mut ping = Vec::new();
                put_packet(&mut ping, 0, &encode(CommandByte::PING, b""));
                connection.exchange(&ping, &[Answer::Single]).await.is_ok()
            }
        };
        if !Box::pin(timeout(KILL_TIME_MAX, settle))
            .await
            .unwrap_or(false)
        {
            connection.is_busy = true;
        }
    }

    /// Nobody waits any more for the answer that is under way: the server would go on working for nobody. Its session finds the connection
    /// closed once its statement is over, and counts as open until then.
    pub fn abandon(self: &Rc<Self>, endpoint: &Endpoint, connection: Connection) {
        if !connection.is_busy {
            return;
        }
        let pool = Rc::clone(self);
        let running = Running::on(endpoint, &connection);
        let Connection { channel, slot, .. } = connection;
        drop(channel);
        tokio::task::spawn_local(async move {
            pool.kill(running, TRIES_MAX).await;
            drop(slot);
        });
    }

    /// Ends the statement, and those that come after it while there are tries and the session is there.
    async fn kill(&self, running: Running, tries: u32) {
        let (endpoint, number) = (running.endpoint.clone(), running.number);
        let outcome = timeout(KILL_TIME_MAX, self.kill_unbounded(running, tries)).await;
        if let Err(error) = outcome.unwrap_or(Err(ConnectError::TimedOut)) {
            tracing::warn!(host = %endpoint.host, port = endpoint.port, number, %error,
                "could not kill a client's statement on its server");
        }
    }

    async fn kill_unbounded(&self, running: Running, tries: u32) -> Result<(), ConnectError> {
        let slot = loop {
            match self.kills.reserve() {
                Some(slot) => break slot,
                None => self.kills.wait(false).turn().await,
            }
        };
        let options = ConnectOptions {
            endpoint: running.endpoint,
            login: running.login,
            capabilities: Capabilities::NONE,
            collation: COLLATION,
            schema: None,
        };
        let mut connection = connect(options, &self.access, slot).await?;
        let sql = format!("KILL QUERY {}", running.number);
        let mut wire = Vec::new();
        put_packet(&mut wire, 0, &encode(CommandByte::QUERY, sql.as_bytes()));
        for tried in 0..tries {
            if tried > 0 {
                sleep(PAUSE * (1 << (tried - 1))).await;
            }
            let answers = connection.exchange(&wire, &[Answer::Results]).await?;
            // It is gone already, as was wanted.
            if answers.iter().any(|answer| answer.error.is_some()) {
                break;
            }
        }
        Ok(())
    }
}
