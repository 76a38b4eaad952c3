//! Decides whether the short path may serve the command in the client's input, and builds its request.

use std::rc::Rc;
use std::time::Instant;

use vt_sql::Traits;
use vt_wire::command::Command;
use vt_wire::packet::{HEADER_LENGTH, Header};
use vt_wire::prepared::{PARAMETER_COUNT_AVAILABLE, Parameters};
use vt_wire::scanner::Answer;

use super::known::{Known, KnownStatements, Scope};
use super::shard_statements::aim;
use super::{ShortPath, Statement};
use crate::analysis::is_query;
use crate::backend::Request;
use crate::catalog::CachedPlan;
use crate::execute::has_limits;
use crate::local::{barred, time_zone};
use crate::net::socket::lend_buffer;
use crate::observe::metrics::QueryKind;
use crate::overload::work::Sort;
use crate::session::limits::{Starting, rules_of};
use crate::session::prepared::execution_of;
use crate::session::spans::{trace_execution, trace_query};
use crate::session::{Incoming, Session, postponed};

/// The longest text of a prepared statement that is looked up, as for a skeleton.
const TEXT_LENGTH_MAX: usize = 4_096;

/// A command that the short path takes.
struct Recognised {
    /// It has packets only if they differ from the client's.
    request: Request,
    kind: QueryKind,
    sort: Sort,
    may_replan: bool,
    /// The length of what precedes a query's SQL in the payload.
    text_start: usize,
}

impl ShortPath {
    /// Begins the client's next command as `self.statement`, if it is complete and common. With `None` it is still in
    /// the input.
    #[inline]
    pub(super) fn admit(&mut self, session: &mut Session, now: Instant) -> Option<&mut Request> {
        let input = session.client.channel.input();
        let header = Header::peek(input).filter(|it| it.sequence == 0)?;
        let length = HEADER_LENGTH + header.length;
        let is_whole = length <= input.len().min(session.shared.packet_length_max);
        if !is_whole || !is_plain(session) {
            return None;
        }
        if !self
            .scope
            .as_ref()
            .is_some_and(|it| it.holds_for(&session.state))
        {
            self.scope = self.known.scope_of(session);
        }
        let cache = (&*self.known, &**self.scope.as_ref()?);
        let Recognised {
            mut request,
            kind,
            sort,
            may_replan,
            text_start,
        } = recognise(cache, session, length, now)?;
        let starting = Starting {
            digest: request.digest?,
            sort,
            named: &[],
            sql: &[],
        };
        if needs_more(session, sort, &request)
            || may_be_barred(session, cache.1, &request, now)
            || !rules_of(&session.state).is_empty()
                && meets_a_rule(
                    session,
                    starting,
                    &request,
                    HEADER_LENGTH + text_start..length,
                )
        {
            return None;
        }
        // This comes last, because it counts the statement.
        session.admission().check_pace(sort).ok()?;
        starting.begin(&session.state);
        let mut incoming = Incoming::new(session.client.channel.take(length), 1);
        incoming.text_start = text_start as u32;
        session.begin_command(&incoming);
        session.allow_replan(may_replan);
        let (worker, state) = (&session.worker, &session.state);
        let statement = request.execution().and_then(|id| state.statements.get(&id));
        match statement {
            Some(statement) => state.process.begin("Execute", statement.raw_text(), now),
            None => state.process.begin("Query", incoming.text(), now),
        }
        if request.wire.is_empty() {
            request.wire = std::mem::take(&mut incoming.wire);
        }
        if worker.sampler.is_some() {
            let text_length = request.wire.len() - HEADER_LENGTH - text_start;
            match request.execution() {
                Some(id) => trace_execution(worker, state, &mut request, id, None),
                None => trace_query(worker, state, &mut request, text_length),
            }
        }
        request.ends_transaction = state.end_here(request.ends_transaction);
        session.context.keeps_insert_id = request.keeps_insert_id;
        let statement = self.statement.insert(Statement {
            incoming,
            request,
            kind,
        });
        Some(&mut statement.request)
    }
}

/// `text` is the place of a query's SQL in the client's input.
#[cold]
fn meets_a_rule(
    session: &Session,
    statement: Starting<'_>,
    request: &Request,
    text: std::ops::Range<usize>,
) -> bool {
    let prepared = request
        .execution()
        .and_then(|id| session.state.statements.get(&id));
    let sql = match prepared {
        Some(prepared) => prepared
            .over_shards
            .as_deref()
            .unwrap_or(prepared.raw_text()),
        None => &session.client.channel.input()[text],
    };
    Starting { sql, ..statement }.meets_a_rule(&session.state)
}

/// Whether the full path has something to do before this statement.
#[inline]
fn needs_more(session: &Session, sort: Sort, request: &Request) -> bool {
    sort == Sort::Begin && postponed::is_wanted(session)
        || request.may_write && time_zone::needs_check(&session.state, !request.schemas.is_empty())
}

#[inline]
fn may_be_barred(session: &Session, scope: &Scope, request: &Request, now: Instant) -> bool {
    let account = session.state.common.account.as_ref();
    !account.is_some_and(|it| scope.barred.is_clear(it.snapshot.version.revision, now))
        && barred::concerns(&session.state, request.may_write)
}

/// Whether nothing in the session or the cluster calls for the full path, whatever the statement is.
#[inline]
fn is_plain(session: &Session) -> bool {
    let state = &session.state;
    session.shared.has_short_path
        && !session.client.channel.numbers_packets()
        && !session.switches.has_news(&session.worker, state)
        && state.broken.is_none()
        && !crate::local::writes::checks_each_write(state)
        && session.postponed.is_none()
        && !has_limits(state, Traits::NONE)
        && !state.pins.has_table_locks
        && state.pins.cursors.is_empty()
        && state.pins.temporary_tables.is_empty()
        && session.transaction.is_plain(state)
}

#[inline]
fn recognise(
    cache: (&KnownStatements, &Scope),
    session: &mut Session,
    length: usize,
    now: Instant,
) -> Option<Recognised> {
    let payload = &session.client.channel.input()[HEADER_LENGTH..length];
    match Command::parse(payload, session.state.common.capabilities).ok()? {
        Command::Query(sql) => query(
            cache,
            session,
            payload.split_at(payload.len() - sql.len()),
            now,
        ),
        Command::StmtExecute {
            statement_id,
            flags,
            parameters,
        } if flags & !PARAMETER_COUNT_AVAILABLE == 0 => {
            let values = (flags, length - parameters.len()..length);
            execution(cache, session, (statement_id, values), now)
        }
        _ => None,
    }
}

#[inline]
fn query(
    (all, scope): (&KnownStatements, &Scope),
    session: &Session,
    (head, sql): (&[u8], &[u8]),
    now: Instant,
) -> Option<Recognised> {
    let mut skeleton = session.worker.catalog.skeleton.borrow_mut();
    if !skeleton.read(sql, &session.state.common.lex) {
        return None;
    }
    let found = scope
        .get(&skeleton.key)
        .ok_or_else(|| Box::from(&skeleton.key[..]));
    drop(skeleton);
    let known = found.unwrap_or_else(|key| all.learn(scope, session, (key, sql)))?;
    let may_replan = is_query(&known.analysis.first.kind);
    let mut request = Request::new(Vec::new(), Answer::Results);
    request.describe(&known.analysis);
    request.digest = Some(known.digest);
    match (known.is_sharded, may_replan) {
        (false, _) => {}
        (true, true) => for_shard(session, &known, (head, sql), &mut request, now)?,
        (true, false) => for_any_shard(session, &known, &mut request)?,
    }
    Some(Recognised {
        request,
        kind: known.analysis.kind(),
        sort: known.sort,
        may_replan,
        text_start: head.len(),
    })
}

/// Writes the statement for its shard into the request, if a cached plan finds one.
fn for_shard(
    session: &Session,
    known: &Known,
    (head, sql): (&[u8], &[u8]),
    request: &mut Request,
    now: Instant,
) -> Option<()> {
    let (catalog, state) = (&session.worker.catalog, &session.state);
    let mut plan = known.plan.borrow_mut();
    if !plan
        .as_ref()
        .is_some_and(|it| catalog.still_has(it, state, now))
    {
        *plan = plan_of(session, sql);
    }
    let plan = plan.as_ref()?;
    let skeleton = catalog.skeleton.borrow();
    let id = plan.template.id(sql, &skeleton, &state.common.lex)?;
    let shard = catalog.shard_for(plan, &id, plan.template.explicit_id(sql, &skeleton))?;
    let mut wire = lend_buffer();
    wire.extend_from_slice(&[0; HEADER_LENGTH]);
    wire.extend_from_slice(head);
    let table = plan.template.table_name(&skeleton);
    plan.template
        .write(sql, table, plan.schema(shard), &mut wire);
    let length = (wire.len() - HEADER_LENGTH) as u32;
    wire[..HEADER_LENGTH].copy_from_slice(&length.to_le_bytes());
    request.wire = wire;
    aim_request(session, plan, (shard, &id), request);
    Some(())
}

/// The plan that the full path has cached for a statement. It leaves the thread's skeleton at that statement.
#[cold]
pub(super) fn plan_of(session: &Session, sql: &[u8]) -> Option<CachedPlan> {
    let (worker, state) = (&session.worker, &session.state);
    let catalog = worker.catalog_for(state, &[], false)?;
    worker.catalog.cached_plan(&catalog, sql, state)
}

pub(super) fn aim_request(
    session: &Session,
    plan: &CachedPlan,
    (shard, id): (usize, &[u8]),
    request: &mut Request,
) {
    if session.state.is_in_transaction() || !session.state.is_autocommit() {
        request.reach = plan.reach(id);
    }
    session.worker.metrics.own.plans_reused.add(1);
    request.target = Some(plan.target(shard));
    request.names = Some(Rc::clone(&plan.names));
    request.keeps_insert_id = plan.keeps_insert_id();
}

/// Directs BEGIN, COMMIT or ROLLBACK in a sharded keyspace to the server that the full path would choose.
fn for_any_shard(session: &Session, known: &Known, request: &mut Request) -> Option<()> {
    let catalog = session.catalog_for(&known.analysis)?;
    request.target = session.worker.any_target(&session.state, &catalog);
    request.names = catalog.names();
    Some(())
}

/// `values` are the command's flags, and the place of its parameters in the client's input.
#[inline]
fn execution(
    (all, scope): (&KnownStatements, &Scope),
    session: &mut Session,
    (id, (flags, values)): (u32, (u8, std::ops::Range<usize>)),
    now: Instant,
) -> Option<Recognised> {
    let state = &session.state;
    let statement = state.statements.get(&id)?;
    let (sql, capabilities) = (statement.raw_text(), state.common.capabilities);
    // With a zero byte, the text could be taken for the skeleton of another statement.
    let is_usual = sql.len() <= TEXT_LENGTH_MAX
        && memchr::memchr(0, sql).is_none()
        && statement.long_data.is_empty()
        && statement.parent.is_none()
        && statement.lex == state.common.lex
        && (!state.has_moved || statement.database == state.common.database);
    if !is_usual {
        return None;
    }
    let input = session.client.channel.input();
    let parsed = Parameters::parse(
        &input[values.clone()],
        statement.parameters,
        flags,
        capabilities,
    );
    let parsed = parsed.ok()?;
    // The full path stores new types, and charges their memory.
    if parsed
        .and_then(|it| it.types)
        .is_some_and(|it| it != statement.types)
    {
        return None;
    }
    let learn = || all.learn(scope, session, (sql.into(), sql));
    let known = scope.get(sql).unwrap_or_else(learn)?;
    let mut request = execution_of(statement, id, flags);
    let may_replan = statement.is_query;
    if statement.over_shards.is_some() {
        let payload = &input[HEADER_LENGTH..values.end];
        let (wire, content) = aim(
            (all, &known),
            session,
            (id, payload, parsed?),
            &mut request,
            now,
        )?;
        let statement = session.state.statements.get_mut(&id)?;
        (statement.prepare_wire, statement.content) = (wire, Some(content));
    } else {
        request.target = state.sharded_lease_target();
    }
    Some(Recognised {
        request,
        kind: QueryKind::execute,
        sort: known.sort,
        may_replan,
        text_start: 1,
    })
}
