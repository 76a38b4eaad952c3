//! CREATE and DROP DATABASE. For an existing keyspace the router answers CREATE as a server does, which test runners
//! and dumps rely on. If an operator has allowed it, a user with the ddl right on all keyspaces can create and drop
//! unsharded keyspaces.

use std::time::Duration;

use tokio::time::timeout;
use vt_proto::ids::ReplicaSetName;
use vt_proto::wire::{ChangeKeyspace, session_question::What};
use vt_sql::{Kind, Lexer, Span, Traits, Unsupported, classify, splice::quoted};
use vt_wire::ServerStatus;
use vt_wire::packet::{HEADER_LENGTH, put_packet};
use vt_wire::response::{OK_BYTE, OkPacket};

use crate::backend::diagnostics::Diagnostics;
use crate::backend::internal::{request, server_error};
use crate::backend::sink::Sink;
use crate::backend::{Failure, settle, single};
use crate::error::{RouterError, WorkflowError};
use crate::rights;
use crate::session::{End, Session};
use crate::state::{Database, parse_database};

pub(in crate::session) const REFUSED: RouterError =
    RouterError::Unsupported(Unsupported::CreateDatabase);
/// Until this router has heard of what it has had changed.
const NEWS_TIME_MAX: Duration = Duration::from_secs(5);
/// MySQL's ER_DB_CREATE_EXISTS.
const SCHEMA_EXISTS: u16 = 1007;
/// MySQL's ER_DB_DROP_EXISTS.
const SCHEMA_MISSING: u16 = 1008;

/// Whether the planner refuses a statement that may be answered here.
pub(in crate::session) fn is_of_database(error: &RouterError) -> bool {
    [REFUSED, RouterError::Unsupported(Unsupported::DropDatabase)].contains(error)
}

/// Done, or with what there was nothing to do.
type Outcome = Result<Option<RouterError>, RouterError>;

impl Session {
    pub(in crate::session) async fn change_database(
        &mut self,
        sql: &[u8],
        refusal: RouterError,
        sequence: u8,
    ) -> Result<(), End> {
        let statement = classify(sql, &self.state.lex);
        // An open transaction would have to end with it.
        let is_plain = statement.rest.is_none() && !self.state.is_in_transaction();
        let (outcome, is_lenient) = match statement.kind {
            Kind::CreateDatabase {
                name,
                if_not_exists,
            } if is_plain => (
                self.create_keyspace(sql, name, if_not_exists).await,
                if_not_exists,
            ),
            Kind::DropDatabase { name, if_exists }
                if is_plain && self.behind(sql, name).is_empty() =>
            {
                (self.drop_keyspace(&name.name_of(sql)).await, if_exists)
            }
            _ => (Err(refusal), false),
        };
        let note = match outcome {
            Ok(None) => return self.reply_ok(sequence).await,
            Ok(Some(note)) if is_lenient => note,
            Ok(Some(error)) | Err(error) => return self.reply_error(&error, sequence).await,
        };
        self.context
            .keep_diagnostics(Diagnostics::of_warning("Note", &note));
        let ok = OkPacket {
            status: self.state.status,
            warnings: 1,
            ..OkPacket::default()
        };
        let mut payload = Vec::new();
        ok.put(&mut payload, OK_BYTE, self.state.capabilities);
        self.send(&payload, sequence).await
    }

    /// The words behind the name, without comments.
    fn behind(&self, sql: &[u8], name: Span) -> Vec<u8> {
        let tokens = Lexer::new(sql, &self.state.lex)
            .filter(|it| !it.kind.is_trivia() && it.span.start >= name.end);
        let words = tokens.map(|it| it.span.of(sql)).filter(|it| *it != b";");
        Vec::from_iter(words).join(&b' ')
    }

    /// The replica set of keyspaces that are made by SQL, if this user may make and drop them.
    fn home(&self, name: &str, refusal: Unsupported) -> Result<ReplicaSetName, RouterError> {
        let home = self.shared.keyspaces_by_sql.clone();
        let home = home.ok_or(RouterError::Unsupported(refusal))?;
        let user = self.known_user().ok_or(RouterError::Unsupported(refusal))?;
        let held = user.rights_everywhere();
        match held.ddl || held.admin {
            true => Ok(home),
            false => Err(rights::denied(user, name)),
        }
    }

    async fn create_keyspace(&mut self, sql: &[u8], span: Span, if_not_exists: bool) -> Outcome {
        let database = parse_database(&span.name_of(sql)).ok_or(REFUSED)?;
        if let Err(error) = self.check_entry(&database) {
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
        // The primary's agent makes the schema too, and knows nothing of the options.
        let made = match self.at_home(&name, sql).await {
            Err(error) if error.code() != SCHEMA_EXISTS => Err(error),
            _ => match self.behind(sql, span) {
                options if options.is_empty() => Ok(()),
                options => {
                    let alter = [
                        b"ALTER DATABASE ",
                        &quoted(name.as_bytes())[..],
                        b" ",
                        &options,
                    ]
                    .concat();
                    self.at_home(&name, &alter).await
                }
            },
        };
        if made.is_err() {
            self.change_keyspace(&name, None).await?;
        }
        made.map(|()| None)
    }

    /// The rows go first: a keyspace that is made again under this name must be empty.
    async fn drop_keyspace(&mut self, name: &[u8]) -> Outcome {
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
            self.state.database = None;
            self.listed.process().set_database(None);
            self.state.forget_places();
        }
        Ok(None)
    }

    /// Has the leading coordinator make the keyspace there, or delete it, and waits until this router knows.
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
        let told = self.ask_others(what).await;
        if !told.map_err(|why| failed(why.to_string()))?.is_done {
            return Err(failed(
                "the leading coordinator runs an older version: upgrade it".to_owned(),
            ));
        }
        let is_known = || self.worker.topology.load().keyspace(name).is_some();
        let heard = async { while is_known() != home.is_some() && news.changed().await.is_ok() {} };
        timeout(NEWS_TIME_MAX, heard).await.map_err(|_| {
            failed("the change was made, but has not reached this router yet".to_owned())
        })
    }

    /// Runs a statement that the planner would refuse at the keyspace's primary, on a connection without a schema.
    async fn at_home(&mut self, keyspace: &str, sql: &[u8]) -> Result<(), RouterError> {
        const STAND_IN: &[u8] = b"DO 0";
        let mut state = self.state.fork();
        state.database = None;
        state.status = state.status.with(ServerStatus::AUTOCOMMIT);
        let mut request = request(STAND_IN, &state)?;
        let head = &request.wire[HEADER_LENGTH..request.wire.len() - STAND_IN.len()];
        let payload = [head, sql].concat();
        request.wire.clear();
        put_packet(&mut request.wire, 0, &payload);
        request.is_read_only = false;
        request.traits = Traits::IMPLICIT_COMMIT;
        request.schemas = vec![keyspace.to_owned()];
        let mut answer = Vec::new();
        let result = single::run(
            &self.worker,
            &mut state,
            &mut Sink::Kept(&mut answer),
            &mut request,
        )
        .await;
        settle::release(&self.worker, &mut state);
        match result {
            Ok(summary) => summary
                .error
                .map_or(Ok(()), |code| Err(server_error(&answer, code))),
            Err(Failure::Answer(error) | Failure::AnswerAfterPart(error, _)) => Err(error),
            Err(Failure::Client(error)) => Err(RouterError::Keyspace {
                keyspace: keyspace.to_owned(),
                reason: error.to_string(),
            }),
        }
    }
}
