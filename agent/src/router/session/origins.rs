//! A column of a union of shards has no database, table or keys, and may seem nullable. Frameworks read all of these, so the router lets one
//! shard describe the query, without running it.

use vt_planner::{Kind, Traits};
use vt_wire::error_code::{LOCK_DEADLOCK, QUERY_INTERRUPTED};
use vt_wire::scanner::Answer;

use super::Session;
use super::analysis::Analysis;
use super::legs::refused;
use super::sharded::Sharded;
use crate::router::executor::head::CATALOG;
use crate::router::executor::sink::Goal;
use crate::router::executor::{Failure, PreparedUse};
use crate::router::metrics::QueryKind;
use crate::router::renamed::packets;
use crate::router::shards::{Origins, Seen, is_open};

const UNION: &[u8] = b" UNION ALL ";

impl Session {
    /// Plans a client's text, and notes the origins of its columns for the answer.
    pub(super) async fn plan_described(
        &mut self,
        seen: &mut Seen,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Sharded, Failure> {
        let planned = self.plan_shards(seen, analysis, sql).await?;
        self.legs.origins = self.origins(seen, analysis, sql, &planned).await?;
        Ok(planned)
    }

    /// None: the servers' own definitions are the best there are.
    async fn origins(
        &mut self,
        seen: &mut Seen,
        analysis: &Analysis,
        sql: &[u8],
        planned: &Sharded,
    ) -> Result<Option<Origins>, Failure> {
        let texts = match planned {
            Sharded::One(text) => std::slice::from_ref(text),
            Sharded::Rows(texts, _) => texts,
            _ => &[],
        };
        if analysis.first.kind != Kind::Select
            || analysis
                .traits
                .intersects(Traits::ASKS_BACK | Traits::READS_USER_VARIABLE | Traits::PLACEHOLDER)
            || !texts
                .iter()
                .any(|text| text.sql.windows(UNION.len()).any(|it| it == UNION))
        {
            return Ok(None);
        }
        if let Some(known) = self.worker.shards.origins(seen, sql, &self.state.lex, None) {
            return Ok(Some(known));
        }
        let Ok(Some(text)) = self.shape(seen, analysis, sql).await else {
            return self
                .state
                .broken_error()
                .map_or(Ok(None), |it| Err(it.into()));
        };
        if text
            .target
            .as_ref()
            .is_some_and(|it| !is_open(&self.worker.topology.load(), it))
        {
            return Ok(None);
        }
        let mut request = self.request_in(&text, true)?;
        let Some((&id, statement)) = request
            .execution()
            .and_then(|id| self.state.statements.get_key_value(&id))
        else {
            return Ok(None);
        };
        request.wire = statement.prepare_wire.to_vec();
        (request.answer, request.prepared) = (Answer::Prepare, Some(PreparedUse::Prepare(id)));
        (request.traits, request.is_read_only) = (Traits::NONE, true);
        let mut answer = Vec::new();
        let result = self
            .run(&mut request, QueryKind::prepare, Goal::Kept(&mut answer))
            .await;
        self.close_statement(id);
        match result?.error {
            None => {}
            Some(code @ (LOCK_DEADLOCK | QUERY_INTERRUPTED)) => {
                return Err(refused(&answer, code).into());
            }
            // The query itself tells what is wrong with it.
            Some(_) => return Ok(None),
        }
        let definitions = packets(&answer).filter(|(_, it)| it.starts_with(CATALOG));
        let origins: Origins = definitions.map(|(_, it)| it.to_vec()).collect();
        self.worker
            .shards
            .origins(seen, sql, &self.state.lex, Some(&origins));
        Ok(Some(origins))
    }
}
