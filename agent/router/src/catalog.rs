//! A router thread's cache of keyspace metadata: compiled vschemas, the columns and keys of tables, and plans. It
//! queries no server.

mod for_planner;
mod keyspaces;
mod names;
pub mod rules;
pub mod sequences;
pub mod spelling;

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use vt_planner::sharding::{
    Column, Details, IdSpacing, Keys, NewIds, Owners, Part, SHIPPED_BYTES_MAX, Sequence, Shard,
    Skeleton, Template,
};
use vt_proto::epoch::Revision;
use vt_proto::ids::ReplicaSetName;
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot, ServingState};
use vt_proto::user::User;
use vt_sql::{LexOptions, syntax::Modes};
use vt_vschema::CompiledKeyspace;

use self::keyspaces::FunctionNames;
pub use self::keyspaces::Home;
pub use self::names::Names;
use self::sequences::Counters;
use super::error::RouterError;
use super::pool::place::Target;
use super::state::TemporaryTable;

type HashMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// The keyspaces that statements named.
#[derive(Default)]
pub struct CatalogCache {
    known: RefCell<BTreeMap<String, Rc<CachedKeyspace>>>,
    /// Replica sets by the numbers that plans know them by.
    sets: RefCell<Vec<Rc<ReplicaSetName>>>,
    /// For the schema of each shard, that in which connections are for all shards of its replica set: names of tables are whole, and to change
    /// the schema takes as long as a small statement.
    homes: RefCell<BTreeMap<String, Rc<str>>>,
    /// The statement that was lexed last, for all caches of the thread.
    pub skeleton: RefCell<Skeleton>,
    /// Counts DDL in sharded keyspaces, through any thread of any router.
    ddl_count: Arc<AtomicU64>,
    pub rules: rules::Cache,
    pub(super) sequences: Rc<Counters>,
    /// The keyspaces of sequences that were named without one.
    pub(super) sequence_homes: RefCell<BTreeMap<Vec<u8>, String>>,
}

impl std::fmt::Debug for CatalogCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CatalogCache").finish_non_exhaustive()
    }
}

/// One keyspace with its present shards and vschema.
///
/// DDL changes no routing, and news of it may get lost. So a table's definition is read again after [`TABLE_TIME_MAX`], and with each new
/// revision. Cached plans stay unless it has changed.
#[derive(Clone)]
struct CachedKeyspace {
    route: Arc<KeyspaceRoute>,
    revision: Revision,
    ddl_count: u64,
    vschema: Option<Rc<CompiledKeyspace>>,
    shards: Rc<[Shard]>,
    owners: Rc<Owners>,
    /// Where the statements for each shard go.
    targets: Rc<[Target]>,
    tables: BTreeMap<Vec<u8>, Table>,
    /// The definitions that `templates` were made with, also those that are due to be read again.
    planned_with: Rc<RefCell<BTreeMap<Vec<u8>, Table>>>,
    /// Nothing in `tables` is older.
    since: Instant,
    /// What no client is to see: all schemas of shards, as clients know them.
    names: Rc<Names>,
    templates: Rc<Templates>,
    /// They show indexes, too, so they are as old as `tables` at most.
    origins: Rc<RefCell<HashMap<Box<[u8]>, Origins>>>,
    /// They are as old as `tables` at most, too.
    unusable_functions: Rc<OnceCell<FunctionNames>>,
}

/// Plans that hold for texts with other values, by how texts are read and by what they are without their values.
#[derive(Default)]
struct Templates {
    all: RefCell<Vec<ReadSo>>,
}

/// The definitions of a query's columns, as one shard alone gives them.
pub type Origins = Rc<[Vec<u8>]>;

struct ReadSo {
    options: LexOptions,
    modes: Modes,
    /// None: each such text has to be planned.
    known: HashMap<Box<[u8]>, Option<Template>>,
}

/// Different texts of one keyspace whose plans are kept.
const TEMPLATES_MAX: usize = 2_000;

/// What a server told of a table. Whoever changes it may be at another router, so it is asked again after a while.
#[derive(Clone, Default)]
struct Table {
    columns: Option<Rc<[Column]>>,
    keys: Option<Rc<Keys>>,
    details: Option<Rc<Details>>,
}

/// How long a table counts as it was told.
const TABLE_TIME_MAX: Duration = Duration::from_secs(5);

/// Whether rows of the keyspace lie where a vschema says.
#[must_use]
pub fn is_sharded(route: &KeyspaceRoute) -> bool {
    route.vschema.is_some() || route.shards.len() > 1
}

impl CatalogCache {
    #[must_use]
    pub fn new(ddl_count: Arc<AtomicU64>) -> Self {
        Self {
            ddl_count,
            ..Self::default()
        }
    }

    /// The keyspaces of one statement: the session's own first, if it has one.
    #[must_use]
    pub fn for_statement(
        &self,
        snapshot: &RoutingSnapshot,
        own: Option<&str>,
        named: &[String],
    ) -> StatementCatalog {
        let find = |name: &str| self.find(snapshot, name);
        StatementCatalog {
            own: own.and_then(find),
            named: named.iter().filter_map(|name| find(name)).collect(),
            sources: Vec::new(),
            is_private: false,
            has_usual_precision: true,
            has_snapshot: true,
            has_older_snapshot: false,

            may_scatter: true,
            may_claim_rows: false,
            repeats_upserts: false,
            outer_new_ids: None,
            locks_sources: true,
            has_safe_updates: false,
            is_inner_query: false,
            left_out: Vec::new(),
            chosen: None,
            shipped_bytes_max: SHIPPED_BYTES_MAX,
            memory: None,
            sequences: Rc::clone(&self.sequences),
            raised: Vec::new(),
            is_explained: false,
            id_spacing: IdSpacing::NONE,
            is_strict: true,
            variables_set: None,
            temporary_tables: Vec::new(),
            table_user: None,
        }
    }

    /// Adds the keyspaces that a plan may read although the text does not name them.
    pub fn add_sources(&self, catalog: &mut StatementCatalog, snapshot: &RoutingSnapshot) {
        let vschemas = catalog
            .own
            .iter()
            .chain(&catalog.named)
            .filter_map(|it| it.vschema.as_deref());
        let names = vschemas.flat_map(CompiledKeyspace::source_keyspaces);
        catalog.sources = names.filter_map(|name| self.find(snapshot, name)).collect();
    }

    fn find(&self, snapshot: &RoutingSnapshot, name: &str) -> Option<Rc<CachedKeyspace>> {
        let keyspaces = &snapshot.keyspaces;
        let index = keyspaces
            .binary_search_by(|it| it.name.as_str().cmp(name))
            .ok()?;
        let (route, revision) = (&keyspaces[index], snapshot.version.revision);
        let mut known = self.known.borrow_mut();
        let ddl_count = self.ddl_count.load(Ordering::Acquire);
        let made = match known
            .get(name)
            .filter(|found| found.route == *route && found.ddl_count == ddl_count)
        {
            Some(found)
                if found.revision == revision && found.since.elapsed() <= TABLE_TIME_MAX =>
            {
                return Some(Rc::clone(found));
            }
            Some(found) => CachedKeyspace {
                revision,
                tables: found.lasting_tables(),
                unusable_functions: Rc::default(),
                origins: Rc::default(),
                since: Instant::now(),
                names: Rc::new(Names::of(snapshot, route)),
                ..(**found).clone()
            },
            None => self.learn(snapshot, route, revision),
        };
        let made = Rc::new(made);
        known.insert(name.to_owned(), Rc::clone(&made));
        Some(made)
    }

    fn learn(
        &self,
        snapshot: &RoutingSnapshot,
        route: &Arc<KeyspaceRoute>,
        revision: Revision,
    ) -> CachedKeyspace {
        if let Some(last) = route.shards.last() {
            self.sequences
                .follow_home(route.name.as_str(), &last.schema);
        }
        let text = route.vschema.as_deref();
        let compiled = text.and_then(|text| {
            let mut document = vt_vschema::Keyspace::parse(text).ok()?.document;
            if document.tables.values().any(|it| !it.source.is_empty()) {
                let all = rules::CompiledRules::of(snapshot);
                all.rules.qualify_sources(&mut document);
            }
            document.compile().ok()
        });
        let shards = route.shards.iter().map(|shard| Shard {
            schema: shard.schema.clone(),
            set: self.number(&shard.replica_set),
        });
        let mut homes = self.homes.borrow_mut();
        let mut targets = Vec::new();
        for shard in &route.shards {
            let mut all = route.shards.iter();
            let first = all.find(|it| it.replica_set == shard.replica_set);
            let schema: Rc<str> = first.unwrap_or(shard).schema.as_str().into();
            homes.insert(shard.schema.clone(), Rc::clone(&schema));
            targets.push(Target {
                replica_set: Rc::new(shard.replica_set.clone()),
                schema,
            });
        }
        let ranges: Vec<_> = route.shards.iter().map(|it| it.range.clone()).collect();
        CachedKeyspace {
            revision,
            ddl_count: self.ddl_count.load(Ordering::Acquire),
            unusable_functions: Rc::default(),
            vschema: match is_sharded(route) {
                // One that says nothing has no tables.
                true => Some(Rc::new(compiled.unwrap_or_default())),
                false => None,
            },
            shards: shards.collect(),
            owners: Rc::new(move |from, to| {
                let ranges = ranges.iter().enumerate();
                let met = ranges.filter(|(_, range)| range.meets(from, to));
                met.map(|(index, _)| index).collect()
            }),
            tables: BTreeMap::new(),
            planned_with: Rc::default(),
            templates: Rc::default(),
            origins: Rc::default(),
            names: Rc::new(Names::of(snapshot, route)),
            targets: targets.into(),
            since: Instant::now(),
            route: Arc::clone(route),
        }
    }

    /// The number that plans know a replica set by.
    pub fn number(&self, set: &ReplicaSetName) -> usize {
        let mut sets = self.sets.borrow_mut();
        if let Some(number) = sets.iter().position(|it| **it == *set) {
            return number;
        }
        sets.push(Rc::new(set.clone()));
        sets.len() - 1
    }

    /// The replica set with that number.
    #[must_use]
    pub fn set(&self, number: usize) -> Option<Rc<ReplicaSetName>> {
        self.sets.borrow().get(number).cloned()
    }

    /// Where the text goes that a plan made for a schema.
    pub fn home(&self, set: usize, schema: &str) -> Result<Target, RouterError> {
        let homes = self.homes.borrow();
        Ok(Target {
            replica_set: self.set(set).ok_or(RouterError::NoKeyspace)?,
            schema: homes.get(schema).map_or_else(|| schema.into(), Rc::clone),
        })
    }

    /// Appends the text for one shard, if such a text was planned before. It allocates nothing.
    pub fn known_text(
        &self,
        catalog: &StatementCatalog,
        sql: &[u8],
        (options, modes): (&LexOptions, Modes),
        out: &mut Vec<u8>,
    ) -> Option<Target> {
        let known = catalog.only()?;
        let mut skeleton = self.skeleton.borrow_mut();
        if !skeleton.read(sql, options) {
            return None;
        }
        let all = known.templates.all.borrow();
        let read_so = all.iter().find(|it| it.is(options, modes))?;
        let template = read_so.known.get(&skeleton.key[..])?.as_ref()?;
        if !known.is_checked(template) {
            return None;
        }
        let id = template.id(sql, &skeleton, options)?;
        if let Some((sequence, id)) = template.explicit_id(sql, &skeleton)
            && !self.sequences.is_past(sequence, id)
        {
            return None;
        }
        let shards = &known.route.shards;
        let index = shards.iter().position(|it| it.range.contains(&id))?;
        template.write(sql, &skeleton, &shards[index].schema, out);
        Some(known.targets[index].clone())
    }

    /// Keeps a plan for texts with other values, if it holds for them.
    pub fn keep(
        &self,
        catalog: &StatementCatalog,
        sql: &[u8],
        (options, modes): (&LexOptions, Modes),
        part: &Part,
    ) {
        let Some(known) = catalog.only() else {
            return;
        };
        let mut skeleton = self.skeleton.borrow_mut();
        if !skeleton.read(sql, options) {
            return;
        }
        let mut all = known.templates.all.borrow_mut();
        let index = all.iter().position(|it| it.is(options, modes));
        let index = index.unwrap_or_else(|| {
            all.push(ReadSo {
                options: *options,
                modes,
                known: HashMap::default(),
            });
            all.len() - 1
        });
        let is_usable = |it: &Option<Template>| it.as_ref().is_none_or(|it| known.is_checked(it));
        let known = &mut all[index].known;
        if known.get(&skeleton.key[..]).is_some_and(is_usable) {
            return;
        }
        if known.len() >= TEMPLATES_MAX {
            known.clear();
        }
        let template = Template::of(sql, &skeleton, (options, modes), catalog, part);
        known.insert(skeleton.key.clone().into(), template);
    }

    /// Those that are kept for such a text; `learnt` are kept first.
    pub fn origins(
        &self,
        catalog: &StatementCatalog,
        sql: &[u8],
        options: &LexOptions,
        learnt: Option<&Origins>,
    ) -> Option<Origins> {
        let mut all = catalog.only()?.origins.borrow_mut();
        let mut skeleton = self.skeleton.borrow_mut();
        if !skeleton.read(sql, options) {
            return None;
        }
        if let Some(learnt) = learnt.filter(|_| all.len() < TEMPLATES_MAX) {
            all.insert(skeleton.key.clone().into(), Rc::clone(learnt));
        }
        all.get(&skeleton.key[..]).cloned()
    }

    /// Where a shard is.
    pub fn target(&self, shard: &Shard) -> Result<Target, RouterError> {
        Ok(Target {
            replica_set: self.set(shard.set).ok_or(RouterError::NoKeyspace)?,
            schema: shard.schema.as_str().into(),
        })
    }

    /// Keeps what a server said of a table, for as long as the keyspace is as it was when that was asked.
    pub fn learn_columns(
        &self,
        catalog: &mut StatementCatalog,
        keyspace: &str,
        table: &[u8],
        columns: Vec<Column>,
    ) {
        let columns = Some(columns.into());
        self.learn_table(catalog, keyspace, table, |known| known.columns = columns);
    }

    pub fn learn_keys(
        &self,
        catalog: &mut StatementCatalog,
        keyspace: &str,
        table: &[u8],
        keys: Keys,
    ) {
        let keys = Some(Rc::new(keys));
        self.learn_table(catalog, keyspace, table, |known| known.keys = keys);
    }

    pub fn learn_details(
        &self,
        catalog: &mut StatementCatalog,
        keyspace: &str,
        table: &[u8],
        details: Details,
    ) {
        let details = Some(Rc::new(details));
        self.learn_table(catalog, keyspace, table, |known| known.details = details);
    }

    /// Somebody has changed it.
    pub fn forget(&self, keyspace: &str) {
        self.known.borrow_mut().remove(keyspace);
    }

    fn learn_table(
        &self,
        catalog: &mut StatementCatalog,
        keyspace: &str,
        table: &[u8],
        learn: impl FnOnce(&mut Table) + Clone,
    ) {
        let table = &*catalog.spelling(keyspace, table);
        let mut known = self.known.borrow_mut();
        for place in catalog
            .own
            .iter_mut()
            .chain(&mut catalog.named)
            .chain(&mut catalog.sources)
        {
            if place.route.name.as_str() != keyspace {
                continue;
            }
            let made = Rc::make_mut(place);
            learn.clone()(made.tables.entry(table.to_vec()).or_default());
            if catalog.is_private || made.has_changed(table) {
                made.templates = Rc::default();
                made.origins = Rc::default();
                made.planned_with = Rc::new(RefCell::new(made.tables.clone()));
            }
            if !catalog.is_private {
                let mut planned_with = made.planned_with.borrow_mut();
                learn.clone()(planned_with.entry(table.to_vec()).or_default());
                drop(planned_with);
                known.insert(keyspace.to_owned(), Rc::clone(place));
            }
        }
    }
}

/// The keyspaces of one statement.
pub struct StatementCatalog {
    own: Option<Rc<CachedKeyspace>>,
    named: Vec<Rc<CachedKeyspace>>,
    /// Those in which reference tables have their sources, and lookups their tables.
    sources: Vec<Rc<CachedKeyspace>>,
    /// What it learns of tables may depend on its session, and is kept for no other statement.
    pub is_private: bool,
    pub has_usual_precision: bool,
    pub has_snapshot: bool,
    pub has_older_snapshot: bool,

    pub may_scatter: bool,
    pub may_claim_rows: bool,
    pub repeats_upserts: bool,
    pub outer_new_ids: Option<Rc<NewIds>>,
    pub locks_sources: bool,
    pub has_safe_updates: bool,
    pub is_inner_query: bool,
    /// Replica sets that a query of several shards does without.
    pub left_out: Vec<usize>,
    /// The shards of its own keyspace that the session's database names.
    pub chosen: Option<Range<usize>>,
    pub shipped_bytes_max: usize,
    /// What its plan holds of the router's memory.
    pub memory: Option<RefCell<crate::net::memory::Share>>,
    sequences: Rc<Counters>,
    /// The sequences that were raised for this statement, and above which ids.
    pub raised: Vec<(Sequence, u64)>,
    /// The plan is only shown, so no sequence is raised for it.
    pub is_explained: bool,
    pub id_spacing: IdSpacing,
    pub is_strict: bool,
    pub variables_set: Option<usize>,
    pub temporary_tables: Vec<Rc<TemporaryTable>>,
    /// Set if the session's user has rights on single tables.
    pub table_user: Option<Arc<User>>,
}

impl CachedKeyspace {
    /// What need not be read again: that an unlisted table has no rows outside the first shard. Only a new vschema would put any there,
    /// and reading it again would take all replica sets.
    fn lasting_tables(&self) -> BTreeMap<Vec<u8>, Table> {
        let is_unlisted = |name: &[u8]| {
            self.vschema
                .as_ref()
                .is_some_and(|it| it.table(name).is_none())
        };
        let lasting = self.tables.iter().filter_map(|(name, table)| {
            let details = table
                .details
                .clone()
                .filter(|it| **it == *Details::NONE && is_unlisted(name))?;
            Some((
                name.clone(),
                Table {
                    details: Some(details),
                    ..Table::default()
                },
            ))
        });
        lasting.collect()
    }

    /// Whether all that a cached plan relies on was read lately.
    fn is_checked(&self, template: &Template) -> bool {
        let table = self.tables.get(template.table());
        table
            .is_some_and(|it| it.columns.is_some() && (it.keys.is_some() || !template.needs_keys()))
    }

    fn has_changed(&self, table: &[u8]) -> bool {
        fn differs<T: PartialEq>(now: Option<&T>, before: Option<&T>) -> bool {
            now.zip(before).is_some_and(|(now, before)| now != before)
        }
        let planned_with = self.planned_with.borrow();
        let both = self.tables.get(table).zip(planned_with.get(table));
        both.is_some_and(|(now, before)| {
            differs(now.columns.as_ref(), before.columns.as_ref())
                || differs(now.keys.as_ref(), before.keys.as_ref())
        })
    }
}

impl ReadSo {
    fn is(&self, options: &LexOptions, modes: Modes) -> bool {
        self.options == *options && self.modes == modes
    }
}

/// Whether its primary takes statements.
#[must_use]
pub fn is_open(snapshot: &RoutingSnapshot, target: &Target) -> bool {
    let set = snapshot.replica_set(&target.replica_set);
    set.is_some_and(|it| it.primary.is_some() && it.state != ServingState::Moving)
}
