//! Reads dumps as mysqldump, mydumper, MySQL Shell and pscale write them. A dump is read for what it holds, never obeyed: what comes out
//! are definitions and rows of one database, each with the settings under which it was written. Nothing here talks to a server.

mod definition;
mod files;
mod metadata;
mod position;
mod reader;
mod script;
mod session;
mod survey;
mod tabbed;
#[cfg(test)]
mod tests;
mod words;

pub use definition::{Definition, Thing};
pub use files::Part;
pub use position::Made;
pub use session::Settings;
pub use survey::{Remark, Severity, Survey};
pub use words::quoted;

/// The files of a dump, and what is wanted of them.
#[derive(Debug)]
pub struct Dump {
    pub parts: Vec<Part>,
    pub keyspace: String,
    /// The one to take where the dump has several databases.
    pub database: Option<String>,
}

/// Something that a dump holds.
#[derive(Debug, PartialEq, Eq)]
pub enum Item {
    /// What follows belongs to this database.
    Database(String),
    Definition(Definition),
    Rows(Rows),
    /// The dump's tool noted that it wrote so many rows of this table.
    Count(String, u64),
    Remark(Severity, String),
}

/// Rows of one table.
#[derive(Debug, PartialEq, Eq)]
pub struct Rows {
    pub table: String,
    pub settings: Settings,
    /// Their names in parentheses; empty for all columns.
    pub columns: Vec<u8>,
    /// What stands behind VALUES.
    pub values: Vec<u8>,
    pub count: u64,
}

impl Rows {
    /// The statement that loads them.
    pub fn insert(&self) -> Vec<u8> {
        let head = format!("INSERT INTO {} ", quoted(&self.table));
        [head.as_bytes(), &self.columns, b" VALUES ", &self.values].concat()
    }
}
