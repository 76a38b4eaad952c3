//! Vitess-compatible statements: SHOW for shards, tablets and the vschema, and VEXPLAIN PLAN, QUERIES and KEYS.

use std::collections::BTreeSet;

use vt_planner::vitess::{self, Command, Like, Rows, Vexplain};
use vt_proto::routing::{RoutingSnapshot, ServingState};
use vt_proto::topology::TabletKind;
use vt_proto::user::{Rights, User};
use vt_sql::ddl::NameCase;
use vt_vschema::{Keyspace, TableName};

use super::LocalReply;
use super::alter::OnlineAlter;
use super::databases::show_keyspaces;
use super::export::show_export;
use super::migrations::Migrations;
use super::recording::Recording;
use super::vschema::alter_vschema;
use crate::admission::Admission;
use crate::analysis::analyse;
use crate::backend::{Failure, Target, Worker};
use crate::definitions::Inspector;
use crate::error::RouterError;
use crate::execute::{Executor, Explainer, ServerStatement};
use crate::rewrite::Rewriter;
use crate::rights;
use crate::state::{Database, State};

type Cells = Vec<Option<Vec<u8>>>;

/// Answers a Vitess statement, or an ALTER TABLE that runs as a workflow. `None` for any other statement.
pub async fn answer_command(
    executor: &mut Executor<'_>,
    recording: &mut Recording,
    sql: &[u8],
) -> Result<Option<LocalReply>, Failure> {
    let (worker, state, migrations) = (executor.worker, &*executor.state, Migrations::of(executor));
    let found =
        Command::find(sql, &state.common.lex).map_err(|error| RouterError::VschemaUnchanged {
            keyspace: state.database_name().to_owned(),
            reason: error.to_string(),
        });
    let Some(command) = found? else {
        return Box::pin(OnlineAlter { executor }.alter_online(sql)).await;
    };
    Ok(Some(match command {
        Command::Migration { uuid, verb } => migrations.steer_migration(&uuid, verb).await?,
        Command::Migrations(like) => migrations.show_migrations(like.as_ref()).await?.into(),
        // Handled like SHOW DATABASES, whose LIKE pattern is in the same position.
        Command::Keyspaces(_) => show_keyspaces(worker, state, sql)?,
        Command::AlterVschema(change) => {
            LocalReply::Changed(alter_vschema(executor, &change, sql).await?)
        }
        Command::Vexplain { what, from } => match what {
            Some(what) => vexplain(executor, what, sql, from).await?.into(),
            None => return Ok(None),
        },
        Command::Recording => recording.show(executor.shared, state)?.into(),
        Command::Export => Box::pin(show_export(worker, state)).await?,
        Command::GtidExecuted(keyspace) => gtid_executed(executor, keyspace).await?.into(),
        Command::VschemaVindexes(Some(table)) => {
            Box::pin(table_vindexes(executor, table)).await?.into()
        }
        command => rows_of(worker, state, &command)?.into(),
    }))
}

fn rows_of(worker: &Worker, state: &State, command: &Command) -> Result<Rows, RouterError> {
    let dropped = || RouterError::UserDropped(state.user.clone());
    let user = state.known_user().ok_or_else(dropped)?;
    let mut snapshot = RoutingSnapshot::clone(&worker.topology.load());
    snapshot
        .keyspaces
        .retain(|it| rights::may_enter(user, it.name.as_str()));
    Ok(match command {
        Command::Shards(like) => rows(&["Shards"], shards(&snapshot, like.as_ref())),
        Command::Tablets(like) => rows(TABLETS, tablets(&snapshot, like.as_ref())),
        Command::ReplicationStatus(like) => {
            rows(REPLICATION, replication(&snapshot, like.as_ref()))
        }
        Command::Target => {
            let target = state.process.activity().database;
            let target = target.unwrap_or_default().into_bytes();
            rows(&["Target"], vec![vec![Some(target)]])
        }
        Command::Metadata(_) => rows(&["Key", "Value"], Vec::new()),
        Command::VschemaTables => vitess::tables(&document(&snapshot, user, &own_keyspace(state)?)),
        Command::VschemaKeyspaces => {
            let all = documents(&snapshot, user);
            vitess::keyspaces(all.iter().map(|(name, it)| (name.as_str(), it)))
        }
        Command::VschemaVindexes(None) => {
            let all = documents(&snapshot, user);
            vitess::vindexes(all.iter().map(|(name, it)| (name.as_str(), it)))
        }
        Command::VschemaVindexes(Some(_))
        | Command::Keyspaces(_)
        | Command::GtidExecuted(_)
        | Command::AlterVschema(_)
        | Command::Migrations(_)
        | Command::Recording
        | Command::Export
        | Command::Migration { .. }
        | Command::Vexplain { .. } => Rows::default(),
    })
}

fn own_keyspace(state: &State) -> Result<String, RouterError> {
    match state.database() {
        Some(Database::Keyspace { name, .. } | Database::Shard { keyspace: name, .. }) => {
            Ok(name.clone())
        }
        _ => Err(RouterError::NoDatabase),
    }
}

/// The vindexes of a table. A server is asked only if the vschema has the table's name in another case.
async fn table_vindexes(executor: &mut Executor<'_>, name: TableName) -> Result<Rows, Failure> {
    let (state, TableName { keyspace, table }) = (&*executor.state, name);
    let dropped = || RouterError::UserDropped(state.user.clone());
    let user = state.known_user().ok_or_else(dropped)?;
    let keyspace = keyspace.map_or_else(|| own_keyspace(state), Ok)?;
    let document = if rights::may_enter(user, &keyspace) {
        document(&executor.worker.topology.load(), user, &keyspace)
    } else {
        Keyspace::default()
    };
    let mut found = vitess::table_vindexes(&document, &table);
    let mut entries = document.tables.keys();
    if found.is_none()
        && let Some(entry) = entries.find(|it| NameCase::Insensitive.same(it, &table))
    {
        let inspector = Inspector::new(executor.own_account(), &keyspace)?;
        if inspector.name_case().await? == NameCase::Insensitive {
            found = vitess::table_vindexes(&document, entry);
        }
    }
    let unknown = vt_planner::sharding::Refusal::UnknownTable { keyspace, table };
    Ok(found.ok_or(RouterError::OverShards(unknown))?)
}

/// The executed GTID set of each shard of a keyspace.
async fn gtid_executed(
    executor: &mut Executor<'_>,
    keyspace: Option<String>,
) -> Result<Rows, Failure> {
    let own = executor.state.database().map(|it| it.name().to_owned());
    let name = keyspace.or(own).ok_or(RouterError::NoDatabase)?;
    let role = executor.state.role();
    Admission::new(executor.worker, executor.state).check_entry(&Database::Keyspace {
        name: name.clone(),
        role,
    })?;
    let snapshot = executor.worker.topology.load();
    let unknown = || RouterError::UnknownDatabase(name.clone());
    let mut all = Vec::new();
    for shard in &snapshot.keyspace(&name).ok_or_else(unknown)?.shards {
        let text = ServerStatement {
            target: Some(Target::of(shard)),
            sql: b"SELECT @@global.gtid_executed".to_vec(),
        };
        let result = executor.result_of(&text).await?;
        let executed = result.rows.concat().pop().flatten();
        let range = shard.range.to_string().into_bytes();
        all.push(vec![Some(name.clone().into_bytes()), executed, Some(range)]);
    }
    Ok(rows(&["db_name", "gtid_executed", "shard"], all))
}

async fn vexplain(
    executor: &mut Executor<'_>,
    what: Vexplain,
    sql: &[u8],
    from: usize,
) -> Result<Rows, Failure> {
    let (worker, state) = (executor.worker, &*executor.state);
    let (options, modes) = (state.common.lex, state.modes());
    if what == Vexplain::Keys {
        let keys = vitess::keys(sql, from, &options, modes);
        return Ok(keys.map_err(RouterError::OverShards)?);
    }
    let text = &sql[from..];
    let mut analysis = analyse(text, &options)?;
    Admission::new(worker, state).check_rights(analysis.needs, &analysis.schemas, text)?;
    let rewriter = Rewriter {
        worker,
        state,
        diagnostics: None,
    };
    let routed = rewriter.redirect(text, &mut analysis)?;
    let text = routed.as_deref().unwrap_or(text);
    let catalog = executor.catalog_for(&analysis);
    let mut catalog = catalog.ok_or(RouterError::VexplainElsewhere)?;
    let mut explainer = Explainer { executor };
    match what {
        Vexplain::Plan => {
            let plan = explainer.plan_only(&mut catalog, text).await?;
            let sets = |set: usize| {
                let name = worker.catalog.set(set);
                name.map_or_else(String::new, |it| it.to_string())
            };
            Ok(vitess::plan(text, &plan, &sets))
        }
        Vexplain::Queries if analysis.is_read_only => {
            let steps = Box::pin(explainer.run_for_steps(&mut catalog, &analysis, text)).await?;
            let all = steps.into_iter().enumerate().map(|(index, step)| {
                let target = step.statement.target.as_ref();
                let texts = [
                    step.kind.to_owned(),
                    step.shards.to_string(),
                    step.rows.to_string(),
                    format!("{:.2}", step.elapsed.as_secs_f64() * 1e3),
                ];
                let first = [
                    Some(index.to_string().into_bytes()),
                    target.map(|it| it.replica_set.to_string().into_bytes()),
                    target.map(|it| it.schema.to_string().into_bytes()),
                    Some(step.statement.sql),
                ];
                first
                    .into_iter()
                    .chain(texts.map(|it| Some(it.into_bytes())))
                    .collect()
            });
            let names = [
                "#", "keyspace", "shard", "query", "step", "shards", "rows", "ms",
            ];
            Ok(rows(&names, all.collect()))
        }
        _ => Err(RouterError::VexplainUnknown.into()),
    }
}

const TABLETS: &[&str] = &[
    "Cell",
    "Keyspace",
    "Shard",
    "TabletType",
    "State",
    "Alias",
    "Hostname",
    "PrimaryTermStartTime",
];
const REPLICATION: &[&str] = &[
    "Keyspace",
    "Shard",
    "TabletType",
    "Alias",
    "Hostname",
    "ReplicationSource",
    "ReplicationHealth",
    "ReplicationLag",
    "ThrottlerStatus",
];

fn rows(columns: &[&str], rows: Vec<Cells>) -> Rows {
    Rows {
        columns: columns.iter().map(|it| (*it).to_owned()).collect(),
        rows,
    }
}

fn texts<const N: usize>(cells: [String; N]) -> Cells {
    cells.into_iter().map(|it| Some(it.into_bytes())).collect()
}

fn matches(like: Option<&Like>, text: &str) -> bool {
    like.is_none_or(|like| like.matches(text.as_bytes()))
}

fn shards(snapshot: &RoutingSnapshot, like: Option<&Like>) -> Vec<Cells> {
    let all = snapshot.keyspaces.iter().flat_map(|keyspace| {
        let shards = keyspace.shards.iter();
        shards.map(|shard| format!("{}/{}", keyspace.name, shard.range))
    });
    all.filter(|name| matches(like, name))
        .map(|name| texts([name]))
        .collect()
}

/// Each shard's keyspace and range, with its replica set.
fn places(
    snapshot: &RoutingSnapshot,
) -> impl Iterator<Item = (String, String, &vt_proto::routing::ReplicaSetRoute)> {
    snapshot.keyspaces.iter().flat_map(move |keyspace| {
        keyspace.shards.iter().filter_map(move |shard| {
            let set = snapshot.replica_set(&shard.replica_set)?;
            Some((keyspace.name.to_string(), shard.range.to_string(), set))
        })
    })
}

fn kind_name(kind: TabletKind) -> &'static str {
    match kind {
        TabletKind::Replica => "REPLICA",
        TabletKind::Rdonly => "RDONLY",
    }
}

fn tablets(snapshot: &RoutingSnapshot, like: Option<&Like>) -> Vec<Cells> {
    let mut all = Vec::new();
    for (keyspace, range, set) in places(snapshot) {
        let is_open = set.state != ServingState::Moving;
        let primary = set
            .primary
            .iter()
            .map(|it| (&it.0, &it.1, "PRIMARY", is_open));
        let replicas = set.replicas.iter();
        let replicas = replicas.map(|it| (&it.alias, &it.mysql, kind_name(it.kind), it.healthy));
        for (alias, mysql, kind, serves) in primary.chain(replicas) {
            if !matches(like, &mysql.host) {
                continue;
            }
            let state = if serves { "SERVING" } else { "NOT_SERVING" };
            let mut row = texts([
                alias.cell().to_string(),
                keyspace.clone(),
                range.clone(),
                kind.to_owned(),
                state.to_owned(),
                alias.to_string(),
                mysql.host.clone(),
            ]);
            row.push(None);
            all.push(row);
        }
    }
    all
}

fn replication(snapshot: &RoutingSnapshot, like: Option<&Like>) -> Vec<Cells> {
    let mut all = Vec::new();
    for (keyspace, range, set) in places(snapshot) {
        let source = set.primary.as_ref();
        let source = source.map(|(_, mysql)| format!("{}:{}", mysql.host, mysql.port));
        for replica in &set.replicas {
            if !matches(like, &keyspace) {
                continue;
            }
            let health = if replica.healthy {
                "OK"
            } else {
                "NOT REPLICATING"
            };
            let mut row = texts([
                keyspace.clone(),
                range.clone(),
                kind_name(replica.kind).to_owned(),
                replica.alias.to_string(),
                replica.mysql.host.clone(),
                source.clone().unwrap_or_default(),
                health.to_owned(),
            ]);
            // The lag is shown in seconds.
            let lag = replica.lag_ms.map(|lag| (lag / 1_000).to_string());
            row.push(lag.map(String::into_bytes));
            row.push(None);
            all.push(row);
        }
    }
    all
}

/// The vschema of a keyspace, as far as the user may see its tables; empty where there is none.
fn document(snapshot: &RoutingSnapshot, user: &User, keyspace: &str) -> Keyspace {
    let route = snapshot.keyspace(keyspace);
    let text = route.and_then(|it| it.vschema.as_deref());
    let parsed = text.and_then(|it| Keyspace::parse(it).ok());
    let mut document = parsed.map(|it| it.document).unwrap_or_default();
    let all = document.tables.len();
    document.tables.retain(|name, _| {
        rights::tables::rights_on_any_spelling(user, keyspace, name) != Rights::NONE
    });
    if document.tables.len() < all {
        let used = document.tables.values().flat_map(|it| &it.column_vindexes);
        let used = BTreeSet::from_iter(used.map(|it| &it.name));
        document.vindexes.retain(|name, _| used.contains(name));
    }
    document
}

fn documents(snapshot: &RoutingSnapshot, user: &User) -> Vec<(String, Keyspace)> {
    let names = snapshot.keyspaces.iter().map(|it| it.name.to_string());
    names
        .map(|name| {
            let document = document(snapshot, user, &name);
            (name, document)
        })
        .collect()
}
