//! Errors and warnings about a vschema, with their location in the document.

use std::collections::BTreeMap;
use std::fmt;

/// Where something stands in a document.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct JsonPath {
    /// Empty in the document of a single keyspace, and of a rule.
    pub keyspace: String,
    pub item: Item,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    Whole,
    Vindex(String),
    Table(String),
    /// Of a table, from 0.
    ColumnVindex(String, usize),
    Column(String, usize),
    /// From 0.
    RoutingRule(usize),
}

/// The line of each place, from 1.
pub(super) type Lines = BTreeMap<JsonPath, usize>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// It means something that is probably not wanted.
    Warning,
    /// The keyspace cannot be used so.
    Error,
}

/// One sentence about a vschema. Errors that Vitess has as well are in its words, for people look for them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    pub place: JsonPath,
    /// `None`: the vschema was not read from a text.
    pub line: Option<usize>,
    pub message: String,
}

impl Finding {
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}: ")?;
        }
        if !self.place.keyspace.is_empty() {
            write!(f, "keyspace {}: ", self.place.keyspace)?;
        }
        f.write_str(&self.message)
    }
}

/// Gathers what is found in one keyspace.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub keyspace: String,
    pub found: Vec<Finding>,
}

impl Findings {
    pub fn error(&mut self, item: Item, message: String) {
        self.add(Severity::Error, item, message);
    }

    pub fn warn(&mut self, item: Item, message: String) {
        self.add(Severity::Warning, item, message);
    }

    pub fn add(&mut self, severity: Severity, item: Item, message: String) {
        let keyspace = self.keyspace.clone();
        self.found.push(Finding {
            severity,
            place: JsonPath { keyspace, item },
            line: None,
            message,
        });
    }
}
