//! Errors and warnings about a vschema, with their location in the document.

use std::collections::BTreeMap;
use std::fmt;

/// A location in a vschema document.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct JsonPath {
    /// Empty in a single-keyspace document, and for a routing rule.
    pub keyspace: String,
    pub item: Item,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    Whole,
    Vindex(String),
    Table(String),
    /// A table's name, and the zero-based index of one of its vindexes.
    ColumnVindex(String, usize),
    Column(String, usize),
    /// The zero-based index of a routing rule.
    RoutingRule(usize),
}

/// The one-based line number of each location in the vschema document.
pub(super) type Lines = BTreeMap<JsonPath, usize>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The vschema is valid, but probably not what was intended.
    Warning,
    /// The keyspace cannot be used until this is fixed.
    Error,
}

/// An error or warning about a vschema. Errors that Vitess also has use its wording, so people can search for them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    pub place: JsonPath,
    /// The line number, or `None` if the vschema was not parsed from text.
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

/// Collects the findings of one keyspace.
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
