//! CREATE and DROP DATABASE. For an existing keyspace the router answers CREATE as a server does, which test runners
//! and dumps rely on. If an operator has allowed it, a user with the ddl right on all keyspaces can create and drop
//! unsharded keyspaces.

use std::time::Duration;

use tokio::time::timeout;
use vt_proto::ids::ReplicaSetName;
use vt_proto::wire::{ChangeKeyspace, agent_request::What};
use vt_sql::{Kind, Span, Traits, Unsupported, classify, ddl::DdlStatement, splice::quoted};
use vt_wire::ServerStatus;
use vt_wire::packet::{HEADER_LENGTH, put_packet};

use super::LocalReply;
use super::processes::Processes;
use crate::Shared;
use crate::admission::Admission;
use crate::backend::diagnostics::Diagnostics;
use crate::backend::internal::{request, run_once};
use crate::backend::{Failure, Target, Worker};
use crate::error::{RouterError, WorkflowError};
use crate::execute::Executor;
use crate::rights;
use crate::state::{Database, State, parse_database};

pub const REFUSED: RouterError = RouterError::Unsupported(Unsupported::CreateDatabase);
/// How long to wait for this router to receive the change that it requested.
const NEWS_TIME_MAX: Duration = Duration::from_secs(5);
/// MySQL's ER_DB_CREATE_EXISTS.
const SCHEMA_EXISTS: u16 = 1007;
/// MySQL's ER_DB_DROP_EXISTS.
const SCHEMA_MISSING: u16 = 1008;

/// Whether `error` is the router's default refusal of CREATE, ALTER or DROP DATABASE, which this module may override.
pub fn is_of_database(error: &RouterError) -> bool {
    use Unsupported::{AlterDatabase, CreateDatabase, DropDatabase};
    matches!(
        error,
        RouterError::Unsupported(CreateDatabase | AlterDatabase | DropDatabase)
    )
}

/// `Ok(None)` if done; `Ok(Some(error))` if there was nothing to do, as when the database already exists.
type ChangeResult = Result<Option<RouterError>, RouterError>;

/// Answers CREATE or DROP DATABASE. Returns `refusal` for the forms that the router does not support.
pub async fn answer(
    executor: &mut Executor<'_>,
    sql: &[u8],
    refusal: RouterError,
) -> Result<LocalReply, RouterError> {
    let (worker, shared, state) = (executor.worker, executor.shared, &mut *executor.state);
    let statement = classify(sql, &state.common.lex);
    // Refuse it inside a transaction, which CREATE or DROP DATABASE would have to commit.
    let is_plain = statement.rest.is_none() && !state.is_in_transaction();
    let mut editor = KeyspaceEditor {
        worker,
        shared,
        state,
    };
    let (outcome, is_lenient) = match statement.kind {
        Kind::CreateDatabase {
            name,
            if_not_exists,
        } if is_plain => (
            editor.create_keyspace(sql, name, if_not_exists).await,
            if_not_exists,
        ),
        Kind::DropDatabase { name, if_exists }
            if is_plain && editor.behind(sql, name).is_empty() =>
        {
            (editor.drop_keyspace(&name.name_of(sql)).await, if_exists)
        }
        _ => (Err(refusal), false),
    };
    let note = match outcome? {
        None => return Ok(LocalReply::Done),
        Some(note) if is_lenient => Diagnostics::of_warning("Note", &note),
        Some(error) => return Err(error),
    };
    executor.context.keep_diagnostics(note);
    Ok(LocalReply::Counted {
        affected_rows: 0,
        warnings: 1,
    })
}

/// Creates and drops keyspaces for one session.
struct KeyspaceEditor<'a> {
    worker: &'a Worker,
    shared: &'a Shared,
    state: &'a mut State,
}

impl KeyspaceEditor<'_> {
    /// The words after the database name, without comments.
    fn behind(&self, sql: &[u8], name: Span) -> Vec<u8> {
        let ddl = DdlStatement::parse(sql, &self.state.common.lex);
        let rest = ddl.words().within(Span::new(name.end, sql.len()));
        let words = rest.items.iter().map(|it| it.span.of(sql));
        Vec::from_iter(words).join(&b' ')
    }

    /// The replica set for keyspaces created by SQL. Fails unless this user may create and drop them.
    fn home(&self, name: &str, refusal: Unsupported) -> Result<ReplicaSetName, RouterError> {
        let home = self.shared.keyspaces_by_sql.clone();
        let both = home.zip(self.state.known_user());
        let (home, user) = both.ok_or(RouterError::Unsupported(refusal))?;
        let held = user.rights_everywhere();
        if held.ddl || held.admin {
            Ok(home)
        } else {
            Err(rights::denied(user, name))
        }
    }

    async fn create_keyspace(
        &mut self,
        sql: &[u8],
        span: Span,
        if_not_exists: bool,
    ) -> ChangeResult {
        let database = parse_database(&span.name_of(sql)).ok_or(REFUSED)?;
        if let Err(error) = Admission::new(self.worker, self.state).check_entry(&database) {
            return Err(if if_not_exists { error } else { REFUSED });
        }
        let name = String::from_utf8_lossy(&span.name_of(sql)).into_owned();
        match &database {
            Database::Shard { .. } => return Err(REFUSED),
            Database::Keyspace { name, .. }
                if self.worker.topology.load().keyspace(name).is_none() => {}
            _ => return Ok(Some(RouterError::DatabaseExists(name))),
        }
        let home = self.home(&name, Unsupported::CreateDatabase)?;
        self.change_keyspace(&name, Some(&home)).await?;
        // The primary's agent may create the schema first, without the options, so they are applied separately.
        let made = match self.at_home(&name, sql).await {
            Err(error) if error.code() != SCHEMA_EXISTS => Err(error),
            _ => match self.behind(sql, span) {
                options if options.is_empty() => Ok(()),
                options => {
                    let quoted = quoted(name.as_bytes());
                    let alter = [b"ALTER DATABASE ", &quoted[..], b" ", &options].concat();
                    self.at_home(&name, &alter).await
                }
            },
        };
        if made.is_err() {
            self.change_keyspace(&name, None).await?;
        }
        made.map(|()| None)
    }

    /// Drops the schema before the keyspace, so that a new keyspace with this name starts empty.
    async fn drop_keyspace(&mut self, name: &[u8]) -> ChangeResult {
        let name = String::from_utf8_lossy(name).into_owned();
        let home = self.home(&name, Unsupported::DropDatabase)?;
        let snapshot = self.worker.topology.load();
        let Some(keyspace) = snapshot.keyspace(&name) else {
            return Ok(Some(RouterError::of_server(
                SCHEMA_MISSING,
                b"HY000",
                format!("Can't drop database '{name}'; database doesn't exist"),
            )));
        };
        if keyspace.vschema.is_some()
            || !matches!(&keyspace.shards[..], [only] if only.replica_set == home)
        {
            let reason = format!(
                "DROP DATABASE drops only unsharded keyspaces of replica set {home}; use: vtctl keyspace delete"
            );
            return Err(RouterError::Keyspace {
                keyspace: name,
                reason,
            });
        }
        if let Some(workflow) = keyspace.workflows.first() {
            return Err(WorkflowError::InWorkflow(workflow.name.clone()).into());
        }
        let drop = [b"DROP DATABASE IF EXISTS ", &quoted(name.as_bytes())[..]].concat();
        self.at_home(&name, &drop).await?;
        self.change_keyspace(&name, None).await?;
        if self.state.database_name() == name {
            self.state.common.database = None;
            self.state.process.set_database(None);
            self.state.forget_places();
        }
        Ok(None)
    }

    /// Asks the leader to create the keyspace on `home`, or else to delete it, and waits until this router sees that.
    async fn change_keyspace(
        &self,
        name: &str,
        home: Option<&ReplicaSetName>,
    ) -> Result<(), RouterError> {
        let failed = |reason: String| RouterError::Keyspace {
            keyspace: name.to_owned(),
            reason,
        };
        let mut news = self.worker.topology.subscribe();
        let what = What::ChangeKeyspace(ChangeKeyspace {
            keyspace: name.to_owned(),
            replica_set: home.map(ToString::to_string).unwrap_or_default(),
        });
        let (shared, state) = (self.shared, &*self.state);
        let told = Processes { shared, state }.ask_others(what).await;
        told.map_err(|why| failed(why.to_string()))?;
        let is_known = || self.worker.topology.load().keyspace(name).is_some();
        let heard = async { while is_known() != home.is_some() && news.changed().await.is_ok() {} };
        timeout(NEWS_TIME_MAX, heard).await.map_err(|_| {
            failed("the change was made, but has not reached this router yet".to_owned())
        })
    }

    async fn at_home(&mut self, keyspace: &str, sql: &[u8]) -> Result<(), RouterError> {
        change_schema(self.worker, self.state, (keyspace, None), sql).await
    }
}

/// Runs CREATE, ALTER or DROP DATABASE at `shard`, or else on the keyspace's primary without a default schema.
pub(super) async fn change_schema(
    worker: &Worker,
    state: &State,
    (keyspace, shard): (&str, Option<Target>),
    sql: &[u8],
) -> Result<(), RouterError> {
    // The analysis refuses these statements, so it is shown another.
    const STAND_IN: &[u8] = b"DO 0";
    let mut state = state.fork();
    state.common.database = None;
    state.status = state.status.with(ServerStatus::AUTOCOMMIT);
    let mut request = request(STAND_IN, &state)?;
    let head = &request.wire[HEADER_LENGTH..request.wire.len() - STAND_IN.len()];
    let payload = [head, sql].concat();
    request.wire.clear();
    put_packet(&mut request.wire, 0, &payload);
    request.is_read_only = false;
    request.traits = Traits::IMPLICIT_COMMIT;
    request.schemas = Vec::from_iter(shard.is_none().then(|| keyspace.to_owned()));
    request.target = shard;
    match run_once(worker, &mut state, &mut request).await {
        Ok(_) => Ok(()),
        Err(Failure::Answer(error) | Failure::AnswerAfterPart(error, _)) => Err(error),
        Err(Failure::Client(error)) => Err(RouterError::Keyspace {
            keyspace: keyspace.to_owned(),
            reason: error.to_string(),
        }),
    }
}
