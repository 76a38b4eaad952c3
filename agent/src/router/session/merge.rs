//! The rows of several servers as one answer: as they come, or merged by the sort key that the plan has put behind each row.

use std::io;
use std::sync::Arc;

use vt_planner::sharding::{Merged, Refusal};
use vt_wire::packet::put_packet;
use vt_wire::reader::put_lenenc;
use vt_wire::response::{put_rows_end, read_column_count};
use vt_wire::{Capabilities, Malformed, Reader};

use super::together::fill;
use super::{End, Session};
use crate::router::error::RouterError;
use crate::router::executor::streams::Rows;
use crate::router::executor::{Failure, Request};
use crate::router::renamed::{binary_lead, width};

/// A sort key begins with it, and has no other.
const KEY_MARK: u8 = b'|';

struct Merge<'a> {
    order: Option<&'a Merged>,
    capabilities: Capabilities,
    is_binary: bool,
    /// As the first server described its columns.
    head: Vec<Vec<u8>>,
    /// Those that the client asked for.
    columns: usize,
    last_key: Vec<u8>,
    rows: u64,
    /// Later rows are dropped.
    rows_max: u64,
    /// Of the next packet to the client.
    sequence: u8,
    out: Vec<u8>,
}

impl Session {
    /// Sends the client the rows of all requests, `rows_max` at most.
    pub(super) async fn answer_rows(
        &mut self,
        requests: Vec<Request>,
        order: Option<&Merged>,
        rows_max: u64,
        sequence: u8,
    ) -> Result<(), End> {
        let mut merge = Merge {
            order,
            capabilities: self.state.shared_capabilities(),
            is_binary: requests.iter().any(|it| it.prepared.is_some()),
            head: Vec::new(),
            columns: 0,
            last_key: Vec::new(),
            rows: 0,
            rows_max,
            sequence,
            out: Vec::new(),
        };
        let (process, limit) = (
            Arc::clone(&self.state.process),
            self.worker.client_write_time_max,
        );
        let read = self.read_together(requests, async |mut streams, client| {
            while !streams.is_over() {
                fill(&mut streams, client).await?;
                let taken = merge.take(&mut streams.all);
                let written = tokio::select! {
                    biased;
                    written = client.write(&merge.out) => written,
                    () = process.ended() => Err(io::ErrorKind::ConnectionAborted.into()),
                    () = tokio::time::sleep(limit) => Err(io::ErrorKind::TimedOut.into()),
                };
                merge.out.clear();
                written.map_err(Failure::Client)?;
                taken?;
            }
            Ok(())
        });
        let mut diagnostics = match Box::pin(read).await {
            Ok(((), diagnostics)) => diagnostics,
            Err(failure) => return self.answer_failure(failure, merge.sequence).await,
        };
        self.warn_of_left_out(&mut diagnostics);
        let mut end = Vec::new();
        put_rows_end(
            &mut end,
            self.state.status,
            diagnostics.warnings,
            self.state.capabilities,
        );
        diagnostics.found_rows = Some(merge.rows);
        self.keep_diagnostics(diagnostics);
        self.send(&end, merge.sequence).await
    }
}

impl Merge<'_> {
    /// Takes the rows whose place in the answer is known.
    fn take(&mut self, all: &mut [Rows]) -> Result<(), RouterError> {
        for stream in all.iter_mut().filter(|it| !it.head.is_empty()) {
            self.take_head(std::mem::take(&mut stream.head))?;
        }
        let Some(order) = self.order else {
            for row in all.iter_mut().flat_map(|it| it.rows.drain(..)) {
                self.put_row(&row);
            }
            return Ok(());
        };
        while all.iter().all(|it| it.is_whole || !it.rows.is_empty()) {
            let waiting = all
                .iter_mut()
                .map(|it| &mut it.rows)
                .filter(|it| !it.is_empty());
            let least = waiting.min_by(|one, other| order.compare(key(&one[0]), key(&other[0])));
            let Some(row) = least.and_then(|it| it.pop_front()) else {
                break;
            };
            if self.rows > 0 && order.compare(&self.last_key, key(&row)).is_gt() {
                return Err(refusal(
                    "so many rows in an order that servers see differently; raise max_sort_length, or add LIMIT",
                ));
            }
            key(&row).clone_into(&mut self.last_key);
            let row = self.without_key(row)?;
            self.put_row(&row);
        }
        Ok(())
    }

    fn take_head(&mut self, mut head: Vec<Vec<u8>>) -> Result<(), RouterError> {
        if !self.head.is_empty() {
            let widths = |head: &[Vec<u8>]| head.iter().map(|it| width(it)).collect::<Vec<_>>();
            return match head[0] == self.head[0]
                && (!self.is_binary || widths(&head) == widths(&self.head))
            {
                true => Ok(()),
                false => Err(refusal(
                    "a table whose columns differ between replica sets; finish its ALTER TABLE",
                )),
            };
        }
        self.head.clone_from(&head);
        if self.order.is_some() {
            let (count, has_definitions) = read_column_count(&head[0], self.capabilities)?;
            self.columns = count as usize - 1;
            let (mut first, mut reader) = (Vec::new(), Reader::new(&head[0]));
            put_lenenc(&mut first, reader.lenenc()? - 1);
            first.extend_from_slice(reader.rest());
            head[0] = first;
            if has_definitions {
                head.remove(count as usize);
            }
        }
        head.iter().for_each(|it| self.put(it));
        Ok(())
    }

    fn without_key(&self, mut row: Vec<u8>) -> Result<Vec<u8>, Malformed> {
        let length = key(&row).len();
        let mut prefix = Vec::new();
        put_lenenc(&mut prefix, length as u64);
        let values = row[..row.len() - length].strip_suffix(&prefix[..]);
        row.truncate(values.ok_or(Malformed("a row without its sort key"))?.len());
        let lead = binary_lead(self.columns);
        if self.is_binary && lead < binary_lead(self.columns + 1) && lead < row.len() {
            row.remove(lead);
        }
        Ok(row)
    }

    fn put_row(&mut self, row: &[u8]) {
        if self.rows < self.rows_max {
            self.rows += 1;
            self.put(row);
        }
    }

    fn put(&mut self, payload: &[u8]) {
        self.sequence = put_packet(&mut self.out, self.sequence, payload);
    }
}

fn key(row: &[u8]) -> &[u8] {
    &row[row.iter().rposition(|it| *it == KEY_MARK).unwrap_or(0)..]
}

fn refusal(what: &str) -> RouterError {
    RouterError::OverShards(Refusal::Construct(what.to_owned()))
}
