//! The findings of an import, and how serious each is.

use serde::Serialize;

/// Worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Nothing is imported while it is there.
    Obstacle,
    /// It cannot come; the rest can.
    LeftOut,
    Different,
}

/// What people should know of an import.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Remark {
    pub severity: Severity,
    pub message: String,
}
