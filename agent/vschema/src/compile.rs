//! Validates the document of a keyspace, and compiles it into the form that a router uses for every statement. Shard
//! ranges and other keyspaces are not known here.

mod spelling;
mod table;
mod types;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use vt_sql::ddl::NameCase;

use super::document::{ForeignKeyMode, Keyspace};
use super::finding::{Finding, Findings, Item};
use super::name::TableName;
use super::read::Parsed;
use crate::vindex::{KeyspaceId, Lookup, Vindex};

/// A keyspace that has no mistakes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CompiledKeyspace {
    pub sharded: bool,
    pub require_explicit_routing: bool,
    pub foreign_key_mode: ForeignKeyMode,
    // By bytes, because that is how statements name them.
    tables: BTreeMap<Vec<u8>, CompiledTable>,
    vindexes: BTreeMap<Vec<u8>, Arc<Vindex>>,
    /// The keys of `tables`, by their lower case.
    spellings: BTreeMap<Vec<u8>, Vec<u8>>,
    /// How its servers compare the names of tables. None: they were not asked yet, and only exact names are found.
    pub name_case: Option<NameCase>,
}

/// How the rows of a table lie in the shards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompiledTable {
    pub kind: TableKind,
    /// Where the whole table lies.
    pub pinned: Option<KeyspaceId>,
    /// In their order: the first is the primary one, which decides where a row lies.
    pub vindexes: Vec<TableVindex>,
    /// The ways to find rows, the best first: those that lead to one shard, and of them the cheapest.
    pub candidates: Vec<Candidate>,
    pub auto_increment: Option<Sequence>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableKind {
    Ordinary,
    /// Its numbers are taken one by one.
    Sequence,
    /// Each shard has all its rows; writes go to the source, where there is one.
    Reference {
        source: Option<TableName>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableVindex {
    pub name: String,
    /// In lower case, for servers do not tell them apart by it.
    pub columns: Vec<String>,
    pub vindex: Arc<Vindex>,
    /// Writes of this table write the vindex's own table too.
    pub is_owned: bool,
}

/// A vindex of a table with as many of its columns as a statement has to fix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    /// In [`CompiledTable::vindexes`].
    pub vindex: usize,
    pub column_count: usize,
    /// Whether the rows found lie at one keyspace id.
    pub is_unique: bool,
    pub cost: u32,
}

/// What gives a column its numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sequence {
    /// In lower case.
    pub column: String,
    pub sequence: TableName,
}

impl CompiledKeyspace {
    pub fn table(&self, name: &[u8]) -> Option<&CompiledTable> {
        self.tables.get(&*self.spelling(name))
    }

    /// A vindex by its name, as `SELECT .. FROM vindex` asks for it.
    pub fn vindex(&self, name: &[u8]) -> Option<&Arc<Vindex>> {
        self.vindexes.get(name)
    }

    /// The keyspaces in which its reference tables have their sources, and its consistent lookups their tables.
    pub fn source_keyspaces(&self) -> impl Iterator<Item = &str> {
        let sources = self.tables.values().filter_map(|table| match &table.kind {
            TableKind::Reference { source } => source.as_ref()?.keyspace.as_deref(),
            _ => None,
        });
        let lookups = self.vindexes.values().filter_map(|it| it.lookup());
        let consistent = lookups.filter(|it| it.is_consistent);
        sources.chain(consistent.filter_map(|it| it.keyspace()))
    }

    pub fn tables(&self) -> impl Iterator<Item = (&[u8], &CompiledTable)> {
        self.tables
            .iter()
            .map(|(name, table)| (name.as_slice(), table))
    }
}

impl CompiledTable {
    /// For a table that the vschema does not name: all its rows are in the first shard.
    pub fn unlisted() -> &'static Self {
        static UNLISTED: LazyLock<CompiledTable> = LazyLock::new(|| CompiledTable {
            kind: TableKind::Ordinary,
            pinned: Some(KeyspaceId::from(&[0][..])),
            vindexes: Vec::new(),
            candidates: Vec::new(),
            auto_increment: None,
        });
        &UNLISTED
    }

    /// For rows that may be in any shard, whatever their values.
    pub fn scattered() -> &'static Self {
        static SCATTERED: LazyLock<CompiledTable> = LazyLock::new(|| CompiledTable {
            pinned: None,
            ..CompiledTable::unlisted().clone()
        });
        &SCATTERED
    }

    /// The lookup vindexes whose rows are written with those of this table.
    pub fn owned_lookups(&self) -> impl Iterator<Item = (&TableVindex, &Lookup)> {
        let owned = self.vindexes.iter().filter(|it| it.is_owned);
        owned.filter_map(|it| Some((it, it.vindex.lookup()?)))
    }

    /// What decides where a row lies. `None`: the table is pinned, a reference, or in an unsharded keyspace.
    pub fn primary(&self) -> Option<&TableVindex> {
        self.vindexes.first()
    }
}

impl Keyspace {
    /// Makes it ready for use; with mistakes, all that is found.
    pub fn compile(&self) -> Result<CompiledKeyspace, Vec<Finding>> {
        let (compiled, findings) = self.judge("");
        match findings.iter().any(Finding::is_error) {
            true => Err(findings),
            false => Ok(compiled),
        }
    }

    /// Everything that is wrong or odd. What it says of other keyspaces is judged with them: [`super::Vschema::check`].
    pub fn check(&self) -> Vec<Finding> {
        self.judge("").1
    }

    pub(super) fn judge(&self, name: &str) -> (CompiledKeyspace, Vec<Finding>) {
        let mut findings = Findings {
            keyspace: name.to_owned(),
            found: Vec::new(),
        };
        if self.foreign_key_mode == ForeignKeyMode::Managed {
            let message = "foreign_key_mode `managed` is not supported: each MySQL server enforces foreign keys for its own rows, as with `unmanaged`";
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
            tables,
            vindexes: vindexes.into_iter().map(by_bytes).collect(),
        };
        (compiled, findings.found)
    }

    /// Those that can be made.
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
    /// As [`Keyspace::check`], with lines, and with the fields that nobody knows.
    pub fn check(&self) -> Vec<Finding> {
        self.with_warnings(self.document.check())
    }
}
