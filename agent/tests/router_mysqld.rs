//! Tests of the router in front of real servers: what applications do, and what they see when the primary changes.
//!
//! If MySQL is not installed, these tests fail; they are never skipped.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on shall stop")]

#[path = "router_mysqld/raw.rs"]
mod raw;
#[path = "router_mysqld/server.rs"]
mod server;

#[path = "router_mysqld/accounts.rs"]
mod accounts;
#[path = "router_mysqld/attributes.rs"]
mod attributes;
#[path = "router_mysqld/bypasses.rs"]
mod bypasses;
#[path = "router_mysqld/certificates.rs"]
mod certificates;
#[path = "router_mysqld/compression.rs"]
mod compression;
#[path = "router_mysqld/differential.rs"]
mod differential;
#[path = "router_mysqld/encryption.rs"]
mod encryption;
#[path = "router_mysqld/failover.rs"]
mod failover;
#[path = "router_mysqld/files.rs"]
mod files;
#[path = "router_mysqld/hanging.rs"]
mod hanging;
#[path = "router_mysqld/keyspaces.rs"]
mod keyspaces;
#[path = "router_mysqld/logins.rs"]
mod logins;
#[path = "router_mysqld/prepared.rs"]
mod prepared;
#[path = "router_mysqld/procedures.rs"]
mod procedures;
#[path = "router_mysqld/processes.rs"]
mod processes;
#[path = "router_mysqld/protocol.rs"]
mod protocol;
#[path = "router_mysqld/reads.rs"]
mod reads;
#[path = "router_mysqld/replica_sets.rs"]
mod replica_sets;
#[path = "router_mysqld/sessions.rs"]
mod sessions;
#[path = "router_mysqld/shards.rs"]
mod shards;
#[path = "router_mysqld/spans.rs"]
mod spans;
#[path = "router_mysqld/tools.rs"]
mod tools;
#[path = "router_mysqld/types.rs"]
mod types;
#[path = "router_mysqld/users.rs"]
mod users;
#[path = "router_mysqld/xa.rs"]
mod xa;
