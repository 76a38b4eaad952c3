//! Replication statements on the administrative connection: server status (`status`), threads and channel (`control`),
//! semi-sync (`semisync`), disabling and enabling writes (`fence`), the accounts of other tablets (`accounts`) and of
//! the routers' users (`users`, `definers`), existing schemas (`schemas`), sessions that delay a switchover (`holders`), the
//! source's GTID set (`source`), a source outside the cluster (`old_server`), and whether data arrives from the source
//! (`receiver`).
//!
//! It makes no decisions: `vt-agent-core` chooses the action, and the supervisor calls this module.

pub mod accounts;
pub mod control;
pub mod definers;
pub mod fence;
pub mod holders;
pub mod old_server;
pub mod receiver;
pub mod schemas;
pub mod semisync;
pub mod senders;
pub mod source;
pub mod status;
pub mod thread_activity;
pub mod users;

#[cfg(test)]
mod tests;

pub(crate) use crate::mysqld::quoted;
