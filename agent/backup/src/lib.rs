//! Backs up, archives and restores the data of one server. The caller decides when, and on which tablet.
//!
//! To cancel a call, drop its future: connections close, a scratch server is killed and the working folder is removed.

mod archive;
mod beside;
pub mod definition;
mod error;
mod feeder;
mod folder;
pub mod foreign_keys;
mod proof;
mod replay;
mod restore;
mod retries;
mod rows;
mod scratch;
mod server;
pub mod stopwords;
pub mod switches;
pub mod tables;
mod take;
mod unpack;
pub mod zone;

pub use archive::{Archive, ArchiveStatus, SPOOL_BYTES_MAX, archive};
pub use beside::{Beside, restore_beside};
pub use error::BackupError;
pub use proof::{Prove, prove};
pub use replay::replay;
pub use restore::{Restore, Restored, restore};
pub use rows::{RowCopy, Rows};
pub use scratch::Mysqld;
pub use server::{Server, executed_at_most};
pub use take::{Pace, Take, take};
