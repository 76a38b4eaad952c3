//! Finds the shard of a prepared statement from one of its parameters, without writing the values into its SQL.

use std::rc::Rc;
use std::time::Instant;

use vt_sql::Span;
use vt_wire::packet::put_packet;
use vt_wire::prepared::Parameters;
use vt_wire::values::KeyValue;

use super::known::{Known, KnownStatements};
use super::recognise::{aim_request, plan_of};
use crate::backend::Request;
use crate::catalog::CachedPlan;
use crate::execute::COM_STMT_PREPARE;
use crate::pool::prepared::{Content, Named};
use crate::rewrite::parameters::bind;
use crate::session::Session;
use crate::state::Prepared;

/// The plan of a prepared statement, and its form for each shard.
pub(super) struct ShardStatements {
    plan: CachedPlan,
    /// The plan was made for parameters of these types, with these NULLs. Others may need another.
    types: Vec<u8>,
    nulls: Vec<u8>,
    /// The index of the parameter that is the sharding key.
    key: u16,
    /// The table's name in the client's SQL.
    table: Span,
    /// By the shard's index, once the shard was used.
    shards: Vec<Option<InShard>>,
}

struct InShard {
    prepare_wire: Rc<[u8]>,
    content: Named,
    collation: u8,
}

/// Directs the request to the execution's shard. Returns the COM_STMT_PREPARE for that shard, and its cache key.
pub(super) fn aim(
    (all, known): (&KnownStatements, &Known),
    session: &Session,
    (id, payload, parameters): (u32, &[u8], Parameters<'_>),
    request: &mut Request,
    now: Instant,
) -> Option<(Rc<[u8]>, Named)> {
    let (catalog, state) = (&session.worker.catalog, &session.state);
    let statement = state.statements.get(&id)?;
    let mut kept = known.prepared.borrow_mut();
    let fits = |it: &ShardStatements| {
        it.types == statement.types
            && it.nulls == parameters.nulls
            && catalog.still_has(&it.plan, state, now)
    };
    if !kept.as_deref().is_some_and(fits) {
        *kept = ShardStatements::of(session, (id, payload, parameters));
    }
    let kept = kept.as_deref_mut()?;
    let (template, capabilities) = (&kept.plan.template, state.common.capabilities);
    let (id, explicit) = match parameters.key_value(kept.key, &kept.types, capabilities)? {
        KeyValue::Integer(number) => (
            template.id_of_integer(i64::try_from(number).ok()?)?,
            template.sequence().map(|it| (it, number)),
        ),
        KeyValue::Text(text) => (template.id_of_text(text)?, None),
    };
    let shard = catalog.shard_for(&kept.plan, &id, explicit)?;
    aim_request(session, &kept.plan, (shard, &id), request);
    let is_of_session = |it: &&InShard| {
        it.content.settings == state.common.settings && it.collation == state.common.collation
    };
    if kept.shards[shard].as_ref().filter(is_of_session).is_none() {
        let made = kept.in_shard(session, statement, shard);
        all.charge(made.prepare_wire.len() + size_of::<InShard>());
        kept.shards[shard] = Some(made);
    }
    let found = kept.shards[shard].as_ref()?;
    Some((Rc::clone(&found.prepare_wire), found.content.clone()))
}

impl ShardStatements {
    /// `None` unless the full path has cached a plan in which a parameter that follows the table's name is the key.
    #[cold]
    fn of(
        session: &Session,
        (id, payload, parameters): (u32, &[u8], Parameters<'_>),
    ) -> Option<Box<Self>> {
        let statement = session.state.statements.get(&id)?;
        let bound = bind(&session.state, payload, id, statement.raw_text()).ok()?;
        let plan = plan_of(session, &bound.sql)?;
        let skeleton = session.worker.catalog.skeleton.borrow();
        let literal = plan.template.key_literal(&skeleton)?;
        let key = bound.values.iter().position(|it| *it == literal)?;
        let table = plan.template.table_name(&skeleton);
        (table.end <= bound.first).then(|| {
            Box::new(Self {
                shards: Vec::from_iter((0..plan.shard_count()).map(|_| None)),
                plan,
                types: statement.types.clone(),
                nulls: parameters.nulls.to_vec(),
                key: key as u16,
                table,
            })
        })
    }

    #[cold]
    fn in_shard(&self, session: &Session, statement: &Prepared, shard: usize) -> InShard {
        let (mut payload, mut wire) = (vec![COM_STMT_PREPARE], Vec::new());
        let (sql, schema) = (statement.raw_text(), self.plan.schema(shard));
        self.plan
            .template
            .write(sql, self.table, schema, &mut payload);
        put_packet(&mut wire, 0, &payload);
        let (prepare_wire, common) = (Rc::from(wire), &session.state.common);
        let mut content = session.worker.pool.contents.borrow_mut().name(Content {
            prepare_wire: Rc::clone(&prepare_wire),
            schema: Some(self.plan.target(shard).schema),
            settings: Rc::clone(&common.settings),
            collation: common.collation,
        });
        // Other sessions get it from this cache, so it stays on the servers when one of them closes it.
        content.is_shared = true;
        InShard {
            prepare_wire,
            content,
            collation: common.collation,
        }
    }
}
