//! Prepared statements in a sharded keyspace, where routing depends on the parameter values. A statement is prepared on
//! the first shard to get its columns and parameters. At each execution the values are substituted into the SQL, which
//! is planned as usual. If a cached plan finds a single shard, the client's own packet is forwarded to a statement that
//! stays prepared there.

use std::rc::Rc;

use vt_sql::{Kind, Traits};
use vt_wire::packet::{HEADER_LENGTH, put_packet};

use crate::analysis::{Analysis, analyse};
use crate::backend::{Failure, Savepoint, Target};
use crate::catalog::Reach;
use crate::error::RouterError;
use crate::execute::{COM_STMT_PREPARE, Describer, ServerStatement, fetch_counts};
use crate::net::socket::{give_back, lend_buffer};
use crate::observe::metrics::QueryKind;
use crate::rewrite::parameters::{Bound, bind};
use crate::session::sharded::ReplyForm;
use crate::session::{Handled, Incoming, Session, Unanswered};

/// The shard on which a statement is prepared, and the client's original SQL.
#[derive(Debug, Default)]
pub(super) struct Shaped {
    pub target: Option<Target>,
    pub whole: Option<Rc<[u8]>>,
}

impl Session {
    /// If the statement uses sharded tables, replaces the client's SQL with the SQL for the first shard.
    pub(super) async fn prepare_in_shard(
        &mut self,
        incoming: &mut Incoming,
        analysis: &mut Analysis,
    ) -> Result<Shaped, Failure> {
        let rewriter = self.rewriter();
        if let Some(text) = rewriter.fill_facts(incoming.text(), analysis, false)? {
            incoming.replace_text(&text);
        }
        let sql = incoming.text();
        if self.catalog_for(analysis).is_none()
            && rewriter.suspect(sql, &analysis.schemas).is_none()
        {
            rewriter.check_one_replica_set(sql, analysis)?;
            return Ok(Shaped::default());
        }
        // The statement keeps the client's table names, because the routing rules may change before it runs.
        let mut analysis = analyse(sql, &self.state.common.lex)?;
        let routed = rewriter.redirect(sql, &mut analysis)?;
        let Some(mut catalog) = self.catalog_for(&analysis) else {
            return Ok(Shaped::default());
        };
        self.context.names = catalog.names();
        let (executor, routed) = (&mut self.executor(), routed.as_deref().unwrap_or(sql));
        let Some(text) =
            Box::pin(Describer { executor }.shape(&mut catalog, &analysis, routed)).await?
        else {
            return Ok(Shaped {
                target: self.state.lease_target(),
                whole: None,
            });
        };
        let whole: Rc<[u8]> = Rc::from(sql);
        incoming.replace_text(&text.sql);
        Ok(Shaped {
            target: text.target,
            whole: Some(whole),
        })
    }

    /// Executes a statement by writing its values into the SQL. Returns a shard instead if the client's packet should
    /// be forwarded to the statement prepared there.
    pub(super) async fn execute_over_shards(
        &mut self,
        incoming: &Incoming,
        id: u32,
        whole: &[u8],
    ) -> Result<Option<(Target, Reach)>, Unanswered> {
        let bound = bind(&self.state, incoming.payload(), id, whole)?;
        if let Some(target) = self.aim(id, whole, &bound) {
            return Ok(Some(target));
        }
        let form = ReplyForm {
            sequence: incoming.reply_sequence,
            digest: self.state.statements.get(&id).and_then(|it| it.digest),
            is_binary: true,
        };
        let mut analysis = analyse(&bound.sql, &self.state.common.lex)?;
        if analysis.traits.intersects(Traits::COUNTS) {
            Box::pin(fetch_counts(&mut self.executor(), &analysis)).await?;
        }
        let restated = self.rewriter().restate(&bound.sql, &mut analysis)?;
        Box::pin(self.execute_text(restated.unwrap_or(bound.sql), &analysis, form)).await?;
        Ok(None)
    }

    /// Points the prepared statement at the shard that a cached plan finds for these values.
    fn aim(&mut self, id: u32, whole: &[u8], bound: &Bound) -> Option<(Target, Reach)> {
        let statement = self.state.statements.get(&id)?;
        let is_plain = !bound.wants_cursor
            && statement.over_shards.is_some()
            && statement.lex == self.state.common.lex
            && !statement.traits.intersects(Traits::ASKS_BACK)
            && self.rewriter().suspect(whole, &statement.schemas).is_none();
        let catalog = self
            .worker
            .catalog_for(&self.state, &statement.schemas, false)
            .filter(|_| is_plain)?;
        let (target, mut text) = self.cached_text(&catalog, &bound.sql)?;
        // Put the `?` placeholders back. A cached plan changes only the table name, which nearly always precedes them.
        text.truncate(text.strip_suffix(&bound.sql[bound.first..])?.len());
        text.extend_from_slice(&whole[bound.first..]);
        text.insert(0, COM_STMT_PREPARE);
        let statement = self.state.statements.get_mut(&id)?;
        if statement.prepare_wire[HEADER_LENGTH..] != text {
            let mut wire = lend_buffer();
            put_packet(&mut wire, 0, &text);
            (statement.prepare_wire, statement.content) = (Rc::from(&wire[..]), None);
            give_back(wire);
        }
        give_back(text);
        self.context.names = catalog.names();
        Some(target)
    }

    async fn execute_text(
        &mut self,
        sql: Vec<u8>,
        analysis: &Analysis,
        form: ReplyForm,
    ) -> Handled {
        if self.context.diagnostics.is_some() && analysis.traits.intersects(Traits::ASKS_BACK) {
            return Err(RouterError::DiagnosticsLost.into());
        }
        let text = match self.catalog_for(analysis) {
            Some(catalog) => self.run_sharded(catalog, &sql, analysis, form).await?,
            None => Some(ServerStatement { target: None, sql }),
        };
        let Some(text) = text else {
            return Ok(());
        };
        // Send statements that return no rows as plain text: their response is the same in the binary protocol.
        let has_no_rows = matches!(
            analysis.first.kind,
            Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete
        ) || Savepoint::of(&analysis.first.kind).is_some();
        let mut request = self.executor().request_in(&text, !has_no_rows)?;
        (request.digest, request.reads_snapshot) = (form.digest, analysis.reads_snapshot);
        let id = request.execution();
        let result = self
            .carry_out(request, form.sequence, QueryKind::execute)
            .await;
        id.into_iter().for_each(|id| self.close_statement(id));
        result
    }
}
