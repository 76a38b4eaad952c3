//! Chooses the server for a statement, from the session's database and the keyspaces that the statement names.
//!
//! It reads the routing snapshot and never waits; one possible result is that the caller must wait for a primary.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use vt_proto::ids::ReplicaSetName;
use vt_proto::keyrange::KeyRange;
use vt_proto::routing::{
    KeyspaceRoute, ReplicaSetRoute, RoutingSnapshot, ServingState, ShardRoute,
};
use vt_proto::topology::{Endpoint, TabletKind};
use vt_proto::user::User;
use vt_sql::Traits;

use super::choice::{Candidate, Choice, Distance, choose};
use super::reads::role_for;
use super::{Request, Worker};
use crate::catalog::is_sharded;
use crate::error::RouterError;
use crate::pool::bucket::{Login, PoolKey, Purpose};
use crate::pool::place::ServerPlace;
use crate::state::{Database, Role, State};

/// The most lag of a replica that serves `@split`, unless a setting has another limit.
const SPLIT_LAG_MAX_MS: u64 = 10_000;

/// How many shard targets a session remembers the chosen server for.
const AIMED_MAX: usize = 16;

/// The result of choosing a server.
#[derive(Debug)]
pub enum Resolution {
    Ready(Rc<ServerPlace>),
    /// The primary is changing, or no usable replica is available now.
    Wait {
        replica_set: String,
        schema: Option<Rc<str>>,
        role: Role,
    },
    Refuse(RouterError),
}

impl Resolution {
    /// The replica set's name for an error message, or a placeholder if it is unknown.
    #[must_use]
    pub fn replica_set(&self) -> String {
        self.set_name().unwrap_or("the keyspace").to_owned()
    }

    /// The replica set, if its route may be seconds old. A current one is then asked for.
    #[inline]
    pub fn stale_set(&self, worker: &Worker) -> Option<&str> {
        self.set_name()
            .filter(|it| !worker.topology.used().is_current(it))
    }

    #[inline]
    fn set_name(&self) -> Option<&str> {
        match self {
            Self::Ready(place) => Some(place.replica_set.as_str()),
            Self::Wait { replica_set, .. } => Some(replica_set),
            Self::Refuse(_) => None,
        }
    }
}

struct Server {
    endpoint: Endpoint,
    purpose: Purpose,
}

/// Chooses the server for a statement. `at_primary` is set if a replica could not answer it.
pub fn resolve(
    worker: &Worker,
    state: &mut State,
    request: &Request,
    at_primary: bool,
) -> Resolution {
    let role = role_for(state, request, state.role(), at_primary);
    let kind = match role {
        Role::Primary | Role::Split => None,
        Role::Replica => Some(TabletKind::Replica),
        Role::Rdonly => Some(TabletKind::Rdonly),
    };
    if let Some(place) = known_place(worker, state, request, kind) {
        return Resolution::Ready(place);
    }
    let snapshot = worker.topology.load();
    let checked = super::layout::check_request(state, request, &snapshot);
    let (set, schema) = match checked.and_then(|()| find_set(&snapshot, state, request)) {
        Ok(found) => found,
        Err(error) => return Resolution::Refuse(error),
    };
    let server = match kind {
        None => primary(set),
        Some(kind) => replica(worker, state, set, kind),
    };
    let Some(server) = server else {
        return Resolution::Wait {
            replica_set: set.name.to_string(),
            schema: schema.map(Rc::from),
            role,
        };
    };
    // Use the newest privileges: they may change while a statement waits, which invalidates the old server password.
    let known = state.known_user();
    let user = snapshot.user(&state.user).or(known);
    // The routers' own account has all privileges, so it may substitute only for an administrator.
    if user.is_some_and(|it| !it.has_account() && !it.rights_everywhere().admin) {
        return Resolution::Refuse(RouterError::UserReserved(state.user.clone()));
    }
    let login = login_of(state, user);
    let is_of_file = state.is_of_file(&snapshot);
    let key = |server: Server| PoolKey {
        login: login
            .clone()
            .filter(|_| !(is_of_file && worker.is_stranger(&server.endpoint, &state.user))),
        endpoint: server.endpoint,
        purpose: server.purpose,
        capabilities: state.shared_capabilities(),
        collation: state.common.collation,
        has_schema: schema.is_some(),
    };
    let is_slowed = kind.is_none() && set.state == ServingState::Slowed;
    let share = keyspace_of(&snapshot, request, schema).and_then(|it| {
        worker
            .pool
            .share(&snapshot, (&set.name, &server.endpoint), it)
    });
    let place = Rc::new(ServerPlace {
        replica_set: set.name.clone(),
        share,
        bucket: worker.pool.bucket(&key(server)),
        schema: schema.map(Rc::from),
        kind,
        is_sharded: is_in_shards(&snapshot, state),
        is_slowed,
        successor: successor(set)
            .filter(|_| is_slowed)
            .map(|server| worker.pool.bucket(&key(server))),
        snapshot: Arc::clone(&snapshot),
    });
    remember(state, request, &place);
    Resolution::Ready(place)
}

/// The login to use. `None` means the routers' own.
fn login_of(state: &State, user: Option<&Arc<User>>) -> Option<Login> {
    match &state.keyspace_account {
        Some(account) => Some(Login::of_account(account)),
        None => user.and_then(Login::of),
    }
}

/// The keyspace whose connection quota a statement uses: the first that it names, or else its default schema's.
fn keyspace_of<'a>(
    snapshot: &RoutingSnapshot,
    request: &'a Request,
    schema: Option<&'a str>,
) -> Option<&'a str> {
    let named = request.schemas.iter().filter(|_| request.target.is_none());
    // Reduce a shard's schema name, `KEYSPACE$FROM_TO`, to its keyspace name.
    let own = schema.and_then(|it| it.split('$').next());
    let mut all = named.map(String::as_str).chain(own);
    all.find(|it| snapshot.keyspace(it).is_some())
}

/// Caches the chosen server for the session's next statements with the same target and tablet role.
fn remember(state: &mut State, request: &Request, place: &Rc<ServerPlace>) {
    if request.target.is_some() {
        if state.aimed.len() >= AIMED_MAX {
            state.aimed.remove(0);
        }
        state.aimed.push(Rc::clone(place));
    } else if request.schemas.is_empty() && held_set(state, request).is_none() {
        state.place = Some(Rc::clone(place));
    }
}

fn has_keyspace(state: &State) -> bool {
    matches!(
        state.common.database,
        Some(Database::Keyspace { .. } | Database::Shard { .. })
    )
}

/// Whether a keyspace decides where the statement goes. If none does, any replica set can answer it.
#[must_use]
pub fn needs_keyspace(snapshot: &RoutingSnapshot, state: &State, request: &Request) -> bool {
    let mut named = request.schemas.iter();
    request.target.is_some()
        || has_keyspace(state)
        || named.any(|it| snapshot.keyspace(it).is_some())
}

/// For a session without a keyspace: the replica set with its transaction or other state that the request needs.
fn held_set<'a>(state: &'a State, request: &Request) -> Option<&'a ReplicaSetName> {
    let lease = state.lease.as_ref().filter(|_| !has_keyspace(state))?;
    let is_needed = state.is_bound() || request.traits.intersects(Traits::ASKS_BACK);
    is_needed.then_some(&lease.place.replica_set)
}

/// The server cached for the session's statements with this target and tablet role, if it is still valid.
fn known_place(
    worker: &Worker,
    state: &State,
    request: &Request,
    kind: Option<TabletKind>,
) -> Option<Rc<ServerPlace>> {
    let known = match &request.target {
        Some(target) => {
            let mut aimed = state.aimed.iter().rev();
            aimed.find(|place| {
                place.kind == kind
                    && place.replica_set == *target.replica_set
                    && place.schema.as_deref() == Some(&target.schema[..])
            })
        }
        None if request.schemas.is_empty() => {
            let held = held_set(state, request);
            let place = state.place.as_ref();
            place.filter(|place| held.is_none_or(|it| *it == place.replica_set))
        }
        None => None,
    };
    let is_current = |place: &&Rc<ServerPlace>| {
        place.kind == kind
            && worker.topology.is_current(&place.snapshot)
            && !worker.is_shunned(place.endpoint())
    };
    known.filter(is_current).cloned()
}

type SetAndSchema<'a> = (&'a ReplicaSetRoute, Option<&'a str>);

/// Whether the session's current database spans several shards, or may do so.
fn is_in_shards(snapshot: &RoutingSnapshot, state: &State) -> bool {
    match state.database() {
        Some(Database::Keyspace { name, .. }) => snapshot.keyspace(name).is_none_or(is_sharded),
        Some(Database::Shard {
            keyspace, range, ..
        }) => shards(snapshot, keyspace, range).is_ok_and(|it| it.len() > 1),
        _ => false,
    }
}

/// The replica set that the request's plan targets, or else the one that holds its keyspaces.
pub fn find_set<'a>(
    snapshot: &'a RoutingSnapshot,
    state: &'a State,
    request: &'a Request,
) -> Result<SetAndSchema<'a>, RouterError> {
    let Some(target) = &request.target else {
        let (set, schema) = find_replica_set(snapshot, state.database(), &request.schemas)?;
        let held = held_set(state, request).filter(|_| !needs_keyspace(snapshot, state, request));
        let held = held.and_then(|name| snapshot.replica_set(name));
        return Ok((held.unwrap_or(set), schema));
    };
    let set = snapshot.replica_set(&target.replica_set);
    set.map(|set| (set, Some(&*target.schema)))
        .ok_or(RouterError::NoKeyspace)
}

/// The replica set for a statement, and its default schema there: none if the session's keyspace is on another set.
pub fn find_replica_set<'a>(
    snapshot: &'a RoutingSnapshot,
    database: Option<&'a Database>,
    schemas: &[String],
) -> Result<SetAndSchema<'a>, RouterError> {
    let own = match database {
        Some(Database::Keyspace { name, .. }) => {
            let keyspace = snapshot
                .keyspace(name)
                .ok_or_else(|| RouterError::UnknownDatabase(name.clone()))?;
            Some(first_shard(keyspace)?)
        }
        Some(Database::Shard {
            keyspace, range, ..
        }) => {
            let first = shards(snapshot, keyspace, range)?.start;
            snapshot.keyspace(keyspace).map(|it| &it.shards[first])
        }
        _ => None,
    };
    let mut named: Option<(&ShardRoute, &str)> = None;
    for schema in schemas {
        let Some(keyspace) = snapshot.keyspace(schema) else {
            continue;
        };
        let shard = first_shard(keyspace)?;
        match named {
            Some((first, first_name)) if first.replica_set != shard.replica_set => {
                return Err(RouterError::SeveralReplicaSets {
                    first: first_name.to_owned(),
                    second: keyspace.name.to_string(),
                });
            }
            _ => named = Some((shard, keyspace.name.as_str())),
        }
    }
    let own_schema = match database {
        Some(Database::System(name)) => Some(name.as_str()),
        _ => own.map(|shard| shard.schema.as_str()),
    };
    let (set_name, schema) = match (named, own) {
        (Some((shard, _)), Some(own)) if shard.replica_set != own.replica_set => {
            (Some(&shard.replica_set), None)
        }
        (Some((shard, _)), None) => (Some(&shard.replica_set), own_schema),
        (_, Some(own)) => (Some(&own.replica_set), own_schema),
        (None, None) => (None, own_schema),
    };
    let set = match set_name {
        Some(name) => snapshot.replica_set(name),
        None => any_replica_set(snapshot),
    };
    set.map(|set| (set, schema)).ok_or(RouterError::NoKeyspace)
}

/// The replica set for a statement without tables, which may run anywhere. Prefers one with a usable primary.
fn any_replica_set(snapshot: &RoutingSnapshot) -> Option<&ReplicaSetRoute> {
    snapshot
        .replica_sets
        .iter()
        .find(|set| primary(set).is_some())
        .or(snapshot.replica_sets.first())
        .map(|set| &**set)
}

/// The shard for a statement that bypasses the planner: it names no table, or any shard can answer it.
fn first_shard(keyspace: &KeyspaceRoute) -> Result<&ShardRoute, RouterError> {
    let shard = keyspace.shards.first();
    shard.ok_or_else(|| RouterError::UnknownDatabase(keyspace.name.to_string()))
}

/// The indexes, within their keyspace, of the shards that make up exactly this range.
pub fn shards(
    snapshot: &RoutingSnapshot,
    keyspace: &str,
    range: &KeyRange,
) -> Result<Range<usize>, RouterError> {
    let found = snapshot.keyspace(keyspace).and_then(|known| {
        let (from, to) = range.bounds();
        let first = known
            .shards
            .iter()
            .position(|it| it.range.bounds().0 == from)?;
        let last = known
            .shards
            .iter()
            .position(|it| it.range.bounds().1 == to)?;
        (first <= last).then_some(first..last + 1)
    });
    found.ok_or_else(|| RouterError::UnknownDatabase(format!("{keyspace}:{range}")))
}

fn primary(set: &ReplicaSetRoute) -> Option<Server> {
    let (_, endpoint) = set
        .primary
        .as_ref()
        .filter(|_| set.state != ServingState::Moving)?;
    Some(Server {
        endpoint: endpoint.clone(),
        purpose: Purpose::Primary(set.epoch),
    })
}

/// The candidate that will soon be the primary, with the epoch that it will have then.
fn successor(set: &ReplicaSetRoute) -> Option<Server> {
    let candidate = set.candidate.as_ref()?;
    let replica = set.replicas.iter().find(|it| it.alias == *candidate)?;
    Some(Server {
        endpoint: replica.mysql.clone(),
        purpose: Purpose::Primary(set.epoch.next()),
    })
}

fn replica(
    worker: &Worker,
    state: &State,
    set: &ReplicaSetRoute,
    kind: TabletKind,
) -> Option<Server> {
    let lag_max = state.common.variables.replica_lag_max_ms(&worker.reads);
    // A session that has not asked for replicas by name is better served by the primary than by old rows.
    let has_choice = lag_max.is_none()
        && state.role() == Role::Split
        && set.primary.is_some()
        && set.state == ServingState::Serving;
    let snapshot = worker.topology.load();
    let fit: Vec<Candidate<'_>> = set
        .replicas
        .iter()
        .filter(|replica| replica.kind == kind && replica.serves_reads())
        .filter(|replica| lag_max.is_none_or(|max| replica.lag_ms.is_some_and(|lag| lag <= max)))
        .filter(|replica| !has_choice || replica.lag_ms <= Some(SPLIT_LAG_MAX_MS))
        .filter(|replica| !worker.is_shunned(&replica.mysql))
        .map(|replica| Candidate {
            endpoint: &replica.mysql,
            distance: Distance::between(&snapshot, worker.cell.as_ref(), replica.alias.cell()),
            load: worker.pool.load(&replica.mysql),
            lag_ms: replica.lag_ms,
        })
        .collect();
    let mut chosen = state.replicas.borrow_mut();
    let kept = chosen.get(&set.name).map(|(endpoint, has_spilled)| Choice {
        endpoint,
        has_spilled: *has_spilled,
    });
    let choice = choose(fit, kept, state.id, state.is_bound())?;
    if kept != Some(choice) {
        chosen.insert(
            set.name.clone(),
            (choice.endpoint.clone(), choice.has_spilled),
        );
    }
    Some(Server {
        endpoint: choice.endpoint.clone(),
        purpose: Purpose::Read,
    })
}
