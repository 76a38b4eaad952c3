//! Queries of `information_schema` about a keyspace other than the session's. They run as if that keyspace were
//! selected, because a server of another replica set would return no rows. A query that no single server can answer is
//! refused.

use std::rc::Rc;

use vt_planner::metadata::{Question, Subject};
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot, ShardRoute};
use vt_sql::{Span, Traits, value::string};
use vt_wire::values::Value;

use super::{Rewriter, parameters};
use crate::analysis::Analysis;
use crate::backend::Target;
use crate::backend::route::find_replica_set;
use crate::catalog::is_sharded;
use crate::error::RouterError;
use crate::state::Database;
use crate::users::Needs;

pub const INFORMATION_SCHEMA: &str = "information_schema";
/// The most keyspaces that an error message lists.
const NAMED_MAX: usize = 3;

/// The database, target and SQL with which a query runs in the keyspace that it asks about.
pub struct Detour {
    pub database: Database,
    pub target: Target,
    pub sql: Vec<u8>,
}

/// A keyspace that a query asks about, and the shard that answers for it.
#[derive(Clone, Copy)]
struct AskedKeyspace<'a> {
    keyspace: &'a KeyspaceRoute,
    shard: &'a ShardRoute,
    /// Whether the query names the shard's own schema, as binary log readers do.
    is_shard: bool,
}

impl AskedKeyspace<'_> {
    /// Whether the schema has another name on the server than in the query.
    fn is_renamed(&self) -> bool {
        !self.is_shard && is_sharded(self.keyspace)
    }
}

fn reads_information_schema(database: Option<&Database>, named: &[String]) -> bool {
    is_inside(database)
        || named
            .iter()
            .any(|it| it.eq_ignore_ascii_case(INFORMATION_SCHEMA))
}

fn is_inside(database: Option<&Database>) -> bool {
    matches!(database, Some(Database::System(name)) if name == INFORMATION_SCHEMA)
}

/// The keyspaces that a query asks about, of those that the user may read.
fn asked<'a>(
    snapshot: &'a RoutingSnapshot,
    database: Option<&Database>,
    includes: impl Fn(&str) -> bool,
    may_read: impl Fn(&str) -> bool,
) -> Vec<AskedKeyspace<'a>> {
    // A session in a sharded keyspace sees no shard schemas. One that targets shards sees them, but not their keyspace.
    let (hides_shards, chosen) = match database {
        Some(Database::Keyspace { name, .. }) => {
            (snapshot.keyspace(name).is_some_and(is_sharded), None)
        }
        Some(Database::Shard { keyspace, .. }) => (false, Some(keyspace.as_str())),
        _ => (false, None),
    };
    let mut all = Vec::new();
    for keyspace in snapshot.keyspaces.iter().map(|it| &**it) {
        let name = keyspace.name.as_str();
        let is_shard = !includes(name);
        let shards = keyspace.shards.iter().enumerate();
        let meant = shards.filter(|(index, shard)| {
            if is_shard {
                !hides_shards && includes(&shard.schema)
            } else {
                *index == 0 && chosen != Some(name)
            }
        });
        all.extend(
            meant
                .filter(|_| may_read(name))
                .map(|(_, shard)| AskedKeyspace {
                    keyspace,
                    shard,
                    is_shard,
                }),
        );
    }
    all
}

/// The keyspace in which a query has to run. `None` if the query's usual server has the whole result.
fn choose<'a>(
    snapshot: &'a RoutingSnapshot,
    (database, named): (Option<&Database>, &[String]),
    subject: &Subject,
    may_read: impl Fn(&str) -> bool,
) -> Result<Option<AskedKeyspace<'a>>, RouterError> {
    let own = database.map(Database::name);
    let is_named = |name: &str| own == Some(name) || named.iter().any(|it| it == name);
    let has_one_set = snapshot.replica_sets.len() < 2;
    // Whether a query with no condition on the schema is taken to ask only about its default server's keyspaces.
    let is_placed = has_one_set
        || (subject.may_be_partial && subject.is_limited())
        || snapshot
            .keyspaces
            .iter()
            .any(|it| is_named(it.name.as_str()));
    if is_placed && !subject.is_limited() {
        return Ok(None);
    }
    let Ok((usual, _)) = find_replica_set(snapshot, database, named) else {
        return Ok(None);
    };
    let includes = |name: &str| (subject.is_open && !is_placed) || subject.includes(name);
    let all = asked(snapshot, database, includes, may_read);
    let is_there = |it: &AskedKeyspace<'_>| {
        is_placed
            && it.shard.replica_set == usual.name
            && (!it.is_renamed() || is_named(it.keyspace.name.as_str()))
    };
    if all.iter().all(is_there) {
        return Ok(None);
    }
    let renamed: Vec<_> = all.iter().filter(|it| it.is_renamed()).collect();
    let is_together = all
        .windows(2)
        .all(|it| it[0].shard.replica_set == it[1].shard.replica_set);
    // One branch of a UNION needs the query's default server, and another needs a different one.
    let is_torn =
        subject.is_open && is_placed && all.iter().any(|it| it.shard.replica_set != usual.name);
    if !subject.is_portable || !is_together || is_torn || renamed.len() > 1 {
        let names = all
            .iter()
            .take(NAMED_MAX)
            .map(|it| it.keyspace.name.as_str());
        return Err(RouterError::MetadataApart(Vec::from_iter(names).join(", ")));
    }
    Ok(renamed.first().map(|it| **it).or(all.first().copied()))
}

/// Makes a query of SCHEMATA list the keyspaces of all replica sets. Those of other sets have NULL for their defaults.
fn all_schemata(
    snapshot: &RoutingSnapshot,
    (database, named): (Option<&Database>, &[String]),
    subject: &Subject,
    may_read: impl Fn(&str) -> bool,
) -> Option<Detour> {
    let ([before, after], has_alias) = subject.around_schemata.as_ref()?;
    let (usual, _) = find_replica_set(snapshot, database, named).ok()?;
    let readable = Vec::from_iter(
        snapshot
            .keyspaces
            .iter()
            .filter(|it| may_read(it.name.as_str())),
    );
    let is_here = |it: &&ShardRoute| it.replica_set == usual.name;
    let is_whole = readable
        .iter()
        .all(|it| it.shards.iter().all(|it| is_here(&it)));
    if is_whole || !subject.is_portable || matches!(database, Some(Database::Shard { .. })) {
        return None;
    }
    let homes = readable.iter().map(|it| {
        (
            it.name.as_str(),
            it.shards.iter().find(is_here).map_or("", |it| &it.schema),
        )
    });
    let rows = homes.chain([INFORMATION_SCHEMA, "performance_schema"].map(|it| (it, it)));
    let rows = rows.map(|it| {
        [it.0, it.1]
            .map(|it| string("utf8mb3", it.as_bytes()) + " COLLATE utf8mb3_bin")
            .join(", ")
    });
    let table = format!(
        "(SELECT _utf8mb3'def' AS CATALOG_NAME, k.name AS SCHEMA_NAME, DEFAULT_CHARACTER_SET_NAME, DEFAULT_COLLATION_NAME, SQL_PATH, \
         DEFAULT_ENCRYPTION FROM (VALUES ROW({})) AS k (name, home) LEFT JOIN information_schema.schemata AS s ON s.schema_name = k.home){}",
        Vec::from_iter(rows).join("), ROW("),
        if *has_alias { "" } else { " AS SCHEMATA" }
    );
    // Under another spelling, the table's name would no longer qualify its columns.
    let is_qualified = |it: &Vec<u8>| {
        it.to_ascii_lowercase()
            .windows(9)
            .any(|it| it == b"schemata.")
    };
    (!is_qualified(before) && !is_qualified(after)).then(|| Detour {
        database: Database::System(INFORMATION_SCHEMA.to_owned()),
        target: Target {
            replica_set: Rc::new(usual.name.clone()),
            schema: INFORMATION_SCHEMA.into(),
        },
        sql: [before, table.as_bytes(), after].concat(),
    })
}

/// Whether a statement needs nothing of its session's connection, and leaves nothing there.
fn is_plain_read(is_read_only: bool, traits: Traits) -> bool {
    is_read_only && !traits.intersects(Traits::READS_USER_VARIABLE | Traits::DEPENDS_ON_PREVIOUS)
}

impl Rewriter<'_> {
    /// A cheap check that is false for nearly every statement.
    pub fn may_need_detour(&self, analysis: &Analysis) -> bool {
        reads_information_schema(self.state.database(), &analysis.schemas)
            && analysis.first.rest.is_none()
    }

    /// How to run an `information_schema` query in the other keyspace that it asks about. Usually `None`.
    pub fn detour_of(
        &self,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Option<Result<Detour, RouterError>> {
        let database = self.state.database();
        let is_plain = is_plain_read(analysis.is_read_only, analysis.traits);
        self.find_detour((database, &analysis.schemas[..]), sql, &[], is_plain)
    }

    /// Where an `information_schema` query computes the name of a schema that it asks about.
    pub fn computed_schemas(&self, sql: &[u8]) -> Vec<Span> {
        let subject = self.subject_of(self.state.database(), sql, &[]);
        subject.map(|it| it.computed).unwrap_or_default()
    }

    fn subject_of(
        &self,
        database: Option<&Database>,
        sql: &[u8],
        parameters: &[Option<Vec<u8>>],
    ) -> Option<Subject> {
        Subject::of(&Question {
            sql,
            options: &self.state.common.lex,
            modes: self.state.modes(),
            is_inside: is_inside(database),
            parameters,
        })
    }

    fn find_detour(
        &self,
        (database, named): (Option<&Database>, &[String]),
        sql: &[u8],
        parameters: &[Option<Vec<u8>>],
        is_plain: bool,
    ) -> Option<Result<Detour, RouterError>> {
        let mut subject = self.subject_of(database, sql, parameters)?;
        subject.is_portable &= is_plain;
        let (user, snapshot) = (self.state.known_user()?, self.worker.topology.load());
        let may_read = |name: &str| user.rights_within(name).allow(Needs::READ.rights);
        let chosen = choose(&snapshot, (database, named), &subject, may_read);
        if (subject.is_open || chosen.is_err())
            && let Some(detour) = all_schemata(&snapshot, (database, named), &subject, may_read)
        {
            return Some(Ok(detour));
        }
        let chosen = chosen.transpose()?;
        let role = self.state.role();
        Some(chosen.map(|it| Detour {
            database: match (it.is_shard, it.keyspace.name.to_string()) {
                (true, keyspace) => Database::Shard {
                    keyspace,
                    range: it.shard.range.clone(),
                    role,
                },
                (false, name) => Database::Keyspace { name, role },
            },
            target: Target::of(it.shard),
            sql: subject.sql,
        }))
    }

    /// Like `detour_of`, for a COM_STMT_EXECUTE, whose parameters may name the keyspace that the query asks about.
    pub fn detour_of_execution(
        &self,
        payload: &[u8],
        id: u32,
    ) -> Option<Result<Detour, RouterError>> {
        let statement = self.state.statements.get(&id)?;
        let database = statement.database.as_ref().or(self.state.database());
        if !reads_information_schema(database, &statement.schemas) {
            return None;
        }
        if !statement.long_data.is_empty() {
            return None;
        }
        let (values, _) = parameters::values(self.state, payload, id).ok()?;
        let string = |value: Value| match value {
            Value::Text(bytes) | Value::Bytes(bytes) => Some(bytes),
            _ => None,
        };
        let sql = statement.raw_text();
        let values = Vec::from_iter(values.into_iter().map(string));
        let is_plain = is_plain_read(statement.is_read_only, statement.traits);
        self.find_detour((database, &statement.schemas[..]), sql, &values, is_plain)
    }
}
