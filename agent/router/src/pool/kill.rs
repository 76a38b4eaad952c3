//! Kills the statement that runs on a pooled connection, using a separate connection.
//!
//! MySQL lets an account kill its own statements, so this needs no privilege. Connections are never killed: a packet
//! meant for the killed session can reach another client that connects at that moment.

use std::rc::Rc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use vt_proto::topology::Endpoint;
use vt_wire::command::{CommandByte, encode};
use vt_wire::packet::put_packet;
use vt_wire::scanner::Answer;

use super::Pool;
use super::bucket::Login;
use super::connect::{ConnectOptions, connect};
use super::connection::{ConnectError, Connection, Interrupt};
use super::limit::Line;

/// The most concurrent KILL connections per router thread. Further kills wait, so that many clients disconnecting at
/// once do not open as many new connections.
pub const KILLS_MAX: usize = 4;
/// The timeout for a kill, including the wait for one of the few KILL connections.
pub const KILL_TIME_MAX: Duration = Duration::from_secs(5);
/// The pause between attempts to kill a statement whose server session has not ended yet. It doubles each time.
const PAUSE: Duration = Duration::from_millis(10);
/// The most kill attempts. A session that needs longer, as for a long rollback, ends by itself.
const TRIES_MAX: u32 = 6;
/// How long an interrupted statement may go on before it is killed again. It doubles each time.
const REPEAT_PAUSE: Duration = Duration::from_millis(250);

/// Identifies a connection to kill a statement on: its server, connection id and login.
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
    /// Starts to kill a connection's statement, whose response still arrives. Store the result in its `killing` field.
    pub fn begin_to_interrupt(self: &Rc<Self>, running: Running) -> Option<Interrupt> {
        let pool = Rc::clone(self);
        let (goes_on, mut ended) = oneshot::channel();
        let task = tokio::task::spawn_local(async move {
            // A busy server can run the KILL before it has read the statement, which then runs to its end.
            for tried in 0..TRIES_MAX {
                pool.kill(running.clone(), 1).await;
                if timeout(REPEAT_PAUSE * (1 << tried), &mut ended)
                    .await
                    .is_ok()
                {
                    break;
                }
            }
        });
        Some(Interrupt { task, goes_on })
    }

    /// After an interrupted statement's response, waits until the KILL can have no further effect. If that cannot be
    /// confirmed, the connection stays marked as busy and is never reused.
    pub async fn settle_interrupt(&self, connection: &mut Connection) {
        let Some(Interrupt { task, goes_on }) = connection.killing.take() else {
            return;
        };
        drop(goes_on);
        // A KILL that arrived too late would hit the next command, so send a PING to absorb it.
        let settle = async {
            task.await.is_ok() && {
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

    /// Closes a connection whose response is no longer wanted, and kills its statement. The server notices the close
    /// only when the statement ends, so the connection counts as open until then.
    pub fn abandon(self: &Rc<Self>, endpoint: &Endpoint, connection: Box<Connection>) {
        if !connection.is_busy {
            return;
        }
        let pool = Rc::clone(self);
        let running = Running::on(endpoint, &connection);
        let Connection { channel, slot, .. } = *connection;
        drop(channel);
        tokio::task::spawn_local(async move {
            pool.kill(running, TRIES_MAX).await;
            drop(slot);
        });
    }

    /// Sends KILL QUERY up to `tries` times, for as long as the server session exists.
    async fn kill(&self, running: Running, tries: u32) {
        let (endpoint, number) = (running.endpoint.clone(), running.number);
        let outcome = timeout(KILL_TIME_MAX, self.kill_unbounded(running, tries)).await;
        if let Err(error) = outcome.unwrap_or(Err(ConnectError::TimedOut)) {
            tracing::warn!(host = %endpoint.host, port = endpoint.port, number, %error,
                "could not kill a client's statement on its server");
        }
    }

    /// One of the few connections for KILL. Many statements are often killed together, because their server is
    /// overloaded and slow to log in, so a connection is handed on to the next KILL that waits.
    async fn kill_connection(&self, running: &Running) -> Result<Box<Connection>, ConnectError> {
        let slot = loop {
            let spare = self.spare_kills.borrow_mut().pop();
            if let Some((endpoint, mut connection)) = spare
                && endpoint == running.endpoint
                && connection.login == running.login
                && !connection.channel.is_disturbed()
            {
                return Ok(connection);
            }
            match self.kills.reserve() {
                Some(slot) => break slot,
                None => self.kills.wait(Line::Back).turn().await,
            }
        };
        let options = ConnectOptions::own(&running.endpoint, running.login.clone());
        connect(options, &self.access, slot).await
    }

    async fn kill_unbounded(&self, running: Running, tries: u32) -> Result<(), ConnectError> {
        let mut connection = self.kill_connection(&running).await?;
        let sql = format!("KILL QUERY {}", running.number);
        let mut wire = Vec::new();
        put_packet(&mut wire, 0, &encode(CommandByte::QUERY, sql.as_bytes()));
        for tried in 0..tries {
            if tried > 0 {
                sleep(PAUSE * (1 << (tried - 1))).await;
            }
            let answers = connection.exchange(&wire, &[Answer::Results]).await?;
            // An error means that the session is already gone, which was the goal.
            if answers.iter().any(|answer| answer.error.is_some()) {
                break;
            }
        }
        if self.kills.wake_one() {
            self.spare_kills
                .borrow_mut()
                .push((running.endpoint, connection));
        }
        Ok(())
    }
}
