//! LOAD DATA LOCAL into a sharded keyspace: asks the client for the file, and stores its rows in batches, all in one
//! transaction.

use std::io;

use tokio::time::timeout;
use vt_interpreter::{Changes, Servers, run_steps, template};
use vt_planner::load_data::{Batch, LoadData, ShardFile};
use vt_planner::sharding::{Column, Refusal, StepKind, WriteStep};
use vt_sql::value::hex;
use vt_wire::Capabilities;
use vt_wire::packet::{HEADER_LENGTH, Header, PAYLOAD_LENGTH_MAX, put_packet};
use vt_wire::response::LOCAL_INFILE_BYTE;

use super::spelling::check_name_charset;
use super::undo::Undo;
use super::{Executor, Reply};
use crate::analysis::analyse;
use crate::backend::Failure;
use crate::backend::internal::without_error;
use crate::backend::sink::write_within;
use crate::catalog::StatementCatalog;
use crate::error::RouterError;
use crate::observe::metrics::QueryKind;

/// This many bytes of the file are stored at a time.
const BATCH_BYTES: usize = 1 << 20;
/// MySQL's ER_CLIENT_LOCAL_FILES_DISABLED.
const LOCAL_FILES_DISABLED: u16 = 3948;

/// The file as it arrives.
struct Upload {
    load: LoadData,
    bytes: Vec<u8>,
    is_complete: bool,
    /// Whether the last packet had the maximum length. An empty packet after it does not end the file.
    was_full: bool,
    /// The sequence id of the next packet.
    sequence: u8,
}

pub(super) async fn load_data(
    executor: &mut Executor<'_>,
    catalog: &mut StatementCatalog,
    sql: &[u8],
    sequence: u8,
) -> Result<Reply, Failure> {
    check_name_charset(executor.state, sql)?;
    let mut load = LoadData::parse(sql, &executor.state.common.lex)?;
    if !executor.state.has_capability(Capabilities::LOCAL_FILES) {
        return Err(Failure::Answer(RouterError::of_server(
            LOCAL_FILES_DISABLED,
            b"42000",
            "Loading local data is disabled; this must be enabled on both the client and server sides",
        )));
    }
    describe_target(executor, catalog, &mut load).await?;
    let mut wire = Vec::new();
    let request = [&[LOCAL_INFILE_BYTE], &load.file[..]].concat();
    let mut upload = Upload {
        sequence: put_packet(&mut wire, sequence, &request),
        bytes: Vec::new(),
        is_complete: false,
        was_full: false,
        load,
    };
    let limit = executor.worker.client_write_time_max;
    write_within(executor.client, &executor.state.process, limit, &wire)
        .await
        .map_err(Failure::Client)?;
    let done = executor
        .at_one_time(async |it| upload.store_atomically(it).await)
        .await;
    // The client reads no response until it has sent the whole file, so discard the rest.
    while !upload.is_complete && !matches!(done, Err(Failure::Client(_))) {
        upload.bytes.clear();
        upload.receive(executor).await?;
    }
    executor.client.begin_answer();
    match done {
        Ok(changes) => Ok(Reply::Changed(changes, upload.sequence)),
        Err(Failure::Answer(error)) => Err(Failure::AnswerAfterPart(error, upload.sequence)),
        Err(failure) => Err(failure),
    }
}

async fn describe_target(
    executor: &mut Executor<'_>,
    catalog: &mut StatementCatalog,
    load: &mut LoadData,
) -> Result<(), Failure> {
    let keyspace = match &load.keyspace {
        Some(name) => String::from_utf8_lossy(name).into_owned(),
        None => executor.state.database_name().to_owned(),
    };
    executor
        .resolve_table(catalog, (&keyspace, &load.table))
        .await?;
    let name = catalog.spelling(&keyspace, &load.table).into_owned();
    let shard = executor.any_shard(catalog, &keyspace)?;

    let columns: Vec<Column> = match executor.state.pins.temporary_table(&keyspace, &name) {
        Some(table) => table.columns.clone(),
        None => {
            let rows = executor
                .query_catalog(&shard, Column::query(&shard.schema, &load.table))
                .await?;
            rows.into_iter().filter_map(Column::of_row).collect()
        }
    };
    if columns.is_empty() {
        let table = String::from_utf8_lossy(&load.table).into_owned();
        return Err(Refusal::UnknownTable { keyspace, table }.into());
    }
    let sql = format!(
        "SELECT CAST(default_character_set_name AS BINARY) FROM information_schema.schemata WHERE schema_name = 0x{} LIMIT 1",
        hex(shard.schema.as_bytes())
    );
    let charset = executor.query_catalog(&shard, sql).await?.concat().pop();
    let charset = charset.flatten().unwrap_or_default();
    load.complete(&columns, &String::from_utf8_lossy(&charset))?;
    load.find_key(catalog, &columns);
    Ok(())
}

impl Upload {
    async fn store_atomically(&mut self, executor: &mut Executor<'_>) -> Result<Changes, Failure> {
        let mut done;
        if executor.begin_implicit(None).await? {
            done = self.store(executor).await;
            if done.is_ok() {
                executor.state.stop_interrupts();
                done = executor.commit_silently().await.and(done);
            }
        } else {
            done = Undo { executor }
                .statement(async |it| self.store(it).await)
                .await;
        }
        let was_implicit = executor.end_implicit(done.is_err()).await;
        executor.finish_write(done, was_implicit).await
    }

    async fn store(&mut self, executor: &mut Executor<'_>) -> Result<Changes, Failure> {
        let (mut total, mut rows_before) = (Changes::default(), 0);
        while !self.is_complete {
            // The buffer holds an incomplete line. Double it before parsing again, so long lines need few attempts.
            let wanted = BATCH_BYTES.max(2 * self.bytes.len());
            let limit = executor.shared.packet_length_max;
            if self.bytes.len() > limit {
                return Err(RouterError::ShardStatementTooLong(limit).into());
            }
            while !self.is_complete && self.bytes.len() < wanted {
                self.receive(executor).await?;
            }
            let skipped = self.load.skip_lines(&self.bytes, self.is_complete);
            self.bytes.drain(..skipped);
            if let Some((files, rows)) = self.take_shard_files(executor).await? {
                for file in files {
                    total.add(self.load_file(executor, &file, rows_before).await?);
                }
                rows_before += rows;
                continue;
            }
            let batch = self.load.batch(&self.bytes, self.is_complete);
            self.bytes.drain(..batch.length);
            total.add(warnings(&batch, rows_before));
            rows_before += batch.rows;
            total.add(insert(executor, batch).await?);
        }
        Ok(total)
    }

    /// Divides the complete lines among the shards, if they need no planning. Returns their number, too.
    async fn take_shard_files(
        &mut self,
        executor: &mut Executor<'_>,
    ) -> Result<Option<(Vec<ShardFile>, u64)>, Failure> {
        let Some(keyed) = self.load.keyed_lines(&self.bytes, self.is_complete) else {
            return Ok(None);
        };
        let analysis = analyse(&keyed.sample, &executor.state.common.lex)?;
        let Some(mut catalog) = executor.catalog_for(&analysis) else {
            return Ok(None);
        };
        catalog.is_inner_query = true;
        executor.complete(&mut catalog);
        let Some(plan) = template(executor, &mut catalog, &keyed.sample).await? else {
            return Ok(None);
        };
        let files = self
            .load
            .shard_files((&self.bytes, &keyed), &plan, &catalog);
        if files.is_some() {
            self.bytes.drain(..keyed.length);
        }
        Ok(files.map(|files| (files, keyed.count())))
    }

    async fn load_file(
        &mut self,
        executor: &mut Executor<'_>,
        file: &ShardFile,
        rows_before: u64,
    ) -> Result<Changes, Failure> {
        executor.state.check_interrupt()?;
        let statement = executor.statement_of(file.part.clone())?;
        let mut request = executor.request_for(&statement)?;
        request.file = Some(file.bytes[..].into());
        let answer = executor.run_kept(&mut request, QueryKind::write).await?;
        if answer.0.error == Some(LOCAL_FILES_DISABLED) {
            self.load.forget_key();
            return insert(executor, self.load.batch(&file.bytes, true)).await;
        }
        let mut changes = executor
            .changes_of(statement, without_error(answer)?)
            .await?;
        let conditions = changes.conditions.iter_mut();
        for message in conditions.filter_map(|it| it.last_mut()?.as_mut()) {
            file.renumber(message, rows_before);
        }
        Ok(changes)
    }

    /// Receives one packet of the file.
    async fn receive(&mut self, executor: &mut Executor<'_>) -> Result<(), Failure> {
        loop {
            let input = executor.client.input();
            if let Some(header) = Header::peek(input)
                && let Some(payload) = input.get(HEADER_LENGTH..HEADER_LENGTH + header.length)
            {
                self.bytes.extend_from_slice(payload);
                self.is_complete = header.length == 0 && !self.was_full;
                self.was_full = header.length == PAYLOAD_LENGTH_MAX;
                self.sequence = header.sequence.wrapping_add(1);
                executor.client.consume(HEADER_LENGTH + header.length);
                return Ok(());
            }
            let read = tokio::select! {
                biased;
                read = timeout(executor.worker.client_write_time_max, executor.client.fill()) => read,
                () = executor.state.process.ended() => Ok(Ok(0)),
            };
            if !matches!(read, Ok(Ok(1..))) {
                return Err(Failure::Client(io::ErrorKind::ConnectionAborted.into()));
            }
        }
    }
}

async fn insert(executor: &mut Executor<'_>, batch: Batch) -> Result<Changes, Failure> {
    if batch.rows == 0 {
        return Ok(Changes::default());
    }
    let step = WriteStep::new(StepKind::Statement(batch.sql), true);
    run_steps(executor, &[step], None).await
}

/// The warnings that MySQL gives for lines with too few or too many fields.
fn warnings(batch: &Batch, rows_before: u64) -> Changes {
    let short = batch
        .short_rows
        .iter()
        .map(|row| (row, "1261", "doesn't contain data for all columns"));
    let long = batch.long_rows.iter().map(|row| {
        (
            row,
            "1262",
            "was truncated; it contained more data than there were input columns",
        )
    });
    let conditions = short.chain(long).map(|(row, code, text)| {
        let fields = [
            "Warning".to_owned(),
            code.to_owned(),
            format!("Row {} {text}", rows_before + row),
        ];
        fields.map(|it| Some(it.into_bytes())).to_vec()
    });
    Changes::of_warnings(conditions.collect())
}
