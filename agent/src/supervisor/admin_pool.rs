//! Keeps two administrative connections logged in. While an account statement waits for an acknowledgement, no login
//! succeeds, and the agent must still be able to act.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use crate::{
    config::Secret,
    mysqld::admin_conn::{AdminConn, AdminError},
};

/// The pause between login attempts for the spare connection, so that refused logins do not slow the supervisor's loop.
const SPARE_RETRY: Duration = Duration::from_millis(500);
/// The login timeout for the spare connection. It is short because the connection is not needed yet.
const SPARE_LIMIT: Duration = Duration::from_millis(200);

/// The main and the spare administrative connection.
pub(super) struct AdminPool {
    socket: PathBuf,
    password: Secret,
    main: Option<AdminConn>,
    spare: Option<AdminConn>,
    spare_tried: Option<Instant>,
}

impl AdminPool {
    pub(super) fn new(socket: PathBuf, password: Secret) -> Self {
        Self {
            socket,
            password,
            main: None,
            spare: None,
            spare_tried: None,
        }
    }

    /// Returns the main connection. If it has closed, the spare replaces it.
    pub(super) async fn main(&mut self) -> Result<&mut AdminConn, AdminError> {
        if self.main.as_ref().is_none_or(|conn| !conn.is_open()) {
            self.main = self.spare.take().filter(AdminConn::is_open);
        }
        let conn = match self.main.take() {
            Some(conn) => conn,
            None => AdminConn::connect(&self.socket, self.password.expose()).await?,
        };
        Ok(self.main.insert(conn))
    }

    /// Returns both connections, for actions that use the spare to kill a statement on the main one.
    pub(super) async fn both(&mut self) -> Result<(&mut AdminConn, &mut AdminConn), AdminError> {
        self.main().await?;
        if self.spare.as_ref().is_none_or(|conn| !conn.is_open()) {
            self.spare = Some(AdminConn::connect(&self.socket, self.password.expose()).await?);
        }
        match (&mut self.main, &mut self.spare) {
            (Some(main), Some(spare)) => Ok((main, spare)),
            _ => Err(AdminError::Unreachable("no connection".to_owned())),
        }
    }

    /// Reopens the spare connection if necessary, with a rate limit and a short timeout.
    pub(super) async fn keep_spare(&mut self) {
        let due = self
            .spare_tried
            .is_none_or(|tried| tried.elapsed() >= SPARE_RETRY);
        if !due || self.spare.as_ref().is_some_and(AdminConn::is_open) {
            return;
        }
        self.spare_tried = Some(Instant::now());
        let login =
            AdminConn::connect_within(&self.socket, self.password.expose(), SPARE_LIMIT).await;
        self.spare = login.ok();
    }

    /// Drops both connections after mysqld has exited.
    pub(super) fn clear(&mut self) {
        self.main = None;
        self.spare = None;
        self.spare_tried = None;
    }
}
