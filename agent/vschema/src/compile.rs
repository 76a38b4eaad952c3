//! Validates the document of a keyspace, and compiles it into the form that a router uses for every statement. Shard
//! ranges and other keyspaces are not known here.

mod spelling;
mod table;
mod types;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use vt_sql::{IgnoreCase, ddl::NameCase};

use super::document::{ForeignKeyMode, Keyspace};
use super::finding::{Finding, Findings, Item};
use super::name::TableName;
use super::read::Parsed;
use crate::vindex::{KeyspaceId, Lookup, Vindex};

/// A validated keyspace, in the form that routers use.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CompiledKeyspace {
    pub sharded: bool,
    pub require_explicit_routing: bool,
    pub foreign_key_mode: ForeignKeyMode,
    // The keys are bytes, because names in statements are.
    tables: BTreeMap<Vec<u8>, CompiledTable>,
    vindexes: BTreeMap<Vec<u8>, Arc<Vindex>>,
    /// By lower-case name, as MySQL compares the names of routines.
    routines: BTreeMap<String, crate::Routine>,
    /// Maps lower-case table names to the keys of `tables`.
    spellings: BTreeMap<Vec<u8>, Vec<u8>>,
    /// How the servers compare table names. `None` until they have been asked; then only exact names match.
    pub name_case: Option<NameCase>,
}

/// How a table's rows are distributed over the shards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompiledTable {
    pub kind: TableKind,
    /// The keyspace id of all rows, if the table is pinned to one shard.
    pub pinned: Option<KeyspaceId>,
    /// The table's vindexes in order. The first is the primary vindex, which decides a row's shard.
    pub vindexes: Vec<TableVindex>,
    /// The vindexes that can route a query, best first: unique ones before the others, then by cost.
    pub candidates: Vec<Candidate>,
    pub auto_increment: Option<Sequence>,
    pub unenforced_keys: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableKind {
    Ordinary,
    /// A sequence table, which supplies AUTO_INCREMENT values.
    Sequence,
    /// Every shard has all rows of the table. Writes go to the `source` table, if there is one.
    Reference {
        source: Option<TableName>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableVindex {
    pub name: String,
    /// The column names in lower case, because MySQL compares them case-insensitively.
    pub columns: Vec<String>,
    pub vindex: Arc<Vindex>,
    /// Whether writes to this table also update the vindex's lookup table.
    pub is_owned: bool,
}

/// A way to route a query: a vindex, and how many of its columns the query must give values for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    /// An index into [`CompiledTable::vindexes`].
    pub vindex: usize,
    pub column_count: usize,
    /// Whether all matching rows have the same keyspace id.
    pub is_unique: bool,
    pub cost: u32,
}

/// An auto-increment column and the sequence that supplies its values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sequence {
    /// The column name in lower case.
    pub column: String,
    pub sequence: TableName,
}

impl CompiledKeyspace {
    pub fn table(&self, name: &[u8]) -> Option<&CompiledTable> {
        self.tables.get(&*self.spelling(name))
    }

    /// Gives a table this entry, to try a change before it is made.
    pub fn set_table(&mut self, name: &[u8], entry: CompiledTable) {
        self.spellings.insert(spelling::lower(name), name.to_vec());
        self.tables.insert(name.to_vec(), entry);
    }

    pub fn routine(&self, name: &str) -> Option<&crate::Routine> {
        self.routines.get(&name.to_lower_name())
    }

    /// Returns the vindex with this name, for `SELECT .. FROM vindex`.
    pub fn vindex(&self, name: &[u8]) -> Option<&Arc<Vindex>> {
        self.vindexes.get(name)
    }

    /// The keyspaces that hold the sources of reference tables and the tables of consistent lookup vindexes.
    pub fn source_keyspaces(&self) -> impl Iterator<Item = &str> {
        let sources = self.tables.values().filter_map(|table| match &table.kind {
            TableKind::Reference { source } => source.as_ref()?.keyspace.as_deref(),
            _ => None,
        });
        let lookups = self.vindexes.values().filter_map(|it| it.lookup());
        let consistent = lookups.filter(|it| it.is_consistent);
        sources.chain(consistent.filter_map(|it| it.keyspace()))
    }

    /// Whether a vindex has a lookup table that routers create and alter.
    pub fn has_own_lookups(&self) -> bool {
        let mut lookups = self.vindexes.values().filter_map(|it| it.lookup());
        lookups.any(|it| it.table_name().ends_with(crate::OWN_LOOKUP_SUFFIX))
    }

    pub fn tables(&self) -> impl Iterator<Item = (&[u8], &CompiledTable)> + Clone {
        self.tables
            .iter()
            .map(|(name, table)| (name.as_slice(), table))
    }
}

impl CompiledTable {
    /// The entry for a table that the vschema does not list. All its rows are in the first shard.
    pub fn unlisted() -> &'static Self {
        static UNLISTED: LazyLock<CompiledTable> = LazyLock::new(|| CompiledTable {
            kind: TableKind::Ordinary,
            pinned: Some(KeyspaceId::from(&[0][..])),
            vindexes: Vec::new(),
            candidates: Vec::new(),
            auto_increment: None,
            unenforced_keys: Vec::new(),
        });
        &UNLISTED
    }

    /// The entry for a table whose rows may be in any shard, whatever their values.
    pub fn scattered() -> &'static Self {
        static SCATTERED: LazyLock<CompiledTable> = LazyLock::new(|| CompiledTable {
            pinned: None,
            ..CompiledTable::unlisted().clone()
        });
        &SCATTERED
    }

    /// The lookup vindexes that this table owns, and so updates when its rows are written.
    pub fn owned_lookups(&self) -> impl Iterator<Item = (&TableVindex, &Lookup)> {
        let owned = self.vindexes.iter().filter(|it| it.is_owned);
        owned.filter_map(|it| Some((it, it.vindex.lookup()?)))
    }

    /// The primary vindex. `None` if the table is pinned, a reference table, or in an unsharded keyspace.
    pub fn primary(&self) -> Option<&TableVindex> {
        self.vindexes.first()
    }

    /// The columns of the primary vindex, if there is one.
    pub fn sharding_columns(&self) -> &[String] {
        self.primary().map_or(&[], |it| &it.columns)
    }

    /// Whether the table's rows are divided among the shards.
    pub fn is_spread(&self) -> bool {
        self.primary().is_some() && self.fixed_id().is_none()
    }

    /// Whether all rows are in the first shard, however that is split later.
    pub fn is_in_first_shard(&self) -> bool {
        self.pinned
            .as_ref()
            .is_some_and(|id| id.iter().all(|it| *it == 0))
    }

    /// The keyspace id of all rows, if the table is pinned. The first copy of a reference table stands for all copies.
    pub fn fixed_id(&self) -> Option<KeyspaceId> {
        match self.kind {
            TableKind::Reference { .. } => Self::unlisted().pinned.clone(),
            _ => self.pinned.clone(),
        }
    }

    /// Whether the operator has listed this key as one that need not hold over all shards.
    pub fn waives(&self, key: &str) -> bool {
        self.unenforced_keys.iter().any(|it| it.eq_ignore_case(key))
    }
}

impl Keyspace {
    /// Compiles the keyspace. If it has errors, returns all findings instead.
    pub fn compile(&self) -> Result<CompiledKeyspace, Vec<Finding>> {
        let (compiled, findings) = self.judge("");
        if findings.iter().any(Finding::is_error) {
            Err(findings)
        } else {
            Ok(compiled)
        }
    }

    /// Returns all errors and warnings. References to other keyspaces are checked by [`super::Vschema::check`].
    pub fn check(&self) -> Vec<Finding> {
        self.judge("").1
    }

    pub(super) fn judge(&self, name: &str) -> (CompiledKeyspace, Vec<Finding>) {
        let mut findings = Findings {
            keyspace: name.to_owned(),
            found: Vec::new(),
        };
        if self.foreign_key_mode == ForeignKeyMode::Managed {
            let message = "foreign_key_mode `managed` has no effect: foreign keys hold over all shards, as with `unmanaged`";
            findings.warn(Item::Whole, message.to_owned());
        }
        let vindexes = self.vindexes(&mut findings);
        let mut tables = BTreeMap::new();
        for (name, table) in &self.tables {
            let table = table::Compiler {
                keyspace: self,
                vindexes: &vindexes,
                name,
                table,
                findings: &mut findings,
            };
            tables.insert(name.clone().into_bytes(), table.compile());
        }
        for (name, routine) in &self.routines {
            let table: Option<&CompiledTable> = tables.get(routine.table.as_bytes());
            let is_routed = routine.argument > 0
                && table.is_some_and(|it| it.is_spread() && it.sharding_columns().len() == 1);
            if !is_routed && !routine.disabled {
                let message = format!(
                    "routine {name} needs a `table` that is sharded by one column, and the position of the `argument` with that \
                     column's value, from 1; or \"disabled\": true"
                );
                findings.error(Item::Whole, message);
            }
        }
        let routines = self.routines.iter();
        let by_bytes = |(name, vindex): (&str, _)| (name.as_bytes().to_vec(), vindex);
        let compiled = CompiledKeyspace {
            sharded: self.sharded,
            require_explicit_routing: self.require_explicit_routing,
            foreign_key_mode: self.foreign_key_mode,
            spellings: tables
                .keys()
                .map(|it| (spelling::lower(it), it.clone()))
                .collect(),
            name_case: None,
            routines: routines
                .map(|it| (it.0.to_lower_name(), it.1.clone()))
                .collect(),
            tables,
            vindexes: vindexes.into_iter().map(by_bytes).collect(),
        };
        (compiled, findings.found)
    }

    /// Builds the vindexes with valid definitions, and reports the others.
    fn vindexes(&self, findings: &mut Findings) -> BTreeMap<&str, Arc<Vindex>> {
        let mut vindexes = BTreeMap::new();
        for (name, definition) in &self.vindexes {
            let item = || Item::Vindex(name.clone());
            let vindex = match Vindex::new(&definition.type_name, &definition.params) {
                Ok(vindex) => vindex,
                Err(error) => {
                    findings.error(item(), format!("vindex {name}: {error}"));
                    continue;
                }
            };
            for param in vindex.unknown_params() {
                let type_name = &definition.type_name;
                let message = format!("vindex {name}: type `{type_name}` has no param `{param}`");
                findings.warn(item(), message);
            }
            let owner = &definition.owner;
            let is_used = || {
                let owner = self.tables.get(owner);
                owner.is_some_and(|table| table.column_vindexes.iter().any(|it| it.name == *name))
            };
            if vindex.lookup().is_some() && !owner.is_empty() && !is_used() {
                let message = format!(
                    "vindex {name} is owned by table {owner}, which does not list it in column_vindexes, so its lookup table is never written"
                );
                findings.warn(item(), message);
            }
            vindexes.insert(name.as_str(), Arc::new(vindex));
        }
        vindexes
    }
}

impl Parsed<Keyspace> {
    /// Like [`Keyspace::check`], but with line numbers and warnings about unknown fields.
    pub fn check(&self) -> Vec<Finding> {
        self.with_warnings(self.document.check())
    }
}
