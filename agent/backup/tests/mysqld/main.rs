//! Tests backups, archiving and restores against real servers from `VT_MYSQL_PREFIX`. No test asserts a timing.
#![allow(clippy::unwrap_used, reason = "tests")]

mod archive;
mod copies;
mod testbed;
mod values;
