//! Runs workflows on a primary: copies tables while they are in use, keeps the copies current, and switches to them.
//! `docs/internals/copy-engine.md` and `docs/internals/moves.md` explain why no change is lost.
//!
//! From the top; each module imports only those below it:
//!
//! - `kinds`: one file for each kind of workflow. `way_back` closes databases for the return to an old server.
//! - `apply`: the two ways to keep a copy current, by keys and by events. `replicas` compares a replica with its primary.
//! - `frame`: what all workflows share.
//! - `plan`: decides and builds SQL without I/O.

mod apply;
mod error;
mod frame;
mod kinds;
mod plan;
pub mod replicas;
mod way_back;

pub use self::way_back::close_databases;
pub use apply::events::usage::Meter;
pub use error::Error;
pub use frame::blockers::SECONDS_IN_STATE;
pub use frame::process::{Peer, Process};
pub use kinds::{check, run};
pub use plan::{
    places::{Places, Side},
    resume::{Noted, Start, resume},
};
