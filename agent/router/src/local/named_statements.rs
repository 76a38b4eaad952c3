//! PREPARE, EXECUTE and DEALLOCATE as SQL, for statements of sharded keyspaces. The router keeps the text, and plans it
//! with the values of each execution. It also keeps an ALTER TABLE or a DELETE that it has to check, or to run online.

use vt_interpreter::values_of;
use vt_planner::sharding::Refusal;
use vt_planner::sharding::with_names_of_parameters;
use vt_sql::{Kind, LexOptions, Lexer, TokenKind};

use super::alter::watches_alter;
use super::barred;
use super::writes::{check_writes, watches_write};
use crate::analysis::prepare::{Source, source};
use crate::analysis::{Analysis, analyse};
use crate::backend::Failure;
use crate::backend::user_variable::read_variable;
use crate::error::RouterError;
use crate::execute::{Describer, Executor};
use crate::state::NamedStatement;

/// The names and texts that one session may keep, in bytes.
const KEPT_BYTES_MAX: usize = 4 << 20;
/// The minimum size charged per statement, so that their number is bounded too.
const STATEMENT_BYTES_MIN: usize = 1 << 10;
const DIGESTS_MAX: usize = KEPT_BYTES_MAX / STATEMENT_BYTES_MIN;

pub enum NamedAction {
    /// The statement is forwarded to a server, as in an unsharded keyspace.
    Forward,
    Done,
    Run(Vec<u8>),
}

fn server_error(code: u16, message: String) -> Failure {
    RouterError::of_server(code, b"HY000", message).into()
}

/// Whether a number after this text might be read as the position of a column in ORDER BY or GROUP BY.
fn is_sort_key(before: &[u8], options: &LexOptions) -> bool {
    let (mut is_in_list, mut starts_item) = (false, false);
    for token in Lexer::new(before, options).filter(|it| !it.kind.is_trivia()) {
        let is = |word: &str| token.span.of(before).eq_ignore_ascii_case(word.as_bytes());
        is_in_list = is("BY") || is_in_list && !is("LIMIT") && !is(")");
        starts_item = is("BY") || is(",");
    }
    is_in_list && starts_item
}

pub struct NamedStatements<'e, 'a> {
    pub executor: &'e mut Executor<'a>,
}

impl NamedStatements<'_, '_> {
    pub async fn handle(
        &mut self,
        sql: &[u8],
        analysis: &Analysis,
    ) -> Result<NamedAction, Failure> {
        let (Kind::Prepare { name } | Kind::Execute { name } | Kind::Deallocate { name }) =
            analysis.first.kind
        else {
            return Ok(NamedAction::Forward);
        };
        let key = name.name_of(sql).to_ascii_lowercase();
        let known = &mut self.executor.state.named_statements;
        let verb = match analysis.first.kind {
            Kind::Prepare { .. } => return self.prepare_named(key, sql, analysis).await,
            Kind::Execute { .. } if known.get(&key).is_some_and(|it| !it.is_on_server) => {
                let bound = self.bind_named(&key, &sql[name.end..]).await?;
                return Ok(NamedAction::Run(bound));
            }
            Kind::Execute { .. } => {
                Box::pin(check_writes(self.executor, sql)).await?;
                "EXECUTE"
            }
            _ if known.remove(&key).is_some_and(|it| !it.is_on_server) => {
                return Ok(NamedAction::Done);
            }
            _ => "DEALLOCATE PREPARE",
        };
        if self.executor.catalog_for(analysis).is_none() {
            return Ok(NamedAction::Forward);
        }
        let name = String::from_utf8_lossy(&key);
        Err(server_error(
            1243,
            format!("Unknown prepared statement handler ({name}) given to {verb}"),
        ))
    }

    async fn prepare_named(
        &mut self,
        name: Vec<u8>,
        sql: &[u8],
        analysis: &Analysis,
    ) -> Result<NamedAction, Failure> {
        self.executor.state.named_statements.remove(&name);
        let text = match source(&analysis.first, sql, &self.executor.state.common.lex) {
            Some(Source::Text(text)) => text.into_owned(),
            Some(Source::Variable(variable)) => {
                read_variable(self.executor.state, variable).await?
            }
            None => return Ok(NamedAction::Forward),
        };
        let inner = analyse(&text, &self.executor.state.common.lex)?;
        if barred::concerns(self.executor.state, inner.may_write) {
            let (worker, state) = (self.executor.worker, &*self.executor.state);
            let keyspaces = barred::doubtful(worker, state, &inner.schemas);
            Box::pin(barred::check(
                self.executor,
                keyspaces,
                (&text, inner.may_write),
            ))
            .await?;
        }
        self.keep_digest(&name, &text);
        self.keep_keyspaces(&inner);
        let catalog = self.executor.catalog_for(&inner);
        let catalog = catalog.or_else(|| self.executor.catalog_for(analysis));
        let is_watched = inner.first.kind == Kind::Ddl
            && watches_alter(self.executor.worker, self.executor.state, &text);
        let is_on_server = catalog.is_none() && !is_watched;
        if is_on_server && !watches_write(self.executor.state, &text) {
            return Ok(NamedAction::Forward);
        }
        let bytes = |name: &[u8], sql: &[u8]| STATEMENT_BYTES_MIN.max(name.len() + sql.len());
        let all = self.executor.state.named_statements.iter();
        let kept: usize = all.map(|(name, it)| bytes(name, &it.sql)).sum();
        if kept + bytes(&name, &text) > KEPT_BYTES_MAX {
            let what = format!(
                "more than {} MiB of statements from PREPARE in one session; DEALLOCATE some",
                KEPT_BYTES_MAX >> 20
            );
            return Err(Refusal::Construct(what).into());
        }
        // Let one shard prepare it, to report the errors that MySQL would report at PREPARE.
        let mut shaped = None;
        if let Some(mut catalog) = catalog {
            self.executor.context.names = catalog.names();
            let mut describer = Describer {
                executor: self.executor,
            };
            shaped = Box::pin(describer.shape(&mut catalog, &inner, &text)).await?;
        }
        let mut action = NamedAction::Forward;
        if !is_on_server {
            let statement = shaped.unwrap_or_else(|| self.executor.here(&text[..]));
            self.executor.prepare_only(&statement).await?;
            action = NamedAction::Done;
        }
        let state = &mut *self.executor.state;
        let statement = NamedStatement {
            database: state.database_name().to_owned(),
            sql: text,
            is_on_server,
        };
        state.named_statements.insert(name, statement);
        Ok(action)
    }

    /// Lets EXECUTE be counted, and be matched by query rules, as the statement that it runs.
    fn keep_digest(&mut self, name: &[u8], text: &[u8]) {
        let (digests, state) = (&self.executor.worker.digests, &mut *self.executor.state);
        let digest = digests.find(&state.user, state.database_name(), text, &state.common.lex);
        if state.named_digests.len() >= DIGESTS_MAX {
            state.named_digests.pop_first();
        }
        if name.len() <= STATEMENT_BYTES_MIN {
            state.named_digests.insert(name.to_vec(), digest);
        }
    }

    /// Lets EXECUTE follow a move of the keyspaces, which its own text does not name.
    fn keep_keyspaces(&mut self, prepared: &Analysis) {
        let (routing, state) = (
            self.executor.worker.topology.load(),
            &mut *self.executor.state,
        );
        let named = prepared.schemas.iter().cloned();
        let used = named.chain([state.database_name().to_owned()]);
        state.prepared_keyspaces.extend(used);
        state
            .prepared_keyspaces
            .retain(|it| routing.keyspace(it).is_some());
    }

    /// The statement's SQL with each `?` replaced by the value of a variable in `using`.
    async fn bind_named(&mut self, name: &[u8], using: &[u8]) -> Result<Vec<u8>, Failure> {
        let state = &*self.executor.state;
        let (options, statement) = (state.common.lex, &state.named_statements[name]);
        if statement.database != state.database_name() {
            return Err(Refusal::Construct(
                "EXECUTE in a different database than its PREPARE; prepare it again".to_owned(),
            )
            .into());
        }
        let named = with_names_of_parameters(&statement.sql, &options, state.modes());
        let sql = named.unwrap_or_else(|| statement.sql.clone());
        let spans = |text, kind| {
            Vec::from_iter(
                Lexer::new(text, &options)
                    .filter(|it| it.kind == kind)
                    .map(|it| it.span),
            )
        };
        let places = spans(&sql, TokenKind::Placeholder);
        let variables = spans(using, TokenKind::UserVariable);
        if places.len() != variables.len() {
            return Err(server_error(
                1210,
                "Incorrect arguments to EXECUTE".to_owned(),
            ));
        }
        if places.is_empty() {
            return Ok(sql);
        }
        let variables: Vec<&[u8]> = variables.iter().map(|it| it.of(using)).collect();
        let bytes_max = self.executor.shared.packet_length_max;
        let values = values_of(self.executor, &variables, bytes_max).await?;
        let (mut bound, mut at) = (Vec::new(), 0);
        for (place, value) in places.iter().zip(values) {
            let (head, tail): (&[u8], &[u8]) = if is_sort_key(&sql[..place.start], &options) {
                (b" COALESCE(", b")")
            } else {
                (b" ", b" ")
            };
            bound.extend([&sql[at..place.start], head, &value, tail].concat());
            at = place.end;
        }
        bound.extend_from_slice(&sql[at..]);
        Ok(bound)
    }
}
