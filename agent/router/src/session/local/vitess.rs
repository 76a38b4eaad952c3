//! Vitess-compatible statements: SHOW for shards, tablets and the vschema, and VEXPLAIN PLAN, QUERIES and KEYS.

use std::collections::BTreeSet;

use vt_planner::vitess::{self, Command, Like, Rows, Vexplain};
use vt_proto::routing::{RoutingSnapshot, ServingState};
use vt_proto::topology::TabletKind;
use vt_proto::user::Rights;
use vt_vschema::{AlterVschemaError, Keyspace};
use vt_wire::result_set::{Column, TextResult};

use super::migrations::Outcome;
use crate::analysis::analyse;
use crate::backend::{Failure, Target};
use crate::error::RouterError;
use crate::execute::ServerStatement;
use crate::execute::{Explainer, check_name_charset};
use crate::rights;
use crate::session::{End, Session};
use crate::state::Database;
use crate::users::Known;

type Cells = Vec<Option<Vec<u8>>>;

impl Session {
    /// Answers such a statement. False: it is another one.
    pub(in crate::session) async fn answer_command(
        &mut self,
        sql: &[u8],
        sequence: u8,
    ) -> Result<bool, End> {
        let rows = match Command::find(sql, &self.state.lex) {
            Ok(Some(Command::Vexplain { what: None, .. })) => return Ok(false),
            Ok(None) => match Box::pin(self.alter_online(sql)).await.transpose() {
                None => return Ok(false),
                Some(Ok(Outcome::Done(changes))) => {
                    return self.reply_changes(changes, sequence).await.map(|()| true);
                }
                Some(Ok(Outcome::Rows(rows))) => Ok(rows),
                Some(Err(failure)) => Err(failure),
            },
            Ok(Some(Command::Migration { uuid, verb })) => {
                match self.steer_migration(&uuid, verb).await {
                    Ok(Outcome::Done(changes)) => {
                        return self.reply_changes(changes, sequence).await.map(|()| true);
                    }
                    Ok(Outcome::Rows(rows)) => Ok(rows),
                    Err(error) => Err(error.into()),
                }
            }
            Ok(Some(Command::Migrations(like))) => self
                .show_migrations(like.as_ref())
                .await
                .map_err(Failure::from),
            Ok(Some(Command::Keyspaces(_))) => {
                // As SHOW DATABASES: the pattern stands behind it in the same way.
                self.show_keyspaces(sql, sequence).await?;
                return Ok(true);
            }
            Ok(Some(Command::AlterVschema(change))) => {
                let checked = check_name_charset(&self.state, sql);
                let altered = match checked {
                    Ok(()) => self.alter_vschema(&change, sql).await,
                    Err(refusal) => Err(refusal.into()),
                };
                match altered {
                    Ok(warnings) => self.reply_changes(warnings, sequence).await?,
                    Err(failure) => self.answer_failure(failure, sequence).await?,
                }
                return Ok(true);
            }
            Ok(Some(Command::Vexplain {
                what: Some(what),
                from,
            })) => self.vexplain(what, sql, from).await,
            Ok(Some(Command::Recording)) => self.show_recording().map_err(Failure::from),
            Ok(Some(Command::Export)) => Box::pin(self.show_export()).await,
            Ok(Some(Command::GtidExecuted(keyspace))) => self.gtid_executed(keyspace).await,
            Ok(Some(command)) => self.rows_of(&command).map_err(Failure::from),
            Err(error) => Err(self.unreadable(&error).into()),
        };
        match rows {
            Ok(rows) => {
                let columns = rows.columns.iter().map(|it| Column::text(it.as_bytes()));
                let result = TextResult {
                    columns: columns.collect(),
                    rows: rows.rows,
                };
                self.reply_result(&result, sequence).await?;
            }
            Err(failure) => {
                self.executor().end_implicit(true).await;
                self.answer_failure(failure, sequence).await?;
            }
        }
        Ok(true)
    }

    fn unreadable(&self, error: &AlterVschemaError) -> RouterError {
        RouterError::VschemaUnchanged {
            keyspace: self.state.database_name().to_owned(),
            reason: error.to_string(),
        }
    }

    fn rows_of(&self, command: &Command) -> Result<Rows, RouterError> {
        let dropped = || RouterError::UserDropped(self.state.user.clone());
        let user = self.known_user().ok_or_else(dropped)?;
        let mut snapshot = RoutingSnapshot::clone(&self.worker.topology.load());
        snapshot
            .keyspaces
            .retain(|it| rights::may_enter(user, it.name.as_str()));
        let own = || match &self.state.database {
            Some(Database::Keyspace { name, .. } | Database::Shard { keyspace: name, .. }) => {
                Ok(name.clone())
            }
            _ => Err(RouterError::NoDatabase),
        };
        Ok(match command {
            Command::Shards(like) => rows(&["Shards"], shards(&snapshot, like.as_ref())),
            Command::Tablets(like) => rows(TABLETS, tablets(&snapshot, like.as_ref())),
            Command::ReplicationStatus(like) => {
                rows(REPLICATION, replication(&snapshot, like.as_ref()))
            }
            Command::Target => {
                let target = self.state.process.activity().database;
                let target = target.unwrap_or_default().into_bytes();
                rows(&["Target"], vec![vec![Some(target)]])
            }
            Command::Metadata(_) => rows(&["Key", "Value"], Vec::new()),
            Command::VschemaTables => vitess::tables(&document(&snapshot, user, &own()?)),
            Command::VschemaKeyspaces => {
                let all = documents(&snapshot, user);
                vitess::keyspaces(all.iter().map(|(name, it)| (name.as_str(), it)))
            }
            Command::VschemaVindexes(None) => {
                let all = documents(&snapshot, user);
                vitess::vindexes(all.iter().map(|(name, it)| (name.as_str(), it)))
            }
            Command::VschemaVindexes(Some(table)) => {
                let keyspace = table.keyspace.clone().map_or_else(own, Ok)?;
                let found =
                    vitess::table_vindexes(&document(&snapshot, user, &keyspace), &table.table);
                found.ok_or_else(|| {
                    let table = table.table.clone();
                    RouterError::OverShards(vt_planner::sharding::Refusal::UnknownTable {
                        keyspace,
                        table,
                    })
                })?
            }
            Command::Keyspaces(_)
            | Command::GtidExecuted(_)
            | Command::AlterVschema(_)
            | Command::Migrations(_)
            | Command::Recording
            | Command::Export
            | Command::Migration { .. }
            | Command::Vexplain { .. } => Rows::default(),
        })
    }

    /// Where each shard of a keyspace stands.
    async fn gtid_executed(&mut self, keyspace: Option<String>) -> Result<Rows, Failure> {
        let own = self.state.database.as_ref().map(|it| it.name().to_owned());
        let name = keyspace.or(own).ok_or(RouterError::NoDatabase)?;
        let role = self.state.role();
        self.check_entry(&Database::Keyspace {
            name: name.clone(),
            role,
        })?;
        let snapshot = self.worker.topology.load();
        let unknown = || RouterError::UnknownDatabase(name.clone());
        let mut all = Vec::new();
        for shard in &snapshot.keyspace(&name).ok_or_else(unknown)?.shards {
            let text = ServerStatement {
                target: Some(Target::of(shard)),
                sql: b"SELECT @@global.gtid_executed".to_vec(),
            };
            let executed = self
                .executor()
                .result_of(&text)
                .await?
                .rows
                .concat()
                .pop()
                .flatten();
            let range = shard.range.to_string().into_bytes();
            all.push(vec![Some(name.clone().into_bytes()), executed, Some(range)]);
        }
        Ok(rows(&["db_name", "gtid_executed", "shard"], all))
    }

    async fn vexplain(&mut self, what: Vexplain, sql: &[u8], from: usize) -> Result<Rows, Failure> {
        let (options, modes) = (self.state.lex, self.state.modes());
        if what == Vexplain::Keys {
            let keys = vitess::keys(sql, from, &options, modes);
            return Ok(keys.map_err(RouterError::OverShards)?);
        }
        let text = &sql[from..];
        let mut analysis = analyse(text, &options)?;
        self.check_rights(analysis.needs, &analysis.schemas, text)?;
        let routed = self.redirect(text, &mut analysis)?;
        let text = routed.as_deref().unwrap_or(text);
        let Some(mut catalog) = self.catalog_for(&analysis) else {
            return Err(RouterError::VexplainElsewhere.into());
        };
        match what {
            Vexplain::Plan => {
                let plan = Explainer {
                    executor: &mut self.executor(),
                }
                .plan_only(&mut catalog, text)
                .await?;
                let sets = |set: usize| {
                    let name = self.worker.catalog.set(set);
                    name.map_or_else(String::new, |it| it.to_string())
                };
                Ok(vitess::plan(text, &plan, &sets))
            }
            Vexplain::Queries if analysis.is_read_only => {
                let steps = Box::pin(
                    Explainer {
                        executor: &mut self.executor(),
                    }
                    .run_for_steps(&mut catalog, &analysis, text),
                )
                .await?;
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

pub(super) fn rows(columns: &[&str], rows: Vec<Cells>) -> Rows {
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

/// Each shard with the replica set that it lies on.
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
            // In seconds, as elsewhere.
            let lag = replica.lag_ms.map(|lag| (lag / 1_000).to_string());
            row.push(lag.map(String::into_bytes));
            row.push(None);
            all.push(row);
        }
    }
    all
}

/// The vschema of a keyspace, as far as the user may see its tables; empty where there is none.
fn document(snapshot: &RoutingSnapshot, user: &Known, keyspace: &str) -> Keyspace {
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

fn documents(snapshot: &RoutingSnapshot, user: &Known) -> Vec<(String, Keyspace)> {
    let names = snapshot.keyspaces.iter().map(|it| it.name.to_string());
    names
        .map(|name| {
            let document = document(snapshot, user, &name);
            (name, document)
        })
        .collect()
}
