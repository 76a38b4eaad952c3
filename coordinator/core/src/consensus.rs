//! The coordinators' Raft group: one member of it, how a member joins, and how a group is
//! recovered.
//!
//! `peer` wraps the Raft library. `member` connects a peer to a [`crate::Core`].

pub mod joining;
pub mod member;
pub mod peer;
pub mod recovery;
