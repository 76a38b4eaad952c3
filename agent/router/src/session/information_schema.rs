//! Queries of `information_schema` about a keyspace other than the session's. They run as if that keyspace were
//! selected, because a server of another replica set would return no rows. A query that no single server can answer is
//! refused.

use std::collections::BTreeMap;
use std::rc::Rc;

use vt_planner::catalogue::{Question, Subject};
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot, ShardRoute};
use vt_sql::Traits;
use vt_wire::Capabilities;
use vt_wire::command::Command;
use vt_wire::packet::HEADER_LENGTH;
use vt_wire::prepared::Parameters;
use vt_wire::values::Value;

use super::{End, Incoming, Session};
use crate::analysis::Analysis;
use crate::backend::Target;
use crate::backend::route::find_replica_set;
use crate::catalog::is_sharded;
use crate::error::RouterError;
use crate::state::{Database, Prepared};
use crate::users::Needs;

const INFORMATION_SCHEMA: &str = "information_schema";
/// Keyspaces that a refusal names.
const NAMED_MAX: usize = 3;

/// How a query gets to the keyspace that it asks about.
pub(super) struct Detour {
    database: Database,
    target: Target,
    sql: Vec<u8>,
}

/// A keyspace that a query asks about, and the shard that answers for it.
#[derive(Clone, Copy)]
struct Asked<'a> {
    keyspace: &'a KeyspaceRoute,
    shard: &'a ShardRoute,
    /// It asks for the shard's own schema, as readers of the binary log do.
    is_shard: bool,
}

impl Asked<'_> {
    /// Whether its server knows it under another name.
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
) -> Vec<Asked<'a>> {
    // A session in a sharded keyspace sees no shards. One that has chosen shards sees them, and not their keyspace.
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
        let meant = shards.filter(|(index, shard)| match is_shard {
            true => !hides_shards && includes(&shard.schema),
            false => *index == 0 && chosen != Some(name),
        });
        all.extend(meant.filter(|_| may_read(name)).map(|(_, shard)| Asked {
            keyspace,
            shard,
            is_shard,
        }));
    }
    all
}

/// The keyspace in which a query has to run. `None`: the server to which it goes anyway has the whole answer.
fn choose<'a>(
    snapshot: &'a RoutingSnapshot,
    (database, named): (Option<&Database>, &[String]),
    subject: &Subject,
    may_read: impl Fn(&str) -> bool,
) -> Result<Option<Asked<'a>>, RouterError> {
    let own = database.map(Database::name);
    let is_named = |name: &str| own == Some(name) || named.iter().any(|it| it == name);
    let has_one_set = snapshot.replica_sets.len() < 2;
    // Whether a table that no condition limits stands for the usual server's keyspaces only.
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
    let is_there = |it: &Asked<'_>| {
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
    // One branch of a UNION needs the usual server, and another one does not.
    let is_torn =
        subject.is_open && is_placed && all.iter().any(|it| it.shard.replica_set != usual.name);
    if !subject.is_portable || !is_together || is_torn || renamed.len() > 1 {
        if subject.may_be_partial && !subject.is_limited() {
            return Ok(None);
        }
        let names = all
            .iter()
            .take(NAMED_MAX)
            .map(|it| it.keyspace.name.as_str());
        return Err(RouterError::CatalogueApart(
            Vec::from_iter(names).join(", "),
        ));
    }
    Ok(renamed.first().map(|it| **it).or(all.first().copied()))
}

/// The strings that an execution binds. `None`: they cannot be read here.
pub(super) fn parameters(
    statement: &Prepared,
    payload: &[u8],
    capabilities: Capabilities,
) -> Option<Vec<Option<Vec<u8>>>> {
    let Ok(Command::StmtExecute {
        flags, parameters, ..
    }) = Command::parse(payload, capabilities)
    else {
        return None;
    };
    if !statement.long_data.is_empty() {
        return None;
    }
    let count = statement.parameters;
    let Some(parsed) = Parameters::parse(parameters, count, flags, capabilities).ok()? else {
        return Some(Vec::new());
    };
    let types = parsed.types.unwrap_or(&statement.types);
    let values = parsed
        .values(count, types, &BTreeMap::new(), capabilities)
        .ok()?;
    let string = |value: Value| match value {
        Value::Text(bytes) | Value::Bytes(bytes) => Some(bytes),
        _ => None,
    };
    Some(values.into_iter().map(string).collect())
}

/// Whether a statement needs nothing of its session's connection, and leaves nothing there.
fn is_plain_read(is_read_only: bool, traits: Traits) -> bool {
    is_read_only && !traits.intersects(Traits::READS_USER_VARIABLE | Traits::DEPENDS_ON_PREVIOUS)
}

impl Session {
    /// `None` for nearly every statement: it goes the usual way.
    pub(super) fn detour_of(
        &self,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Option<Result<Detour, RouterError>> {
        let database = self.state.database.as_ref();
        if !reads_information_schema(database, &analysis.schemas)
            || self.context.detour.is_some()
            || analysis.first.rest.is_some()
        {
            return None;
        }
        let is_plain = is_plain_read(analysis.is_read_only, analysis.traits);
        self.find_detour((database, &analysis.schemas[..]), sql, &[], is_plain)
    }

    fn find_detour(
        &self,
        (database, named): (Option<&Database>, &[String]),
        sql: &[u8],
        parameters: &[Option<Vec<u8>>],
        is_plain: bool,
    ) -> Option<Result<Detour, RouterError>> {
        let mut subject = Subject::of(&Question {
            sql,
            options: &self.state.lex,
            modes: self.state.modes(),
            is_inside: is_inside(database),
            parameters,
        })?;
        subject.is_portable &= is_plain;
        let (user, snapshot) = (self.known_user()?, self.worker.topology.load());
        let may_read = |name: &str| user.rights_within(name).allow(Needs::READ.rights);
        let chosen = choose(&snapshot, (database, named), &subject, may_read).transpose()?;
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

    /// Returns the session's own database, for [`Self::end_detour`].
    fn begin_detour(&mut self, database: Database, target: Target) -> Option<Database> {
        self.context.detour = Some(Box::new(Ok(target)));
        self.state.forget_places();
        self.state.database.replace(database)
    }

    fn end_detour(&mut self, own: Option<Database>) {
        self.context.detour = None;
        self.state.database = own;
        self.state.forget_places();
        // Prepared statements stay in the schema of a connection that is marked as sharded. That is right only in a sharded keyspace.
        let is_sharded = self.worker.catalog_for(&self.state, &[], false).is_some();
        if let Some(lease) = &mut self.state.lease
            && lease.place.is_sharded != is_sharded
        {
            Rc::make_mut(&mut lease.place).is_sharded = is_sharded;
        }
    }

    /// The query is the last `length` bytes of the payload.
    pub(super) async fn query_by_detour(
        &mut self,
        detour: Result<Detour, RouterError>,
        incoming: &mut Incoming,
        length: usize,
    ) -> Result<(), End> {
        let detour = match detour {
            Ok(detour) => detour,
            Err(error) => return self.reply_error(&error, incoming.reply_sequence).await,
        };
        incoming.replace_text(length, &detour.sql);
        let own = self.begin_detour(detour.database, detour.target);
        let done = self.query(incoming, detour.sql.len()).await;
        self.end_detour(own);
        done
    }

    /// The values of a COM_STMT_EXECUTE may say which keyspace it asks about.
    pub(super) fn detour_of_execution(
        &self,
        payload: &[u8],
        id: u32,
    ) -> Option<Result<Detour, RouterError>> {
        let statement = self.state.statements.get(&id)?;
        let database = statement.database.as_ref().or(self.state.database.as_ref());
        if !reads_information_schema(database, &statement.schemas) {
            return None;
        }
        // Behind the byte of the command.
        let prepared = statement.prepare_wire.get(HEADER_LENGTH + 1..)?;
        let sql = statement.over_shards.as_deref().unwrap_or(prepared);
        let values = parameters(statement, payload, self.state.capabilities)?;
        let is_plain = is_plain_read(statement.is_read_only, statement.traits);
        self.find_detour((database, &statement.schemas[..]), sql, &values, is_plain)
    }

    /// For this execution it is a statement of that keyspace, which is sent with its values in its text.
    pub(super) async fn execute_by_detour(
        &mut self,
        detour: Result<Detour, RouterError>,
        incoming: &mut Incoming,
        id: u32,
        flags: u8,
    ) -> Result<(), End> {
        let detour = match detour {
            Ok(detour) => detour,
            // It is refused only when it would be sent: the types of its parameters, which a client sends once, are kept before.
            Err(error) => {
                self.context.detour = Some(Box::new(Err(error)));
                let done = self.execute(incoming, id, flags).await;
                self.context.detour = None;
                return done;
            }
        };
        let before = self.state.statements.get_mut(&id).map(|it| {
            (
                it.database.take(),
                it.over_shards.replace(Rc::from(detour.sql)),
                std::mem::replace(&mut it.schemas, vec![INFORMATION_SCHEMA.to_owned()]),
            )
        });
        let own = self.begin_detour(detour.database, detour.target);
        let done = self.execute(incoming, id, flags).await;
        self.end_detour(own);
        if let (Some(it), Some(before)) = (self.state.statements.get_mut(&id), before) {
            (it.database, it.over_shards, it.schemas) = before;
        }
        done
    }
}
