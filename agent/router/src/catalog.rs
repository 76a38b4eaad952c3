//! A router thread's cache of keyspace metadata: compiled vschemas, the columns and keys of tables, and plans. It
//! queries no server.

pub mod barred;
mod detached;
mod for_planner;
mod kept;
mod keyspaces;
mod local_times;
mod names;
mod notices;
mod plans;
pub mod rules;
pub mod sequences;
pub mod spelling;
#[cfg(test)]
mod tests;
mod touches;
mod validity;

use std::borrow::Cow;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use vt_planner::sharding::{
    Column, Details, IdSpacing, Isolation, Keys, NewIds, Owners, PlainReads, SHIPPED_BYTES_MAX,
    Sequence, Shard, Skeleton, Template,
};
use vt_proto::epoch::Revision;
use vt_proto::ids::ReplicaSetName;
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot, ServingState};
use vt_proto::user::User;
use vt_vschema::CompiledKeyspace;

use self::detached::OwnThread;
use self::kept::Kept;
pub use self::keyspaces::Home;
pub use self::keyspaces::Routines;
pub use self::names::Names;
pub use self::notices::Notices;
pub use self::plans::CachedPlan;
use self::plans::Templates;
use self::sequences::Counters;
pub use self::touches::Reach;
use self::validity::Validity;
pub use self::validity::{TIME_WITHOUT_VERSION, Version};
use super::error::RouterError;
use super::pool::place::Target;
use super::state::{Role, TemporaryTable};

type HashMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// Cached metadata of the keyspaces that statements have used.
#[derive(Default)]
pub struct CatalogCache {
    /// For primaries, and for replicas, which may not have the latest DDL yet.
    known: [RefCell<BTreeMap<String, Rc<CachedKeyspace>>>; 2],
    /// Counts the changes of `known`.
    changes: Cell<u64>,
    /// The replica sets, indexed by the numbers that plans use for them.
    sets: RefCell<Vec<Rc<ReplicaSetName>>>,
    /// Maps each shard's schema to one default schema per replica set. Plans qualify their table names, and switching
    /// schemas costs as much as a small statement. The outer key is the replica set's number, because a plan from
    /// before a move still names a shard's old replica set.
    homes: RefCell<BTreeMap<usize, BTreeMap<String, Rc<str>>>>,
    /// Whether a trigger or procedure that reads LAST_INSERT_ID() has been seen. Any statement may then need its value.
    pub programs_read_insert_id: Cell<bool>,
    /// The last statement lexed, shared by all caches of the thread.
    pub skeleton: RefCell<Skeleton>,
    notices: Arc<Notices>,
    /// The last replica set whose primary did not tell the version of its definitions, and when that was.
    silent: Cell<Option<(usize, Instant)>>,
    /// The queries whose short pages were incomplete lately, each with how many more runs read whole pages.
    whole_pages: RefCell<HashMap<Box<[u8]>, u8>>,
    pub rules: rules::Cache,
    pub barred: barred::Cache,
    pub local_times: local_times::LocalTimes,
    pub(super) sequences: Rc<Counters>,
    /// The resolved keyspace of each sequence that a vschema names without one.
    pub(super) sequence_homes: RefCell<BTreeMap<Vec<u8>, String>>,
}

impl std::fmt::Debug for CatalogCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CatalogCache").finish_non_exhaustive()
    }
}

/// One keyspace with its current shards and vschema.
///
/// Table definitions are read again when their [`Validity`] ends, and with each new revision. Cached plans stay unless a
/// definition has changed.
#[derive(Clone)]
pub struct CachedKeyspace {
    defined: Definitions,
    revision: Revision,
    /// The count of [`Notices`] that it is known to be newer than.
    notices: u64,
    is_of_replicas: bool,
    /// The last DDL that the router has heard of was before this.
    changed: Instant,
    /// The destination of each shard's statements.
    targets: Rc<[Target]>,
    /// The table definitions that the cached plans were built from, including definitions that have expired.
    planned_with: Rc<RefCell<BTreeMap<Vec<u8>, Table>>>,
    validity: Validity,
    /// Maps the shards' schema names, which clients must not see, to the keyspace name.
    names: Rc<Names>,
    templates: Rc<Templates>,
    /// What was derived from the tables' definitions, and expires with them.
    kept: Rc<Kept>,
    /// These expire with `tables`.
    routines: Rc<OnceCell<Rc<Routines>>>,
}

/// What the planner reads of a keyspace. It can go to another thread.
#[derive(Clone)]
pub struct Definitions {
    route: Arc<KeyspaceRoute>,
    vschema: Option<Arc<CompiledKeyspace>>,
    shards: Arc<[Shard]>,
    owners: Arc<Owners>,
    tables: BTreeMap<Vec<u8>, Table>,
}

/// The column definitions of a query, as a single shard returns them.
pub type Origins = Rc<[Vec<u8>]>;

/// The maximum number of cached plans per keyspace.
const TEMPLATES_MAX: usize = 2_000;

/// A table's cached metadata. It expires, because the table may be altered through another router.
#[derive(Clone, Default)]
struct Table {
    columns: Option<Arc<[Column]>>,
    keys: Option<Arc<Keys>>,
    details: Option<Arc<Details>>,
}

/// After the cache has expired, this many tables are read one by one.
const TABLES_READ_SINGLY: usize = 4;
/// The limit for the columns of the tables that a statement reads ahead, because it has to wait for them.
const COLUMNS_READ_TOGETHER_MAX: usize = 400;

/// Whether the keyspace has a vschema or several shards.
#[must_use]
pub fn is_sharded(route: &KeyspaceRoute) -> bool {
    route.vschema.is_some() || route.shards.len() > 1
}

impl CatalogCache {
    #[must_use]
    pub fn new(notices: Arc<Notices>) -> Self {
        Self {
            notices,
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
        self.for_role(snapshot, (own, named), Role::Primary)
    }

    #[must_use]
    pub fn for_role(
        &self,
        snapshot: &RoutingSnapshot,
        (own, named): (Option<&str>, &[String]),
        role: Role,
    ) -> StatementCatalog {
        let find = |name: &str| self.find(snapshot, name, self.follows_replicas(role));
        StatementCatalog {
            own: own.and_then(find),
            named: named.iter().filter_map(|name| find(name)).collect(),
            sources: Vec::new(),
            is_private: false,
            has_usual_precision: true,
            collation: Cow::default(),
            has_wide_charset: false,
            has_snapshot: true,
            has_older_snapshot: false,
            plain_reads: PlainReads::Unchecked,
            may_scatter: true,
            may_claim_rows: false,
            repeats_upserts: false,
            outer_new_ids: None,
            isolation: Isolation::RepeatableRead,
            has_safe_updates: false,
            skips_key_checks: false,
            is_inner_query: false,
            may_shorten_pages: None,
            left_out: Vec::new(),
            chosen: None,
            shipped_bytes_max: SHIPPED_BYTES_MAX,
            memory: None,
            thread: OwnThread::new(Rc::clone(&self.sequences)),
            raised: Vec::new(),
            is_explained: false,
            id_spacing: IdSpacing::NONE,
            is_strict: true,
            has_fixed_offset: None,
            variables_set: None,
            temporary_tables: Vec::new(),
            table_user: None,
        }
    }

    /// Adds the keyspaces that a plan may read although the text does not name them.
    pub fn add_sources(&self, catalog: &mut StatementCatalog, snapshot: &RoutingSnapshot) {
        let mut sources = Vec::new();
        for known in catalog.own.iter().chain(&catalog.named) {
            let names = known.vschema.iter().flat_map(|it| it.source_keyspaces());
            sources.extend(names.filter_map(|it| self.find(snapshot, it, known.is_of_replicas)));
        }
        catalog.sources = sources;
    }

    /// Whether a session uses the definitions that replicas have. A router that hears of no DDL can only confirm the primaries'.
    pub fn follows_replicas(&self, role: Role) -> bool {
        role.only_reads_replicas() && !self.notices.is_cut_off()
    }

    fn known(&self, is_of_replicas: bool) -> &RefCell<BTreeMap<String, Rc<CachedKeyspace>>> {
        &self.known[usize::from(is_of_replicas)]
    }

    fn store(&self, keyspace: &Rc<CachedKeyspace>) {
        let mut known = self.known(keyspace.is_of_replicas).borrow_mut();
        known.insert(keyspace.route.name.to_string(), Rc::clone(keyspace));
        self.changes.update(|it| it + 1);
    }

    fn find(
        &self,
        snapshot: &RoutingSnapshot,
        name: &str,
        is_of_replicas: bool,
    ) -> Option<Rc<CachedKeyspace>> {
        let keyspaces = &snapshot.keyspaces;
        let index = keyspaces
            .binary_search_by(|it| it.name.as_str().cmp(name))
            .ok()?;
        let (route, revision) = (&keyspaces[index], snapshot.version.revision);
        let notices = self.notices.count();
        let found = self.known(is_of_replicas).borrow().get(name).cloned();
        let found = found.filter(|it| {
            it.route == *route && (it.notices == notices || !self.notices.concern(name, it.notices))
        });
        let mut made = match found {
            Some(found) if found.revision != revision => CachedKeyspace {
                revision,
                names: Rc::new(Names::of(snapshot, route)),
                changed: Instant::now(),
                ..found.emptied()
            },
            Some(found) if found.validity.until <= Instant::now() => found.lapse(),
            Some(found) if found.notices == notices => return Some(found),
            Some(found) => (*found).clone(),
            None => self.learn(snapshot, route, is_of_replicas),
        };
        if is_of_replicas {
            made.mind_lag(snapshot);
        }
        made.notices = notices;
        let made = Rc::new(made);
        self.store(&made);
        Some(made)
    }

    fn learn(
        &self,
        snapshot: &RoutingSnapshot,
        route: &Arc<KeyspaceRoute>,
        is_of_replicas: bool,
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
            let of_set = homes.entry(self.number(&shard.replica_set)).or_default();
            of_set.insert(shard.schema.clone(), Rc::clone(&schema));
            targets.push(Target {
                replica_set: Rc::new(shard.replica_set.clone()),
                schema,
            });
        }
        let ranges: Vec<_> = route.shards.iter().map(|it| it.range.clone()).collect();
        let defined = Definitions {
            // A missing or unusable vschema is treated as one without tables.
            vschema: is_sharded(route).then(|| Arc::new(compiled.unwrap_or_default())),
            shards: shards.collect(),
            owners: Arc::new(move |from, to| {
                let ranges = ranges.iter().enumerate();
                let met = ranges.filter(|(_, range)| range.meets(from, to));
                met.map(|(index, _)| index).collect()
            }),
            tables: BTreeMap::new(),
            route: Arc::clone(route),
        };
        CachedKeyspace {
            defined,
            revision: snapshot.version.revision,
            notices: 0,
            is_of_replicas,
            changed: Instant::now(),
            routines: Rc::default(),
            planned_with: Rc::default(),
            templates: Rc::default(),
            kept: Rc::default(),
            names: Rc::new(Names::of(snapshot, route)),
            targets: targets.into(),
            validity: Validity::new(route, is_of_replicas),
        }
    }

    /// The number by which plans refer to a replica set.
    pub fn number(&self, set: &ReplicaSetName) -> usize {
        let mut sets = self.sets.borrow_mut();
        if let Some(number) = sets.iter().position(|it| **it == *set) {
            return number;
        }
        sets.push(Rc::new(set.clone()));
        sets.len() - 1
    }

    #[must_use]
    pub fn set(&self, number: usize) -> Option<Rc<ReplicaSetName>> {
        self.sets.borrow().get(number).cloned()
    }

    /// The destination for SQL that a plan produced for this replica set and schema.
    pub fn home(&self, set: usize, schema: &str) -> Result<Target, RouterError> {
        let homes = self.homes.borrow();
        let home = homes.get(&set).and_then(|it| it.get(schema));
        Ok(Target {
            replica_set: self.set(set).ok_or(RouterError::NoKeyspace)?,
            schema: home.map_or_else(|| schema.into(), Rc::clone),
        })
    }

    /// The replica set and schema of a shard.
    pub fn target(&self, shard: &Shard) -> Result<Target, RouterError> {
        Ok(Target {
            replica_set: self.set(shard.set).ok_or(RouterError::NoKeyspace)?,
            schema: shard.schema.as_str().into(),
        })
    }

    /// Caches a table's columns, for as long as the keyspace is unchanged since they were requested.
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
        let keys = Some(Arc::new(keys));
        self.learn_table(catalog, keyspace, table, |known| known.keys = keys);
    }

    pub fn learn_details(
        &self,
        catalog: &mut StatementCatalog,
        keyspace: &str,
        table: &[u8],
        details: Details,
    ) {
        let details = Some(Arc::new(details));
        self.learn_table(catalog, keyspace, table, |known| known.details = details);
    }

    /// The tables after `table` whose columns were used earlier and have expired. They are at most as many as were read
    /// since then, so that a few busy tables do not cause all others to be read again and again.
    pub fn expired_tables(&self, (keyspace, table): (&str, &[u8]), role: Role) -> Vec<Vec<u8>> {
        let known = self.known(self.follows_replicas(role)).borrow();
        let Some(cached) = known.get(keyspace) else {
            return Vec::new();
        };
        let is_read = |it: &Table| it.columns.is_some();
        let read = cached.tables.values().filter(|it| is_read(it)).count();
        let (earlier, mut room) = (cached.planned_with.borrow(), COLUMNS_READ_TOGETHER_MAX);
        let after = earlier.iter().filter(|it| **it.0 > *table);
        let all = after.chain(earlier.iter().filter(|it| **it.0 < *table));
        let expired = all.filter(|(name, _)| !cached.tables.get(*name).is_some_and(is_read));
        let widths = expired.filter_map(|(name, it)| Some((name, it.columns.as_ref()?.len())));
        let fitting = widths.map_while(|(name, width)| {
            room = room.checked_sub(width)?;
            Some(name.clone())
        });
        let count = if read < TABLES_READ_SINGLY { 0 } else { read };
        fitting.take(count).collect()
    }

    /// Drops the cached metadata of a keyspace after a change.
    pub fn forget(&self, keyspace: &str) {
        for known in &self.known {
            known.borrow_mut().remove(keyspace);
        }
        self.changes.update(|it| it + 1);
    }

    fn learn_table(
        &self,
        catalog: &mut StatementCatalog,
        keyspace: &str,
        table: &[u8],
        learn: impl FnOnce(&mut Table) + Clone,
    ) {
        let table = &*catalog.spelling(keyspace, table);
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
            let is_shared = !catalog.is_private && made.may_be_cached();
            if let Some(cached) = self.known(made.is_of_replicas).borrow().get(keyspace) {
                made.add_tables_of(cached);
            }
            learn.clone()(made.tables.entry(table.to_vec()).or_default());
            if !is_shared || made.has_changed(table) {
                made.templates = Rc::default();
                made.kept = Rc::default();
                made.planned_with = Rc::new(RefCell::new(made.tables.clone()));
            }
            if is_shared {
                let mut planned_with = made.planned_with.borrow_mut();
                learn.clone()(planned_with.entry(table.to_vec()).or_default());
                drop(planned_with);
                self.store(place);
            }
        }
    }
}

/// The keyspaces and settings of one statement. Other parameters give its copy for another thread.
pub struct StatementCatalog<K = Rc<CachedKeyspace>, T = OwnThread> {
    own: Option<K>,
    named: Vec<K>,
    /// The keyspaces that hold the sources of reference tables, and lookup tables.
    sources: Vec<K>,
    /// The table metadata read for this statement may depend on the session, so it is not cached.
    pub is_private: bool,
    pub has_usual_precision: bool,
    /// The session's `collation_connection`.
    pub collation: Cow<'static, str>,
    pub has_wide_charset: bool,
    pub has_snapshot: bool,
    pub has_older_snapshot: bool,
    pub plain_reads: PlainReads,
    pub may_scatter: bool,
    pub may_claim_rows: bool,
    pub repeats_upserts: bool,
    pub outer_new_ids: Option<Arc<NewIds>>,
    pub isolation: Isolation,
    pub has_safe_updates: bool,
    pub skips_key_checks: bool,
    pub is_inner_query: bool,
    /// `None` until that is decided.
    may_shorten_pages: Option<bool>,
    /// The replica sets that a scatter query skips.
    pub left_out: Vec<usize>,
    /// The shards that the session has selected through its database name.
    pub chosen: Option<Range<usize>>,
    pub shipped_bytes_max: usize,
    /// The plan's share of the router's memory budget.
    pub memory: Option<RefCell<crate::net::memory::Share>>,
    thread: T,
    /// The sequences that were advanced for this statement, each with the id that it was advanced past.
    pub raised: Vec<(Sequence, u64)>,
    /// The statement is only being explained, so planning advances no sequence.
    pub is_explained: bool,
    pub id_spacing: IdSpacing,
    pub is_strict: bool,
    pub has_fixed_offset: Option<bool>,
    pub variables_set: Option<usize>,
    pub temporary_tables: Vec<Arc<TemporaryTable>>,
    /// Set if the session's user has rights on single tables.
    pub table_user: Option<Arc<User>>,
}

impl CachedKeyspace {
    fn may_be_cached(&self) -> bool {
        self.vschema.is_some()
            || self.is_of_replicas
            || self.validity.is_steady.get() == Some(&true)
    }

    /// Adds the tables that other sessions have read since this copy was made, if they expire at the same time.
    fn add_tables_of(&mut self, cached: &Self) {
        if self.validity.since != cached.validity.since
            || !Rc::ptr_eq(&self.planned_with, &cached.planned_with)
        {
            return;
        }
        for (name, table) in &cached.tables {
            if !self.tables.contains_key(name) {
                self.tables.insert(name.clone(), table.clone());
            }
        }
    }

    /// The cache entries that never expire: those saying that a table outside the vschema has rows only in the first
    /// shard. Only a new vschema could change that, and checking again would query all replica sets.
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

    /// Whether all table metadata that a cached plan relies on has been read recently.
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

/// Whether the target's replica set has a primary that accepts statements.
#[must_use]
pub fn is_open(snapshot: &RoutingSnapshot, target: &Target) -> bool {
    let set = snapshot.replica_set(&target.replica_set);
    set.is_some_and(|it| it.primary.is_some() && it.state != ServingState::Moving)
}
