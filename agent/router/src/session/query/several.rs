//! Multi-statement queries in a sharded keyspace. Each statement is planned and run separately, and the results are
//! returned in order.

use vt_sql::{Kind, statements};
use vt_wire::Capabilities;
use vt_wire::joiner::Joiner;
use vt_wire::packet::put_packet;

use crate::analysis::Analysis;
use crate::session::{End, Incoming, Session};

impl Session {
    pub(super) fn runs_one_by_one(&self, analysis: &Analysis, sql: &[u8]) -> bool {
        self.state
            .capabilities
            .contains(Capabilities::MULTI_STATEMENTS)
            && !analysis.uploads
            // An atomic commit needs its COMMIT as a statement of its own.
            && (self.catalog_for(analysis).is_some() || self.transaction.may_be_atomic() || self.watches_one_of(sql)
                || statements(sql, &self.state.lex).any(|it| it.kind == Kind::Xa))
    }

    /// The text is the last `length` bytes of the payload. As on a server, the first error ends it.
    pub(super) async fn query_one_by_one(
        &mut self,
        incoming: &Incoming,
        length: usize,
    ) -> Result<(), End> {
        let payload = incoming.payload();
        let (head, sql) = payload.split_at(payload.len() - length);
        let options = self.state.lex;
        self.client.joiner = Some(Box::new(Joiner::new(
            self.state.capabilities,
            incoming.reply_sequence,
        )));
        let (mut done, mut start) = (Ok(()), 0);
        for statement in statements(sql, &options) {
            // Its span leaves out the marks of a version comment around it.
            let end = statement.rest.unwrap_or(sql.len());
            let text = &sql[std::mem::replace(&mut start, end)..end];
            let mut wire = Vec::new();
            put_packet(&mut wire, 0, &[head, text].concat());
            self.client
                .joiner
                .iter_mut()
                .for_each(|it| it.begin(statement.rest.is_none()));
            let mut single = Incoming::new(wire, 1);
            done = Box::pin(self.run_command(&mut single)).await;
            single.finish();
            if done.is_err()
                || statement.rest.is_none()
                || !self.client.joiner.as_ref().is_some_and(|it| it.goes_on())
            {
                break;
            }
            self.client.end_result();
        }
        self.client.joiner = None;
        done
    }
}
