//! COM_QUERY: answers the router's own statements, refuses statements after a lost transaction, and forwards the rest.

use std::pin::pin;

use vt_proto::query_rule::Action;
use vt_sql::{
    Kind, LexOptions, Traits, Unsupported, WAS_MYISAM, classify, statements, with_innodb,
};
use vt_wire::Capabilities;
use vt_wire::joiner::Joiner;
use vt_wire::packet::put_packet;
use vt_wire::scanner::Answer;

use super::limits::{rules_of, sort_of, start};
use super::sharded::ReplyForm;
use super::spans::trace_query;
use super::{Handled, Incoming, Session, Unanswered, postponed};
use crate::analysis::prepare::{Source, source};
use crate::analysis::reports::keep_reports;
use crate::analysis::{
    Analysis, analyse_classified, end_of, is_query, plan_of, statements_with_text,
};
use crate::backend::user_variable::read_variable;
use crate::backend::{Request, Worker};
use crate::catalog::Reach;
use crate::definitions::may_outdate;
use crate::error::RouterError;
use crate::execute::{ConsistentSnapshot, fetch_counts, has_limits};
use crate::local::alter::watches_one_of;
use crate::local::barred;
use crate::local::diagnostics::show_diagnostics;
use crate::local::keyspace_defaults;
use crate::local::named_statements::{NamedAction, NamedStatements};
use crate::local::time_zone;
use crate::local::vitess::answer_command;
use crate::local::writes::{check_writes, checks_each_write, may_end_part, may_need_check};
use crate::local::xa::XaStatement;
use crate::local::{LocalReply, LocalStatement, engine, keyspaces};
use crate::net::socket::give_back;
use crate::observe::digests::DigestId;
use crate::observe::metrics::QueryKind;
use crate::overload::rules::is_in_force;
use crate::overload::work::Sort;
use crate::rights::{self, open_tables_of};
use crate::state::{Database, Role, State};
use crate::transaction::{may_cross, target_of_diagnostics};
use crate::users::Needs;

impl Session {
    pub(super) async fn query(&mut self, incoming: &mut Incoming) -> Handled {
        let (sql, sequence) = (incoming.text(), incoming.reply_sequence);
        let analysis = match analyse_cached(&self.worker, sql, &self.state.common.lex) {
            Ok(analysis) => analysis,
            Err(error) => return Box::pin(self.query_refused(incoming, error)).await,
        };
        let sort = sort_of(&analysis);
        self.admission().check_pace(sort)?;
        if self.state.common.database.is_none()
            && let Some(home) = self.rewriter().home_of(&analysis, sql)
        {
            return Box::pin(self.query_in(home, incoming)).await;
        }
        if let Err(error) = self.admission().check_query(&analysis, sql) {
            return Box::pin(self.query_refused(incoming, error)).await;
        }
        let is_alone = analysis.first.rest.is_none();
        if !is_alone && self.runs_one_by_one(&analysis, sql) {
            return Box::pin(self.query_one_by_one(incoming)).await;
        }
        if self.transaction.has_pending(&self.state) {
            Box::pin(self.begin_with_pending(sql, analysis.traits)).await?;
        }
        if is_query(&analysis.first.kind) || analysis.needs != Needs::NONE {
            let may_write = analysis.may_write || analysis.traits.contains(Traits::STORED_FUNCTION);
            pin!(self.refuse_barred(&analysis.schemas, (sql, may_write))).await?;
        }
        if is_rare(&analysis.first.kind)
            && let Some(reply) = Box::pin(self.answer_rare(sql)).await?
        {
            return self.reply(reply, sequence).await;
        }
        if analysis.prepares_variable {
            Box::pin(self.check_variable(&analysis, incoming.text())).await?;
        }
        if analysis.first.traits.contains(Traits::XA_OVER) {
            // Clear the lost-transaction flag: the server itself reports whether the XA transaction still exists.
            self.state.broken = None;
        }
        if self.state.leave_broken(end_of(analysis.plan), is_alone)? {
            return self.reply(LocalReply::Done, sequence).await;
        }
        if may_need_write_check(&analysis, sql, &self.state) || may_end_part(&self.transaction, sql)
        {
            Box::pin(check_writes(&mut self.executor(), sql)).await?;
        }
        let is_named = is_alone && is_named_statement(&analysis.first.kind);
        if is_named && Box::pin(self.named_statement(incoming, &analysis)).await? {
            return Ok(());
        }
        let sql = incoming.text();
        if let Some(local) = LocalStatement::of(&analysis, sql) {
            let reply = Box::pin(local.answer(&mut self.executor(), &analysis, sql)).await?;
            return self.reply(reply, sequence).await;
        }
        pin!(self.run_query(incoming, analysis, sort)).await
    }

    /// Runs a query that needs a server.
    async fn run_query(
        &mut self,
        incoming: &mut Incoming,
        mut analysis: Analysis,
        sort: Sort,
    ) -> Handled {
        let Some(digest) = pin!(self.admit_query(&analysis, sort, incoming)).await? else {
            return Ok(());
        };
        if self.transaction.has_unused_snapshot(&self.state)
            && analysis.ends_transaction.is_none()
            && let Some(catalog) = self.catalog_for(&analysis)
        {
            let executor = &mut self.executor();
            Box::pin(ConsistentSnapshot { executor }.reopen_snapshot(&catalog)).await?;
        }
        if analysis.traits.intersects(Traits::COUNTS) {
            Box::pin(fetch_counts(&mut self.executor(), &analysis)).await?;
        }
        if (has_limits(&self.state, analysis.traits) || self.rewriter().may_restate(&analysis))
            && let Err(error) = self.adjust(incoming, &mut analysis)
        {
            let (mut executor, sql) = (self.executor(), incoming.text());
            let error = Box::pin(executor.explain_refusal(error, &analysis, sql)).await;
            return Err(error.into());
        }
        pin!(self.send_query(incoming, analysis, digest)).await
    }

    /// Begins the statement's work, and returns its digest. `None`: it is a BEGIN, and has been postponed.
    async fn admit_query(
        &mut self,
        analysis: &Analysis,
        sort: Sort,
        incoming: &Incoming,
    ) -> Result<Option<DigestId>, Unanswered> {
        let (sql, named) = (incoming.text(), &analysis.schemas[..]);
        if sort == Sort::Begin
            && postponed::is_wanted(self)
            && Box::pin(postponed::postpone(
                self,
                (analysis, sql),
                incoming.reply_sequence,
            ))
            .await?
        {
            return Ok(None);
        }
        let executed = match analysis.first.kind {
            Kind::Execute { name } if analysis.first.rest.is_none() => self
                .state
                .named_digests
                .get(&name.name_of(sql).to_ascii_lowercase())
                .copied(),
            _ => None,
        };
        let digest = executed.unwrap_or_else(|| self.digest(sql));
        pin!(start(self, (Some(digest), sort), named, sql)).await?;
        Ok(Some(digest))
    }

    pub(super) async fn refuse_barred(
        &mut self,
        named: &[String],
        statement: (&[u8], bool),
    ) -> Handled {
        if barred::concerns(&self.state, statement.1)
            && let keyspaces = barred::doubtful(&self.worker, &self.state, named)
            && !keyspaces.is_empty()
        {
            Box::pin(barred::check(&self.executor(), keyspaces, statement)).await?;
        }
        Ok(())
    }

    pub(super) async fn begin_with_pending(&mut self, sql: &[u8], traits: Traits) -> Handled {
        let (worker, state) = (&self.worker, &mut self.state);
        let begun = self
            .transaction
            .begin_with_pending(worker, state, (sql, traits));
        Ok(begun.await?)
    }

    pub(super) async fn query_and_answer(&mut self, incoming: &mut Incoming) -> Handled {
        let handled = self.query(incoming).await;
        self.answer(handled, incoming.reply_sequence).await
    }

    /// Answers statements that only routers understand, such as ALTER VSCHEMA. `None` for any other statement.
    async fn answer_rare(&mut self, sql: &[u8]) -> Result<Option<LocalReply>, Unanswered> {
        if let Some(result) = self.streamer().show_log(sql).await {
            return Ok(Some(LocalReply::Rows(result?)));
        }
        let mut recording = std::mem::take(&mut self.recording);
        let reply = answer_command(&mut self.executor(), &mut recording, sql).await;
        self.recording = recording;
        if reply.is_err() {
            self.executor().end_implicit(true).await;
        }
        Ok(reply?)
    }

    /// Handles SQL's PREPARE, EXECUTE and DEALLOCATE. Returns false if the statement must be forwarded to a server.
    async fn named_statement(
        &mut self,
        incoming: &mut Incoming,
        analysis: &Analysis,
    ) -> Result<bool, Unanswered> {
        let (executor, sequence) = (&mut self.executor(), incoming.reply_sequence);
        let mut named = NamedStatements { executor };
        match named.handle(incoming.text(), analysis).await? {
            NamedAction::Forward => return Ok(false),
            NamedAction::Done => self.reply(LocalReply::Done, sequence).await?,
            NamedAction::Run(text) => {
                incoming.replace_text(&text);
                Box::pin(self.query(incoming)).await?;
            }
        }
        Ok(true)
    }

    /// Handles a query that the analysis refused: answers it in the router, runs it rewritten, or returns the error.
    async fn query_refused(&mut self, incoming: &mut Incoming, error: RouterError) -> Handled {
        let (sql, options) = (incoming.text(), &self.state.common.lex);
        if keyspaces::is_of_database(&error) {
            let executor = &mut self.executor();
            let reply = match Box::pin(keyspace_defaults::answer(executor, sql)).await? {
                Some(reply) => reply,
                None => keyspaces::answer(executor, sql, error).await?,
            };
            return self.reply(reply, incoming.reply_sequence).await;
        }
        let rewritten = match error {
            RouterError::Unsupported(Unsupported::Engine) => with_innodb(sql, options),
            _ => open_tables_of(self.state.database(), sql, options),
        };
        incoming.replace_text(&rewritten.ok_or(error)?);
        Box::pin(self.query(incoming)).await
    }

    /// Runs one query as if the keyspace were selected, in a session without a database.
    async fn query_in(&mut self, name: String, incoming: &mut Incoming) -> Handled {
        let role = Role::Primary;
        self.state.common.database = Some(Database::Keyspace { name, role });
        self.state.forget_places();
        let done = self.query_and_answer(incoming).await;
        self.state.common.database = None;
        self.state.forget_places();
        done
    }

    fn runs_one_by_one(&self, analysis: &Analysis, sql: &[u8]) -> bool {
        let state = &self.state;
        state.has_capability(Capabilities::MULTI_STATEMENTS)
            && !analysis.uploads
            // Split if the router must see each statement: an atomic commit, for one, needs a separate COMMIT.
            && (self.catalog_for(analysis).is_some() || self.transaction.may_be_atomic() || analysis.sets_clock || watches_one_of(&self.worker, state, sql)
                || may_cross(&self.worker, state, &analysis.schemas)
                || rules_of(state).iter().any(|it| (it.statement.is_some() || it.action == Action::Timeout && it.comment.is_empty()) && is_in_force(it))
                || statements(sql, &state.common.lex).any(|it| it.kind == Kind::Xa))
    }

    /// Runs a multi-statement query one statement at a time and joins the results. Stops at the first error.
    async fn query_one_by_one(&mut self, incoming: &Incoming) -> Handled {
        let (head, sql) = incoming.payload().split_at(incoming.text_start as usize);
        let (options, mut done) = (self.state.common.lex, Ok(()));
        let joiner = Joiner::new(self.state.common.capabilities, incoming.reply_sequence);
        self.client.channel.joiner = Some(Box::new(joiner));
        for (statement, text) in statements_with_text(sql, &options) {
            let mut wire = Vec::new();
            put_packet(&mut wire, 0, &[head, text].concat());
            if let Some(joiner) = &mut self.client.channel.joiner {
                joiner.begin(statement.rest.is_none());
            }
            let mut single = Incoming::new(wire, 1);
            done = Box::pin(self.run_command(&mut single, None)).await;
            single.finish();
            let joiner = self.client.channel.joiner.as_ref();
            if done.is_err() || statement.rest.is_none() || !joiner.is_some_and(|it| it.goes_on()) {
                break;
            }
            self.client.channel.end_result();
        }
        self.client.channel.joiner = None;
        done.map_err(Unanswered::Ended)
    }

    /// For `PREPARE ... FROM @variable`: checks that the router supports the variable's SQL and that the user may run
    /// it. In a multi-statement query that cannot be split, the value is not known beforehand.
    async fn check_variable(&mut self, analysis: &Analysis, sql: &[u8]) -> Result<(), RouterError> {
        if analysis.first.rest.is_some() {
            return Err(RouterError::VariableAmongSeveral);
        }
        let Some(Source::Variable(name)) = source(&analysis.first, sql, &self.state.common.lex)
        else {
            return Ok(());
        };
        let text = read_variable(&mut self.state, name).await?;
        if let Some(trail) = &mut self.client.trail {
            trail.prepare_variable(&self.state, (&analysis.first, sql), &text);
        }
        let inner = classify(&text, &self.state.common.lex);
        plan_of(&inner)?;
        let names = inner.schemas.iter().map(|name| name.name_of(&text));
        let names: Vec<String> = names
            .map(|name| String::from_utf8_lossy(&name).into_owned())
            .collect();
        self.rewriter().check_unrouted(&text, &names)?;
        self.admission()
            .check_rights(rights::needs(&inner, &text), &names, &text)
    }

    /// Applies a query's timeout and comment directives, if any, and rewrites its SQL for the servers if needed.
    fn adjust(
        &mut self,
        incoming: &mut Incoming,
        analysis: &mut Analysis,
    ) -> Result<(), RouterError> {
        let (state, sql) = (&mut self.state, incoming.text());
        if has_limits(state, analysis.traits) && is_query(&analysis.first.kind) {
            self.context.begin_limits(&self.worker, state, sql)?;
        }
        if let Some(text) = self.rewriter().restate(sql, analysis)? {
            incoming.replace_text(&text);
        }
        Ok(())
    }

    async fn send_query(
        &mut self,
        incoming: &mut Incoming,
        mut analysis: Analysis,
        digest: DigestId,
    ) -> Handled {
        let (sql, sequence) = (incoming.text(), incoming.reply_sequence);
        let (kind, is_alone) = (analysis.kind(), analysis.first.rest.is_none());
        self.allow_replan(is_alone && is_query(&analysis.first.kind));
        if self.context.detour.is_none()
            && self.rewriter().may_need_detour(&analysis)
            && let Some(detour) = Box::pin(self.detour_of(&analysis, sql)).await?
        {
            return Box::pin(self.query_by_detour(detour, incoming)).await;
        }
        let asks_back = is_alone && analysis.traits.intersects(Traits::ASKS_BACK);
        if asks_back && let Some(kept) = &self.context.diagnostics {
            let reply = show_diagnostics(kept, &analysis.first.kind, sql, &self.state.common.lex)?;
            return self.reply(reply, sequence).await;
        }
        let is_ddl = matches!(analysis.first.kind, Kind::Ddl);
        let was_myisam = is_ddl && sql.starts_with(WAS_MYISAM.as_bytes());
        self.forget_columns(&analysis);
        let (mut target, mut reach, mut names) = (None, Reach::ALL, None);
        if let Some(catalog) = self.catalog_for(&analysis) {
            names = catalog.names();
            let text;
            (target, reach, text) = match self.cached_text(&catalog, sql) {
                Some(((target, reach), text)) => (Some(target), reach, text),
                None => {
                    let form = ReplyForm {
                        sequence,
                        digest: Some(digest),
                        is_binary: false,
                    };
                    // Boxed, or every session would carry the memory for this future.
                    match Box::pin(self.run_sharded(catalog, sql, &analysis, form)).await? {
                        Some(it) => self.with_reach(it, (sql, &analysis)),
                        None if was_myisam => {
                            Box::pin(engine::warn_of_engine(&mut self.executor())).await;
                            return Ok(());
                        }
                        None => return Ok(()),
                    }
                }
            };
            check_for_variables(&self.state, &text, &mut analysis);
            incoming.replace_text(&text);
            give_back(text);
        }
        if analysis.asks_for_reports(self.state.chooses_reports) {
            incoming.replace_text(&keep_reports(incoming.text(), &self.state.common.lex)?);
        }
        let target = self.switches.target_before_switch(&analysis).or(target);
        let target = target.or_else(|| target_of_diagnostics(&self.transaction, &analysis));
        let (sql, lex, uploads) = (incoming.text(), &self.state.common.lex, analysis.uploads);
        let (length, xa) = (sql.len(), XaStatement::of(&analysis.first, sql, lex));
        let outdates = is_ddl && !uploads && may_outdate(&self.worker, sql, lex);
        let mut request = Request::new(std::mem::take(&mut incoming.wire), Answer::Results);
        request.describe(&analysis);
        request.ends_transaction = self.state.end_here(request.ends_transaction);
        request.only_ends &= is_alone;
        (request.uploads, request.reach) = (uploads, reach);
        (request.digest, request.target, request.names) = (Some(digest), target, names);
        (request.origins, request.outdates) = (self.context.origins.take(), outdates);
        trace_query(&self.worker, &self.state, &mut request, length);
        match is_alone {
            true if was_myisam => Box::pin(self.run_as_innodb(request, sequence, kind)).await,
            true if let Some(xa) = xa => Box::pin(self.run_xa(xa, request, sequence, kind)).await,
            _ => pin!(self.carry_out(request, sequence, kind)).await,
        }
    }

    async fn run_as_innodb(
        &mut self,
        mut request: Request,
        sequence: u8,
        kind: QueryKind,
    ) -> Handled {
        if !self.transaction.is_distributed() {
            let reply = engine::run_as_innodb(&mut self.executor(), &mut request, kind).await?;
            self.announce(&request).await;
            return self.reply(reply, sequence).await;
        }
        // The statement's implicit commit spans several replica sets.
        let handled = self.carry_out(request, sequence, kind).await;
        self.answer(handled, sequence).await?;
        engine::warn_of_engine(&mut self.executor()).await;
        Ok(())
    }

    async fn run_xa(
        &mut self,
        statement: Box<XaStatement>,
        mut request: Request,
        sequence: u8,
        kind: QueryKind,
    ) -> Handled {
        let executor = &mut self.executor();
        match statement
            .run(executor, &mut request, kind, sequence)
            .await?
        {
            Some(answer) => Ok(self.client.write(&answer).await?),
            None => self.carry_out(request, sequence, kind).await,
        }
    }
}

fn analyse_cached(
    worker: &Worker,
    sql: &[u8],
    options: &LexOptions,
) -> Result<Analysis, RouterError> {
    let mut skeleton = worker.catalog.skeleton.borrow_mut();
    let first = worker.statements.classify(&mut skeleton, sql, options);
    analyse_classified(first, sql, options)
}

/// If the planner has inlined all user variables, the statement need not run on the connection that has them.
fn check_for_variables(state: &State, text: &[u8], analysis: &mut Analysis) {
    if analysis.traits.contains(Traits::READS_USER_VARIABLE)
        && !classify(text, &state.common.lex)
            .traits
            .intersects(Traits::USER_VARIABLES)
    {
        analysis.traits = analysis.traits.without(Traits::READS_USER_VARIABLE);
    }
}

/// Whether a statement of this kind may be one that only routers understand.
fn is_rare(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Ddl | Kind::Other | Kind::Show(_) | Kind::Vexplain { .. }
    )
}

fn is_named_statement(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Prepare { .. } | Kind::Execute { .. } | Kind::Deallocate { .. }
    )
}

fn may_need_write_check(analysis: &Analysis, sql: &[u8], state: &State) -> bool {
    // A query with an upload is not split, even if one of its statements must be checked.
    analysis.uploads && analysis.first.rest.is_some()
        || !analysis.is_read_only && checks_each_write(state)
        || analysis.may_write && time_zone::needs_check(state, !analysis.schemas.is_empty())
        || analysis.first.kind == Kind::Delete && may_need_check(state, sql)
}
