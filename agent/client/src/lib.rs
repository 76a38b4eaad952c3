//! A minimal MySQL client for what client libraries lack: the CLONE protocol and binary log streams. It has no pool and
//! tracks no session state. Backups, workflows and the router's binary log streams use it.

mod binlog;
mod connection;
mod secret;
mod tls;

pub use binlog::BinlogStream;
pub use connection::*;
pub use secret::Secret;
pub use tls::ClientTls;
