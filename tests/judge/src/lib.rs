//! A judge of the planner: the same rows lie in one schema and in shards, and a statement has to have the same answer from both. One server
//! has them all; the shards are only said to lie on several, and nothing may read what would lie on another one.

pub mod cases;
pub mod command;
pub mod doubt;
pub mod generate;
pub mod one_server;
pub mod outcome;
pub mod report;
pub mod samples;
pub mod schema;
pub mod server;
pub mod shrink;
pub mod world;
