//! Tests of the router in front of real servers: what applications do, and what they see when the primary changes.
//!
//! If MySQL is not installed, these tests fail; they are never skipped.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on shall stop")]

mod raw;
mod server;

mod accounts;
mod attributes;
mod audit;
mod bypasses;
mod certificates;
mod compression;
mod differential;
mod encryption;
mod failover;
mod files;
mod hanging;
mod keyspaces;
mod logins;
mod prepared;
mod procedures;
mod processes;
mod protocol;
mod reads;
mod replica_sets;
mod sessions;
mod shards;
mod short_path;
mod spans;
mod tools;
mod types;
mod users;
mod xa;
