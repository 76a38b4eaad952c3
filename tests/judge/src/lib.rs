//! The differential test of the planner. The same rows are stored in one schema and in shards, and a statement must
//! give the same result on both. One server holds all of them. The shards are only nominally on several replica sets,
//! and a statement for one set must not read the shards of another.

pub mod cases;
pub mod command;
mod eof_packets;
pub mod generate;
pub mod interleave;
pub mod nondeterminism;
pub mod one_server;
pub mod report;
pub mod samples;
mod scatter_templates;
pub mod schema;
pub mod server;
pub mod shrink;
pub mod statement_result;
pub mod warnings;
pub mod workloads;
pub mod world;
