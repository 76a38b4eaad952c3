//! Combines the rows of several servers into one result: in order of arrival, or merged by the sort key that the plan
//! appends to each row.

use std::sync::Arc;

use vt_planner::sharding::{Isolation, Merged, Page, Part, Refusal, ShortPage};
use vt_wire::packet::put_packet;
use vt_wire::reader::put_lenenc;
use vt_wire::response::read_column_count;
use vt_wire::{Capabilities, Malformed, PayloadReader};

use super::moves::Watcher;
use super::snapshot::spread_snapshot;
use super::zerofill::Widths;
use super::{Executor, Reply};
use crate::backend::renamed::{binary_lead, width};
use crate::backend::sink::write_within;
use crate::backend::streams::Rows;
use crate::backend::{Failure, Request};
use crate::error::RouterError;
use crate::transaction::parallel::fill;

/// The first byte of a sort key. It occurs nowhere else in the key.
const KEY_MARK: u8 = b'|';
/// Once a result page exceeds this many bytes, it is sent to the client without waiting for its last row.
const HELD_BYTES_MAX: usize = 1 << 20;

struct Merge<'a> {
    order: Option<&'a Merged>,
    capabilities: Capabilities,
    is_binary: bool,
    /// The column definition packets of the first server that responded.
    head: Vec<Vec<u8>>,
    /// The number of columns that the client asked for.
    columns: usize,
    last_key: Vec<u8>,
    /// The rows counted up to the end of the page, including those before its offset.
    rows: u64,
    /// The rows to send. All others are dropped.
    page: Page,
    /// The sequence id of the next packet to the client.
    sequence: u8,
    out: Vec<u8>,
    /// Nothing has gone to the client yet, so the query can still be planned in another way, or run again.
    is_held: bool,
    /// The rows must be held until it is known that none has changed shards meanwhile.
    is_watched: bool,
    widths: Option<Widths>,
    has_zero_date: bool,
    short_page: Option<ShortPage>,
    /// The short page may lack rows, or is too large to hold until that is known.
    needs_whole_pages: bool,
}

/// The name in the definition of a table's column. None for an expression, whose name may contain that of a shard.
fn column_name(definition: &[u8]) -> Option<&[u8]> {
    let mut reader = PayloadReader::new(definition);
    let [_, _, table, _, name] = [(); 5].map(|()| reader.lenenc_bytes().ok());
    name.filter(|_| table.is_some_and(|it| !it.is_empty()))
}

/// What has become of a plan's rows. Unless they were sent, the query must be planned again.
pub(super) enum Sent {
    Rows(Reply),
    NeedsWholePages,
    /// A sort key has a zero date, so the rows cannot be merged.
    NeedsOneServer,
}

/// Sends the client the rows of a plan.
pub(super) struct RowSender<'e, 'a> {
    pub executor: &'e mut Executor<'a>,
    /// The statement is a prepared one.
    pub is_binary: bool,
    /// The sequence id of the response's first packet.
    pub sequence: u8,
}

impl RowSender<'_, '_> {
    /// Sends the rows of all `parts` to the client: the page in `order`, or else at most `rows_max`.
    pub(super) async fn send_rows(
        &mut self,
        (parts, order): (&[Part], Option<&Merged>),
        rows_max: u64,
    ) -> Result<Sent, Failure> {
        if parts.iter().any(|it| it.set != parts[0].set) {
            Box::pin(spread_snapshot(self.executor, &parts[0])).await?;
        }
        let mut prepared = Vec::new();
        let requests = parts.iter().map(|part| {
            let statement = self.executor.statement_of(part.clone())?;
            let request = self.executor.request_in(&statement, self.is_binary)?;
            prepared.extend(request.execution());
            Ok::<_, RouterError>(request)
        });
        let reply = match requests.collect() {
            Ok(requests) => self.merge_rows(requests, order, rows_max).await,
            Err(error) => Err(error.into()),
        };
        for id in prepared {
            self.executor.state.close_statement(id);
        }
        reply
    }

    async fn merge_rows(
        &mut self,
        requests: Vec<Request>,
        order: Option<&Merged>,
        rows_max: u64,
    ) -> Result<Sent, Failure> {
        let unpaged = Page {
            offset: 0,
            count: rows_max,
        };
        let is_watched = self.executor.context.is_watching() && self.executor.context.repeats > 0;
        let Executor {
            context,
            transaction,
            state,
            ..
        } = &self.executor;
        let locks = !context.only_reads || transaction.isolation(state) == Isolation::Serializable;
        let may_lose_deadlock = locks && context.repeats > 0;
        let mut merge = Merge {
            order,
            capabilities: self.executor.state.shared_capabilities(),
            is_binary: requests.iter().any(|it| it.prepared.is_some()),
            head: Vec::new(),
            columns: 0,
            last_key: Vec::new(),
            rows: 0,
            page: order.and_then(|it| it.page).unwrap_or(unpaged),
            sequence: self.sequence,
            out: Vec::new(),
            is_held: order.is_some_and(|it| it.page.is_some()) || may_lose_deadlock,
            is_watched,
            widths: Widths::of(context.origins.as_ref(), self.is_binary),
            has_zero_date: false,
            short_page: order.and_then(Merged::short_page),
            needs_whole_pages: false,
        };
        self.send_merged(requests, &mut merge).await
    }

    async fn send_merged(
        &mut self,
        requests: Vec<Request>,
        merge: &mut Merge<'_>,
    ) -> Result<Sent, Failure> {
        let (process, first_sequence) = (Arc::clone(&self.executor.state.process), self.sequence);
        let limit = self.executor.worker.client_write_time_max;
        let executor = &mut *self.executor;
        let read = executor.read_in_parallel(requests, async |mut streams, client| {
            while !streams.is_over() {
                fill(&mut streams, client).await?;
                let taken = merge.take(&mut streams.all);
                merge.is_held &= merge.out.len() < HELD_BYTES_MAX;
                if merge.needs_whole_pages
                    || (merge.short_page.is_some() || merge.is_watched) && !merge.is_held
                {
                    (merge.needs_whole_pages, merge.sequence) = (true, first_sequence);
                    merge.out.clear();
                    taken?;
                    continue;
                }
                let is_open = merge.has_zero_date || merge.is_watched || !streams.is_over();
                if merge.is_held && taken.is_ok() && is_open {
                    continue;
                }
                let written = write_within(client, &process, limit, &merge.out).await;
                merge.out.clear();
                written.map_err(Failure::Client)?;
                taken?;
            }
            Ok(())
        });
        let mut diagnostics = match Box::pin(read).await {
            Ok(((), diagnostics)) => diagnostics,
            // The buffered packets were never sent, so the error can be the whole response.
            Err(Failure::Answer(error)) if !merge.out.is_empty() => {
                return Err(Failure::Answer(error));
            }
            Err(Failure::Answer(error)) => {
                return Err(Failure::AnswerAfterPart(error, merge.sequence));
            }
            Err(failure) => return Err(failure),
        };
        if merge.is_watched && !merge.is_held {
            // Too many rows to hold. The last attempt stops the moves instead.
            self.executor.context.repeats = 1;
            return Err(Refusal::RowsMoved(String::new()).into());
        }
        if merge.needs_whole_pages {
            return Ok(Sent::NeedsWholePages);
        }
        if merge.is_held && merge.has_zero_date {
            return Ok(Sent::NeedsOneServer);
        }
        let executor = &mut *self.executor;
        match (Watcher { executor }).check_moves().await {
            Err(Failure::Answer(error)) if !merge.is_watched => {
                return Err(Failure::AnswerAfterPart(error, merge.sequence));
            }
            checked => checked?,
        }
        if merge.is_watched {
            let written = write_within(self.executor.client, &process, limit, &merge.out).await;
            written.map_err(Failure::Client)?;
        }
        self.executor.context.warn_of_left_out(&mut diagnostics);
        diagnostics.found_rows = Some(
            merge
                .order
                .map_or(merge.rows, |it| it.found_rows(merge.rows)),
        );
        diagnostics.sent_rows = merge.rows.saturating_sub(merge.page.offset);
        Ok(Sent::Rows(Reply::EndOfRows(diagnostics, merge.sequence)))
    }
}

impl Merge<'_> {
    /// Takes the rows whose position in the result is already known.
    fn take(&mut self, all: &mut [Rows]) -> Result<(), RouterError> {
        for stream in all.iter_mut().filter(|it| !it.head.is_empty()) {
            self.take_head(std::mem::take(&mut stream.head))?;
        }
        let Some(order) = self.order.filter(|it| it.has_sort_key()) else {
            for stream in all {
                for row in stream.rows.drain(..) {
                    self.put_row(&row)?;
                }
                // Read the servers in a fixed order: otherwise LIMIT pages without ORDER BY could overlap.
                if self.order.is_some() && !stream.is_whole {
                    break;
                }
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
                    "ORDER BY of strings that the servers sort only by a prefix; raise max_sort_length",
                ));
            }
            key(&row).clone_into(&mut self.last_key);
            if self.rows < self.page.end() {
                self.has_zero_date |= Merged::has_zero_date(&self.last_key);
                let short_page = self.short_page.as_mut();
                self.needs_whole_pages |= short_page.is_some_and(|it| !it.add(&self.last_key));
            }
            let row = self.without_key(row)?;
            self.put_row(&row)?;
        }
        Ok(())
    }

    fn take_head(&mut self, mut head: Vec<Vec<u8>>) -> Result<(), RouterError> {
        if !self.head.is_empty() {
            let widths = |head: &[Vec<u8>]| head.iter().map(|it| width(it)).collect::<Vec<_>>();
            let mut names = head
                .iter()
                .zip(&self.head)
                .skip(1)
                .map(|(one, other)| column_name(one).zip(column_name(other)));
            return if head[0] == self.head[0]
                && names.all(|it| it.is_none_or(|(one, other)| one.eq_ignore_ascii_case(other)))
                && (!self.is_binary || widths(&head) == widths(&self.head))
            {
                Ok(())
            } else {
                Err(refusal(
                    "a table whose columns differ between replica sets; finish its ALTER TABLE",
                ))
            };
        }
        self.head.clone_from(&head);
        if self.order.is_some_and(Merged::has_sort_key) {
            let (count, has_definitions) = read_column_count(&head[0], self.capabilities)?;
            self.columns = count as usize - 1;
            let (mut first, mut reader) = (Vec::new(), PayloadReader::new(&head[0]));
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

    fn put_row(&mut self, row: &[u8]) -> Result<(), Malformed> {
        if self.rows < self.page.end() {
            self.rows += 1;
            match &self.widths {
                _ if self.rows <= self.page.offset => {}
                Some(widths) => self.put(&widths.pad(row)?),
                None => self.put(row),
            }
        }
        Ok(())
    }

    fn put(&mut self, payload: &[u8]) {
        self.sequence = put_packet(&mut self.out, self.sequence, payload);
    }
}

fn key(row: &[u8]) -> &[u8] {
    &row[row.iter().rposition(|it| *it == KEY_MARK).unwrap_or(0)..]
}

fn refusal(what: &str) -> RouterError {
    RouterError::construct(what)
}
