//! The router's side of the fence for outdated routers: it reads the servers' rows, and tells a primary that it has
//! heard of a switch. `docs/internals/moves.md` explains why.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{MissedTickBehavior, interval, timeout};
use vt_proto::epoch::Revision;
use vt_proto::layouts::newer_than;
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot};
use vt_proto::topology::Endpoint;
use vt_wire::error_code::{BAD_DATABASE, NO_SUCH_TABLE, TABLE_ACCESS_DENIED};

use super::Pool;
use super::connection::{CONNECT_TIME_MAX, ConnectError, Connection};
use crate::elsewhere::Elsewhere;
use crate::topology::Topology;

/// How often a router without a coordinator asks its replicas for switches. Nobody ends its connections to those.
const POLL_PERIOD: Duration = Duration::from_secs(1);

/// Takes note of the switches that the server knows of, and this router does not.
pub(super) async fn read_layouts(
    connection: &mut Connection,
    topology: &Topology,
) -> Result<(), ConnectError> {
    let sql = newer_than(topology.load().version.revision);
    let rows = match connection.rows(&sql).await {
        // The server is new or has an agent of release 0.4.0, or the account is a keyspace's, which reads no rows for clients.
        Err(ConnectError::Refused {
            code: NO_SUCH_TABLE | BAD_DATABASE | TABLE_ACCESS_DENIED,
            ..
        }) => return Ok(()),
        rows => rows?,
    };
    let parse = |row: &Vec<String>| match &row[..] {
        [number, revision] => Some((number.parse().ok()?, Revision(revision.parse().ok()?))),
        _ => None,
    };
    let rows: Option<BTreeMap<u32, Revision>> = rows.iter().map(parse).collect();
    topology.note_layouts(&rows.ok_or(ConnectError::Protocol("a layout is no number"))?);
    Ok(())
}

fn is_switching(keyspace: &KeyspaceRoute) -> bool {
    let mut workflows = keyspace.workflows.iter();
    keyspace.is_handing_over() || workflows.any(|it| it.holds && it.table_switches.is_some())
}

/// The primaries that may be waiting for this router to confirm a switch.
fn givers(routing: &RoutingSnapshot) -> BTreeSet<&Endpoint> {
    let switching = routing.keyspaces.iter().filter(|it| is_switching(it));
    let sets = switching.flat_map(|it| &it.shards);
    let sets = sets.filter_map(|it| routing.replica_set(&it.replica_set));
    sets.filter_map(|it| Some(&it.primary.as_ref()?.1))
        .collect()
}

fn replicas(routing: &RoutingSnapshot) -> BTreeSet<&Endpoint> {
    let all = routing.replica_sets.iter().flat_map(|it| &it.replicas);
    all.map(|it| &it.mysql).collect()
}

/// A connection of the fence, with the revision in its tag.
type Post = (Revision, Box<Connection>);

impl Pool {
    /// Keeps one connection to each server in use that is switching, and without a coordinator to each such replica.
    pub async fn keep_fence(self: Rc<Self>, leader: Option<Elsewhere>) {
        let topology = &self.access.topology;
        let (mut changes, mut ticks) = (topology.subscribe(), interval(POLL_PERIOD));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut posts = BTreeMap::<Endpoint, Post>::new();
        loop {
            let routing = topology.load();
            let mut wanted = givers(&routing);
            if leader.as_ref().is_some_and(|it| !it.is_connected()) {
                wanted.extend(replicas(&routing));
            }
            let mut servers = topology.fence().servers_in_use();
            servers.retain(|it| wanted.contains(it));
            let mut before = std::mem::take(&mut posts);
            let visits = servers.into_iter().map(|endpoint| {
                let known = before.remove(&endpoint);
                self.visit(endpoint, known, routing.version.revision)
            });
            // A server that hangs must not keep a switch waiting, so news start the visits again.
            let is_news = async {
                while changes.changed().await.is_ok()
                    && topology.load().version.revision == routing.version.revision
                {
                }
            };
            let round = async {
                posts.extend(join_all(visits).await.into_iter().flatten());
                ticks.tick().await;
            };
            tokio::select! {
                () = is_news => {}
                () = round => {}
            }
        }
    }

    /// Reads the server's rows on a connection whose tag has this revision. After an error, the next round tries again.
    async fn visit(
        &self,
        endpoint: Endpoint,
        known: Option<Post>,
        revision: Revision,
    ) -> Option<(Endpoint, Post)> {
        let mut connection = match known.filter(|it| it.0 == revision) {
            Some((_, connection)) => connection,
            None => self.open_own(&endpoint).await?,
        };
        let read = read_layouts(&mut connection, &self.access.topology);
        timeout(CONNECT_TIME_MAX, read).await.ok()?.ok()?;
        Some((endpoint, (revision, connection)))
    }
}
