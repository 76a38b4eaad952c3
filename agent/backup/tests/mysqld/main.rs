//! Backups, archive and restores against real servers of `VT_MYSQL_PREFIX`. No test asserts a time.
#![allow(clippy::unwrap_used, reason = "tests")]

mod archive;
mod bed;
mod copies;
mod values;
