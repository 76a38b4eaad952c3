//! Statements about replication on the held administrative connection: what is true (`status`), threads and channel
//! (`control`), semi-sync (`semisync`), closing and opening for writes (`fence`), the others' accounts (`accounts`), those of the routers'
//! users (`users`), which schemas there are (`schemas`); what a source says of itself (`source`), a source outside the cluster (`old_server`), and
//! whether anything comes from it (`receiver`).
//!
//! It decides nothing: `vt-agent-core` names the action, the supervisor calls it here.

pub mod accounts;
pub mod control;
pub mod fence;
pub mod holders;
pub mod old_server;
pub mod receiver;
pub mod schemas;
pub mod semisync;
pub mod source;
pub mod status;
pub mod users;

#[cfg(test)]
mod tests;

pub(crate) use crate::mysqld::quoted;

/// A name inside backquotes of a statement.
pub(crate) fn identifier(name: &str) -> String {
    name.replace('`', "``")
}
