//! How long cached definitions hold. They lapse after a second, and hold again if a primary still has the
//! [version](vt_proto::definition_version) that it had before they were read.

use std::cell::OnceCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use vt_proto::definition_version::LEASE;
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot};

use super::{CachedKeyspace, CatalogCache, Definitions, StatementCatalog, is_open};

/// How long definitions hold for which there is no version: those of replicas, and those of a server without its table.
pub const TIME_WITHOUT_VERSION: Duration = Duration::from_secs(5);
/// They are read again after this time in any case, because the agent can miss the end of DDL that no router has sent.
const AGE_MAX: Duration = Duration::from_secs(60);
/// Routing shows a replica's lag in steps of up to this factor, and this much later.
const LAG_STEP: u32 = 3;
const LAG_NEWS: Duration = Duration::from_secs(2);
/// Estimates of rows change without DDL.
const KEPT_TIME_MAX: Duration = Duration::from_secs(5);

/// What the primaries of a keyspace have said.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    Of {
        set: usize,
        number: u64,
    },
    /// They have no such table.
    Missing,
    /// There is none at present.
    Away,
    Unknown,
}

#[derive(Clone)]
pub(super) struct Validity {
    /// No definition was read before this.
    pub since: Instant,
    pub until: Instant,
    kept_since: Instant,
    stage: Stage,
    /// Whether no stored program can change the tables. An unsharded keyspace's are cached only once that is known.
    pub is_steady: Rc<OnceCell<bool>>,
    /// Held by the statement that asks for the version.
    turn: Rc<Mutex<()>>,
}

#[derive(Clone)]
enum Stage {
    /// Nobody has asked for the version yet. These are the definitions that have lapsed.
    Open(Option<Rc<CachedKeyspace>>),
    Settled(Version),
}

impl Validity {
    pub fn new(route: &KeyspaceRoute, is_of_replicas: bool) -> Self {
        let since = Instant::now();
        let (until, stage) = match (route.is_changing_columns, is_of_replicas) {
            // They are used for one statement only.
            (true, _) => (since, Stage::Settled(Version::Unknown)),
            (false, true) => (
                since + TIME_WITHOUT_VERSION,
                Stage::Settled(Version::Missing),
            ),
            (false, false) => (since + LEASE, Stage::Open(None)),
        };
        Self {
            since,
            until,
            kept_since: since,
            stage,
            is_steady: Rc::default(),
            turn: Rc::default(),
        }
    }

    /// The replica set whose version they were checked against.
    pub fn set(&self) -> Option<usize> {
        match self.stage {
            Stage::Settled(Version::Of { set, .. }) => Some(set),
            Stage::Open(Some(ref lapsed)) => lapsed.validity.set(),
            _ => None,
        }
    }

    fn may_have_primary(&self) -> bool {
        !matches!(self.stage, Stage::Settled(Version::Unknown | Version::Away))
    }

    fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Open(_))
    }
}

impl CachedKeyspace {
    /// The keyspace without what was read from its servers.
    pub(super) fn emptied(&self) -> Self {
        Self {
            defined: Definitions {
                tables: self.lasting_tables(),
                ..self.defined.clone()
            },
            routines: Rc::default(),
            kept: Rc::default(),
            validity: Validity {
                turn: Rc::clone(&self.validity.turn),
                ..Validity::new(&self.route, self.is_of_replicas)
            },
            ..self.clone()
        }
    }

    /// While a replica may apply DDL at any moment, its definitions hold for one statement only.
    pub(super) fn mind_lag(&mut self, snapshot: &RoutingSnapshot) {
        let shards = self.route.shards.iter();
        let sets = shards.filter_map(|it| snapshot.replica_set(&it.replica_set));
        let replicas = sets.flat_map(|it| &it.replicas);
        let lags = replicas.filter_map(|it| it.lag_ms.filter(|_| it.serves_reads()));
        let lag = Duration::from_millis(lags.max().unwrap_or(0));
        if self.validity.since.duration_since(self.changed) < lag * LAG_STEP + LAG_NEWS {
            self.validity.until = self.validity.since;
        }
    }

    /// What takes the place of these definitions when their time is over.
    pub(super) fn lapse(self: &Rc<Self>) -> Self {
        let mut next = self.emptied();
        if let Stage::Open(lapsed) = &mut next.validity.stage {
            *lapsed = match &self.validity.stage {
                Stage::Open(earlier) => earlier.clone(),
                Stage::Settled(_) => Some(Rc::clone(self)),
            };
        }
        next
    }

    /// The definitions that hold, given the version for which a statement has `asked` at that time.
    fn settled(&self, version: Version, asked: Instant) -> Self {
        let mut next = match (&self.validity.stage, version) {
            (Stage::Open(Some(lapsed)), Version::Of { .. })
                if matches!(lapsed.validity.stage, Stage::Settled(it) if it == version)
                    && lapsed.validity.since.elapsed() < AGE_MAX =>
            {
                (**lapsed).clone()
            }
            _ => self.emptied(),
        };
        if next.validity.kept_since.elapsed() > KEPT_TIME_MAX {
            (next.kept, next.validity.kept_since) = (Rc::default(), asked);
        }
        (next.notices, next.validity.stage) = (self.notices, Stage::Settled(version));
        next.validity.until = match version {
            Version::Of { .. } => asked + LEASE,
            Version::Missing | Version::Away => next.validity.since + TIME_WITHOUT_VERSION,
            Version::Unknown => next.validity.since + LEASE,
        };
        next
    }
}

impl CatalogCache {
    /// Whether the replica set's primary has just failed to tell its version.
    pub fn is_silent(&self, set: usize) -> bool {
        self.silent
            .get()
            .is_some_and(|it| it.0 == set && it.1.elapsed() < LEASE)
    }

    /// Gives the statement the definitions that still hold. `ask` gets the replica sets that can tell, the best first.
    pub async fn confirm(
        &self,
        catalog: &mut StatementCatalog,
        snapshot: &RoutingSnapshot,
        ask: impl AsyncFn(Vec<usize>) -> Version,
    ) {
        let arrived = Instant::now();
        let all = catalog.own.iter_mut().chain(&mut catalog.named);
        for place in all
            .chain(&mut catalog.sources)
            .filter(|it| it.validity.is_open())
        {
            let turn = Rc::clone(&place.validity.turn);
            let _turn = turn.lock().await;
            let name = place.route.name.to_string();
            let cached = || {
                let found = self.known(false).borrow().get(&name).cloned();
                found.filter(|it| it.is_of_same_routing(place))
            };
            *place = match cached() {
                Some(it) if !it.validity.is_open() && it.validity.until >= arrived => it,
                // An answer would serve nobody else, and those who wait would each ask in turn.
                None => continue,
                Some(_) => {
                    let (asked, sets) = (Instant::now(), place.sets_to_ask(snapshot));
                    let first = sets.first().copied();
                    let version = ask(sets).await;
                    if version == Version::Unknown {
                        self.silent.set(first.map(|it| (it, Instant::now())));
                    }
                    let settled = Rc::new(place.settled(version, asked));
                    if cached().is_some() {
                        self.store(&settled);
                    }
                    settled
                }
            };
        }
    }
}

impl CachedKeyspace {
    fn is_of_same_routing(&self, other: &Self) -> bool {
        self.route == other.route
            && (self.revision, self.notices) == (other.revision, other.notices)
    }

    fn sets_to_ask(&self, snapshot: &RoutingSnapshot) -> Vec<usize> {
        let all = self.shards.iter().zip(&*self.targets);
        let open = all.filter(|it| is_open(snapshot, it.1));
        let mut sets = Vec::from_iter(open.map(|it| it.0.set));
        let usual = self.validity.set().or(sets.first().copied());
        sets.sort_unstable_by_key(|it| (Some(*it) != usual, *it));
        sets.dedup();
        sets
    }
}

impl StatementCatalog {
    /// Whether [`CatalogCache::confirm`] has something to do, or [`Self::unsharded`] has a keyspace.
    #[must_use]
    pub fn needs_servers(&self) -> bool {
        let mut all = self.own.iter().chain(&self.named).chain(&self.sources);
        all.any(|it| it.validity.is_open()) || self.unsharded().next().is_some()
    }

    /// The unsharded keyspaces of which it is not known whether a stored program can change their tables.
    pub fn unsharded(&self) -> impl Iterator<Item = (&str, &OnceCell<bool>)> {
        let all = self.own.iter().chain(&self.named).chain(&self.sources);
        all.filter(|it| it.vschema.is_none() && it.validity.is_steady.get().is_none())
            .filter(|it| !it.is_of_replicas && it.validity.may_have_primary())
            .map(|it| (it.route.name.as_str(), &*it.validity.is_steady))
    }
}
