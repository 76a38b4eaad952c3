//! Checks whether a column's type suits a vindex function. If MySQL treats two values as equal and the function does
//! not, a query misses matching rows in other shards.

use crate::document::Column;
use crate::finding::Severity;
use crate::vindex::Reads;

/// How the values of a column type are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stored {
    Integer,
    /// Text with a case-insensitive collation.
    LooseText,
    ExactText,
    Bytes,
    /// Clients can write the same value in several ways: `1`, `1.0`, `1e0`.
    ManyForms,
    Unknown,
}

impl Stored {
    pub fn of(column: &Column) -> Self {
        match column.type_name.to_ascii_uppercase().as_str() {
            "INT8" | "INT16" | "INT24" | "INT32" | "INT64" | "UINT8" | "UINT16" | "UINT24"
            | "UINT32" | "UINT64" | "YEAR" => Stored::Integer,
            "CHAR" | "VARCHAR" | "TEXT" | "ENUM" | "SET" => {
                let collation = column.collation_name.to_ascii_lowercase();
                // No collation means the server's default, which is assumed to be case-insensitive.
                if collation.is_empty() || collation.ends_with("_ci") {
                    Stored::LooseText
                } else {
                    Stored::ExactText
                }
            }
            "BINARY" | "VARBINARY" | "BLOB" => Stored::Bytes,
            "DECIMAL" | "FLOAT32" | "FLOAT64" | "DATE" | "TIME" | "DATETIME" | "TIMESTAMP"
            | "JSON" => Stored::ManyForms,
            _ => Stored::Unknown,
        }
    }

    /// The problem, if any, with using this column type for a vindex that reads values as `reads`.
    pub fn objection(self, reads: Reads) -> Option<(Severity, &'static str)> {
        match (self, reads) {
            (Stored::ManyForms, Reads::Bytes | Reads::LooseText) => Some((
                Severity::Error,
                "a value of this column type can be written in several ways, and each could map to a different shard",
            )),
            (Stored::LooseText | Stored::ExactText | Stored::Bytes, Reads::Numbers) => Some((
                Severity::Warning,
                "the column holds text, and this vindex is meant for numbers; `text_xxhash` is for text",
            )),
            (Stored::LooseText, Reads::Bytes) => Some((
                Severity::Warning,
                "the column's collation treats `a` and `A` as equal, but this vindex may put them in different shards; `text_xxhash` keeps them together",
            )),
            _ => None,
        }
    }
}
