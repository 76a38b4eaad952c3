//! The store for backups and the archive: its objects, their names and their formats (docs/internals/backup-format.md).
//! This crate neither connects to MySQL nor schedules anything.

mod archive;
mod catalog;
mod check;
mod collect;
mod commit_steps;
mod error;
mod folder;
pub mod gtid_text;
mod history;
mod key;
mod location;
mod map;
mod objects;
mod pack;
mod pack_list;
mod plan;
mod prefix;
mod progress;
mod sealed;
mod segment;
mod store;

pub use archive::ArchiveEnd;
pub use catalog::Catalog;
pub use check::Checked;
pub use collect::{Collect, Collected};
pub use commit_steps::StepReader;
pub use error::StoreError;
pub use folder::create_folder;
pub use history::{Coverage, Leg};
pub use key::Key;
pub use location::{StoreConfig, check_url};
pub use map::{Map, MappedFile, PackName, PageSlot, Run};
pub use objects::{Object, blocking};
pub use pack::{Pack, Packer};
pub use plan::{Excerpt, Moment, Plan, time};
pub use prefix::{Manifest, StorePrefix};
pub use progress::{Progress, ProgressReport, now_ms};
pub use segment::{Entry, Segment, SegmentWriter, Transaction};
pub use store::Store;

#[cfg(test)]
mod tests;
