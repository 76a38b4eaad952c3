//! The copy engine. It copies tables within one server while they are in use, keeps the copies current, and switches
//! between originals and copies in one statement. `docs/internals/copy-engine.md` explains why no change is lost.
//!
//! `plan` decides and builds SQL without I/O. `run` talks to the server. `moves` moves shards between two servers, as
//! `docs/internals/moves.md` describes. `replicas` compares a replica's rows with its primary's.

mod error;
pub mod moves;
mod plan;
pub mod replicas;
mod run;

pub use error::Error;
pub use plan::{
    places::{Places, Side},
    resume::{Noted, Start, resume},
};
pub use run::{check::check, engine::run};
