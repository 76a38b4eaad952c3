//! The findings of an import, and how serious each is.

use serde::Serialize;

/// How a remark affects the import. The most severe variant comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The problem blocks the whole import.
    Obstacle,
    /// The object cannot be imported, but the rest of the dump can.
    LeftOut,
    Different,
}

/// A problem or notice about an import, to show to the operator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Remark {
    pub severity: Severity,
    pub message: String,
}
