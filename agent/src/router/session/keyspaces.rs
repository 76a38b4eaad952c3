//! CREATE DATABASE. Keyspaces are made by vtctl; for one that exists the router answers as a server does, which test runners and dumps rely on.

use vt_planner::{Kind, Unsupported, classify};
use vt_wire::response::{OK_BYTE, OkPacket};

use super::diagnostics::Diagnostics;
use super::{End, Session};
use crate::router::error::RouterError;
use crate::router::state::{Database, parse_database};

pub(super) const REFUSED: RouterError = RouterError::Unsupported(Unsupported::CreateDatabase);

impl Session {
    pub(super) async fn create_database(&mut self, sql: &[u8], sequence: u8) -> Result<(), End> {
        let statement = classify(sql, &self.state.lex);
        let (
            Kind::CreateDatabase {
                name,
                if_not_exists,
            },
            None,
        ) = (statement.kind, statement.rest)
        else {
            return self.reply_error(&REFUSED, sequence).await;
        };
        let name = name.name_of(sql);
        let exists = RouterError::DatabaseExists(String::from_utf8_lossy(&name).into_owned());
        match self.expect_keyspace(&name) {
            Ok(()) if if_not_exists => {}
            Ok(()) => return self.reply_error(&exists, sequence).await,
            Err(error) if if_not_exists => return self.reply_error(&error, sequence).await,
            Err(_) => return self.reply_error(&REFUSED, sequence).await,
        }
        self.keep_diagnostics(Diagnostics::of_warning("Note", &exists));
        let ok = OkPacket {
            status: self.state.status,
            warnings: 1,
            ..OkPacket::default()
        };
        let mut payload = Vec::new();
        ok.put(&mut payload, OK_BYTE, self.state.capabilities);
        self.send(&payload, sequence).await
    }

    /// One that is there is as good as made, if no open transaction would have to end with it.
    fn expect_keyspace(&self, name: &[u8]) -> Result<(), RouterError> {
        let database = parse_database(name).ok_or(REFUSED)?;
        self.check_entry(&database)?;
        let is_there = match &database {
            Database::Keyspace { name, .. } => self.worker.topology.load().keyspace(name).is_some(),
            Database::System(_) => true,
            Database::Shard { .. } => false,
        };
        match is_there && !self.state.is_in_transaction() {
            true => Ok(()),
            false => Err(REFUSED),
        }
    }
}
