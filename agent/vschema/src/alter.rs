//! `ALTER VSCHEMA`, the SQL statement that changes a vschema. It is parsed here and applied to a document. The caller
//! checks privileges and stores the document.

mod apply;
mod parse;

use super::document::{AutoIncrement, ColumnVindex, VindexDefinition};
use super::name::TableName;

/// The suffix of the name of a lookup table that the router creates.
pub const OWN_LOOKUP_SUFFIX: &str = "_vitrail_lookup";

/// A parsed `ALTER VSCHEMA` statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterVschema {
    /// The keyspace to change. `None` means the session's current one.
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
    /// Copies the vschema entry of table `from` to `to`. `from` keeps its entry, and still owns its lookup vindexes.
    CopyTable {
        from: String,
        to: String,
        with_lookups: bool,
    },
    /// Renames a table's entry, which still owns its lookup vindexes.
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
        /// The vindex's definition, or `None` if the keyspace already defines it.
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
    RenameColumn {
        table: String,
        from: String,
        to: String,
    },
    /// Adds a key to the table's `unenforced_keys`, or else removes it.
    Waive {
        table: String,
        key: String,
        is_waived: bool,
    },
}

impl VschemaChange {
    /// The keyspaces that may hold the lookup table or sequence that this change defines. The change exposes that table
    /// to all users of the changed keyspace. An unqualified lookup table is in the changed keyspace, which is not
    /// listed; an unqualified sequence may be in any of `unsharded`.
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

    /// The table and vindex names, if this change adds a lookup vindex whose lookup table the router must create.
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
    /// The statement conflicts with the current vschema.
    #[error("{0}")]
    Refused(String),
}
