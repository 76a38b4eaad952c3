//! Parses and builds MySQL packets and binary log events, and finds where a response ends.
//!
//! The crate is pure: no sockets, clock or randomness (nonces are arguments). It never decodes the rows that pass
//! through the router, never assumes that text is UTF-8, and never panics on bytes from a peer.

pub mod attributes;
pub mod auth;
pub mod binlog;
pub mod capability;
pub mod clone;
pub mod collation;
pub mod command;
pub mod compression;
pub mod error_code;
pub mod handshake;
pub mod joiner;
pub mod login;
pub mod packet;
pub mod prepared;
pub mod proxy;
pub mod reader;
pub mod response;
pub mod result_set;
pub mod scanner;
pub mod session_track;
pub mod upload;
pub mod values;

pub use capability::{Capabilities, ServerStatus};
pub use reader::{Malformed, PayloadReader};
