//! `ALTER VSCHEMA`, the SQL statement that changes a vschema. It is parsed here and applied to a document. The caller
//! checks privileges and stores the document.

mod apply;
mod parse;

use super::document::{AutoIncrement, ColumnVindex, VindexDefinition};
use super::name::TableName;

/// Ends the name of a lookup table that the router creates.
pub const OWN_LOOKUP_SUFFIX: &str = "_vitrail_lookup";

/// One statement, read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterVschema {
    /// `None`: the session's.
    pub keyspace: Option<String>,
    pub change: VschemaChange,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VschemaChange {
    CreateVindex {
        name: String,
        definition: VindexDefinition,
    },
    DropVindex {
        name: String,
    },
    AddTable {
        name: String,
    },
    DropTable {
        name: String,
    },
    /// `to` gets the entry of `from`, which keeps its own and its lookup vindexes.
    CopyTable {
        from: String,
        to: String,
        with_lookups: bool,
    },
    /// The entry gets another name, and still owns its lookup vindexes.
    RenameTable {
        from: String,
        to: String,
    },
    AddSequence {
        name: String,
    },
    DropSequence {
        name: String,
    },
    AddColumnVindex {
        table: String,
        vindex: ColumnVindex,
        /// `None`: the keyspace has it.
        definition: Option<VindexDefinition>,
    },
    DropColumnVindex {
        table: String,
        vindex: String,
    },
    AddAutoIncrement {
        table: String,
        auto_increment: AutoIncrement,
    },
    DropAutoIncrement {
        table: String,
    },
}

impl VschemaChange {
    /// The keyspaces in which the lookup table or sequence that it defines may lie. It opens that table to all users of
    /// its own keyspace. A lookup table without a keyspace is in the vschema's own; a sequence without one may be in any
    /// of `unsharded`.
    pub fn opened_keyspaces(&self, unsharded: impl Iterator<Item = String>) -> Vec<String> {
        let keyspace_of = |name: &str| name.parse::<TableName>().ok()?.keyspace;
        match self {
            VschemaChange::CreateVindex { definition, .. }
            | VschemaChange::AddColumnVindex {
                definition: Some(definition),
                ..
            } => {
                let table = definition.params.get("table");
                Vec::from_iter(table.and_then(|it| keyspace_of(it)))
            }
            VschemaChange::AddAutoIncrement { auto_increment, .. } => {
                match keyspace_of(&auto_increment.sequence) {
                    Some(keyspace) => vec![keyspace],
                    None => unsharded.collect(),
                }
            }
            _ => Vec::new(),
        }
    }

    /// The table and the vindex, if it adds a lookup vindex whose table the router has to create.
    pub fn own_lookup(&self) -> Option<(&str, &str)> {
        let VschemaChange::AddColumnVindex {
            table,
            vindex,
            definition,
        } = self
        else {
            return None;
        };
        let name = definition.as_ref()?.params.get("table")?;
        (name.strip_suffix(OWN_LOOKUP_SUFFIX)? == vindex.name).then_some((table, &vindex.name))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AlterVschemaError {
    #[error("syntax error in ALTER VSCHEMA: expected {expected}, found {found}")]
    Syntax {
        expected: &'static str,
        found: String,
    },
    /// What the statement wants does not fit what is there.
    #[error("{0}")]
    Refused(String),
}
