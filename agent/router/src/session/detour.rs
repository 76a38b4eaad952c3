//! Runs a query of `information_schema` as if the keyspace that it asks about were selected.

use std::rc::Rc;

use vt_sql::splice::Splices;

use super::{Handled, Incoming, Session, Unanswered};
use crate::analysis::{Analysis, analyse};
use crate::backend::Target;
use crate::error::RouterError;
use crate::rewrite::{Detour, INFORMATION_SCHEMA};
use crate::state::Database;

impl Session {
    /// Switches to `database` temporarily. Returns the session's own database, for [`Self::end_detour`].
    fn begin_detour(&mut self, database: Database, target: Target) -> Option<Database> {
        self.context.detour = Some(Box::new(Ok(target)));
        self.state.forget_places();
        self.state.common.database.replace(database)
    }

    fn end_detour(&mut self, own: Option<Database>) {
        self.context.detour = None;
        self.state.common.database = own;
        self.state.forget_places();
        // Restore `is_sharded`: if left set, prepared statements would wrongly stay in the connection's schema.
        let is_sharded = self.worker.catalog_for(&self.state, &[], false).is_some();
        if let Some(lease) = &mut self.state.lease
            && lease.place.is_sharded != is_sharded
        {
            Rc::make_mut(&mut lease.place).is_sharded = is_sharded;
        }
    }

    /// The detour of a query. It first asks for the values of expressions that name schemas, such as `@db`.
    pub(super) async fn detour_of(
        &mut self,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Option<Detour>, Unanswered> {
        let expressions = self.rewriter().computed_schemas(sql);
        if expressions.is_empty() {
            return Ok(self.rewriter().detour_of(analysis, sql).transpose()?);
        }
        let (mut executor, mut splices) = (self.executor(), Splices::default());
        let values = expressions.iter();
        let values = values.map(|it| [b"CAST((", it.of(sql), b") AS BINARY)"].concat());
        let values = Vec::from_iter(values).join(&b", "[..]);
        let question = executor.here([b"SELECT ", &values[..], b" LIMIT 1"].concat());
        let values = executor.result_of(&question).await?.rows.concat();
        // Other values name no keyspace.
        let is_name = |it: &Vec<u8>| {
            it.iter()
                .all(|it| it.is_ascii_alphanumeric() || b"_-$%".contains(it))
        };
        for (span, value) in expressions.into_iter().zip(values) {
            if let Some(value) = value.filter(is_name) {
                splices.replace(span, [b" '", &value[..], b"' "].concat());
            }
        }
        let text = splices.apply(sql).bytes;
        let analysis = analyse(&text, &self.state.common.lex)?;
        Ok(self.rewriter().detour_of(&analysis, &text).transpose()?)
    }

    pub(super) async fn query_by_detour(
        &mut self,
        detour: Detour,
        incoming: &mut Incoming,
    ) -> Handled {
        incoming.replace_text(&detour.sql);
        let own = self.begin_detour(detour.database, detour.target);
        let done = self.query_and_answer(incoming).await;
        self.end_detour(own);
        done
    }

    /// Executes a prepared statement in the keyspace that it asks about, with its values written into the SQL.
    pub(super) async fn execute_by_detour(
        &mut self,
        detour: Result<Detour, RouterError>,
        incoming: &mut Incoming,
        id: u32,
        flags: u8,
    ) -> Handled {
        let detour = match detour {
            Ok(detour) => detour,
            // Defer the error, so that the parameter types, which a client sends only once, are stored first.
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
