//! Sends the writes of one statement to their replica set in one packet.

use vt_interpreter::{Changes, Servers};
use vt_planner::sharding::{Part, Refusal};
use vt_wire::result_set::TextResult;
use vt_wire::scanner::{Answer, Event, ResponseScanner, Summary};
use vt_wire::{Capabilities, Malformed};

use super::servers::changes_without_warnings;
use super::{Executor, ServerStatement};
use crate::backend::Failure;
use crate::backend::internal::{plain_request, without_error};
use crate::backend::neighbours::SEPARATOR;
use crate::error::RouterError;
use crate::observe::metrics::QueryKind;

/// Beside longer statements, a round trip is no cost worth saving.
const BATCH_BYTES_MAX: usize = 64 << 10;
/// Follows each write, because the next one would clear its warnings.
const SHOW_WARNINGS: &[u8] = b"SHOW WARNINGS";

impl Executor<'_> {
    /// Runs as many of the first writes as fit into one batch, and at least one.
    pub(super) async fn write_batch(&mut self, parts: &[&Part]) -> Result<Vec<Changes>, Failure> {
        let first = *parts.first().ok_or(Refusal::Confused)?;
        let target = self.target_of(first)?;
        let mut room = BATCH_BYTES_MAX.min(self.shared.packet_length_max / 2);
        let fitting = parts.iter().map_while(|part| {
            let sql = &part.text.bytes[..];
            room = room.checked_sub(sql.len())?;
            // Without any semicolon, a text is one statement however a server reads its quotes and comments.
            (self.target_of(part).ok()? == target && !sql.contains(&b';')).then_some(sql)
        });
        let writes: Vec<&[u8]> = fitting.collect();
        if writes.len() < 2 || !self.state.is_in_transaction() {
            let changes = self.write(Some(first), first.text.bytes.clone()).await?;
            return Ok(vec![changes]);
        }
        let (target, sql) = (Some(target), writes.join(SEPARATOR));
        let mut request = self.request_for(&ServerStatement { target, sql })?;
        let texts = Vec::from_iter(writes.iter().flat_map(|it| [*it, SHOW_WARNINGS]));
        request.wire = plain_request(&texts.join(SEPARATOR), self.state).wire;
        request.is_batch = true;
        for _ in 1..writes.len() {
            self.worker.metrics.count_query(QueryKind::write);
        }
        let (_, answer) = without_error(self.run_kept(&mut request, QueryKind::write).await?)?;
        let all = changes_of_batch(&answer, writes.len(), self.state.shared_capabilities());
        Ok(all.map_err(RouterError::from)?)
    }
}

/// Reads the last results of a response: an OK and the rows of SHOW WARNINGS for each of `count` writes.
fn changes_of_batch(
    mut answer: &[u8],
    count: usize,
    capabilities: Capabilities,
) -> Result<Vec<Changes>, Malformed> {
    const INCOMPLETE: Malformed = Malformed("a batch of writes lacks a result");
    let mut results: Vec<(Summary, &[u8])> = Vec::new();
    while !answer.is_empty() {
        let mut scanner = ResponseScanner::new(Answer::Results, capabilities);
        let step = scanner.feed(answer)?;
        if !matches!(step.event, Some(Event::Ok { .. } | Event::Eof(_))) {
            return Err(INCOMPLETE);
        }
        let (result, rest) = answer.split_at(step.consumed);
        results.push((*scanner.summary(), result));
        answer = rest;
    }
    let first = results.len().checked_sub(2 * count).ok_or(INCOMPLETE)?;
    let all = results[first..].chunks(2).map(|pair| match pair {
        [(write, ok), (warnings, rows)] if warnings.has_rows && !write.has_rows => {
            let mut changes = changes_without_warnings(write, ok);
            if write.warnings > 0 {
                changes.conditions = TextResult::parse(rows, capabilities)?.rows;
            }
            Ok(changes)
        }
        _ => Err(INCOMPLETE),
    });
    all.collect()
}
