//! LOAD DATA LOCAL into a sharded keyspace: asks the client for the file, and inserts its rows in batches, all in one
//! transaction.

use std::io;

use tokio::time::timeout;
use vt_interpreter::{Changes, Servers, run_steps};
use vt_planner::load_data::{Batch, LoadData};
use vt_planner::sharding::{Column, Refusal, Step, StepKind};
use vt_sql::value::hex;
use vt_wire::Capabilities;
use vt_wire::packet::{HEADER_LENGTH, Header, PAYLOAD_LENGTH_MAX, put_packet};
use vt_wire::response::LOCAL_INFILE_BYTE;

use super::{Executor, Reply};
use crate::backend::Failure;
use crate::backend::sink::write_within;
use crate::catalog::StatementCatalog;
use crate::error::RouterError;

/// So much of the file becomes one INSERT.
const BATCH_BYTES: usize = 1 << 20;
/// MySQL's ER_CLIENT_LOCAL_FILES_DISABLED.
const LOCAL_FILES_DISABLED: u16 = 3948;

/// The file as it arrives.
struct Upload {
    bytes: Vec<u8>,
    is_complete: bool,
    /// An empty packet that follows a full one only ends that packet.
    was_full: bool,
    /// That of the packet that follows.
    sequence: u8,
}

impl Executor<'_> {
    pub(super) async fn load_data(
        &mut self,
        catalog: &mut StatementCatalog,
        sql: &[u8],
        sequence: u8,
    ) -> Result<Reply, Failure> {
        self.check_name_charset(sql)?;
        let mut load = LoadData::parse(sql, &self.state.lex)?;
        if !self.state.capabilities.contains(Capabilities::LOCAL_FILES) {
            return Err(Failure::Answer(RouterError::OfServer {
                code: LOCAL_FILES_DISABLED,
                sql_state: *b"42000",
                message: "Loading local data is disabled; this must be enabled on both the client and server sides".to_owned(),
            }));
        }
        self.describe_target(catalog, &mut load).await?;
        let mut wire = Vec::new();
        let mut upload = Upload {
            sequence: put_packet(
                &mut wire,
                sequence,
                &[&[LOCAL_INFILE_BYTE], &load.file[..]].concat(),
            ),
            bytes: Vec::new(),
            is_complete: false,
            was_full: false,
        };
        let limit = self.worker.client_write_time_max;
        write_within(self.client, &self.state.process, limit, &wire)
            .await
            .map_err(Failure::Client)?;
        let done = self
            .at_one_time(async |this| this.store_atomically(&mut load, &mut upload).await)
            .await;
        // A client reads no answer before it has sent all of its file.
        while !upload.is_complete && !matches!(done, Err(Failure::Client(_))) {
            upload.bytes.clear();
            self.receive(&mut upload).await?;
        }
        self.client.begin_answer();
        match done {
            Ok(changes) => Ok(Reply::Changed(changes, upload.sequence)),
            Err(Failure::Answer(error)) => Err(Failure::AnswerAfterPart(error, upload.sequence)),
            Err(failure) => Err(failure),
        }
    }

    async fn describe_target(
        &mut self,
        catalog: &mut StatementCatalog,
        load: &mut LoadData,
    ) -> Result<(), Failure> {
        let keyspace = match &load.keyspace {
            Some(name) => String::from_utf8_lossy(name).into_owned(),
            None => self.state.database_name().to_owned(),
        };
        self.resolve_table(catalog, (&keyspace, &load.table))
            .await?;
        let name = catalog.spelling(&keyspace, &load.table).into_owned();
        let shard = self.any_shard(catalog, &keyspace)?;
        let mut temporary = self.state.pins.temporary_tables.iter();
        let columns: Vec<Column> =
            match temporary.find(|it| it.keyspace == keyspace && it.name == name) {
                Some(table) => table.columns.clone(),
                None => {
                    let rows = self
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
        let charset = self
            .query_catalog(&shard, sql)
            .await?
            .into_iter()
            .flatten()
            .flatten()
            .next();
        Ok(load.complete(
            &columns,
            &String::from_utf8_lossy(&charset.unwrap_or_default()),
        )?)
    }

    async fn store_atomically(
        &mut self,
        load: &mut LoadData,
        upload: &mut Upload,
    ) -> Result<Changes, Failure> {
        let mut done;
        if self.begin_implicit(None).await? {
            done = self.store(load, upload).await;
            if done.is_ok() {
                self.state.stop_interrupts();
                done = self.commit_silently().await.and(done);
            }
        } else {
            done = self
                .undone_on_failure(async |this| this.store(load, upload).await)
                .await;
        }
        let was_implicit = self.end_implicit(done.is_err()).await;
        self.finish_write(done, was_implicit).await
    }

    async fn store(
        &mut self,
        load: &mut LoadData,
        upload: &mut Upload,
    ) -> Result<Changes, Failure> {
        let (mut total, mut rows_before) = (Changes::default(), 0);
        while !upload.is_complete {
            // What is left is the start of a line. Each attempt at a long line gets twice as much.
            let wanted = BATCH_BYTES.max(2 * upload.bytes.len());
            if upload.bytes.len() > self.shared.packet_length_max {
                return Err(
                    RouterError::ShardStatementTooLong(self.shared.packet_length_max).into(),
                );
            }
            while !upload.is_complete && upload.bytes.len() < wanted {
                self.receive(upload).await?;
            }
            let mut batch = load.batch(&upload.bytes, upload.is_complete);
            upload.bytes.drain(..batch.length);
            if batch.rows == 0 {
                continue;
            }
            let step = Step {
                what: StepKind::Statement(std::mem::take(&mut batch.sql)),
                counts: true,
                twice: false,
                inserts_one: false,
            };
            total.add(warnings(&batch, rows_before));
            total.add(run_steps(self, &[step], None).await?);
            rows_before += batch.rows;
        }
        Ok(total)
    }

    /// Adds one packet of the file.
    async fn receive(&mut self, upload: &mut Upload) -> Result<(), Failure> {
        loop {
            let input = self.client.input();
            if let Some(header) = Header::peek(input)
                && let Some(payload) = input.get(HEADER_LENGTH..HEADER_LENGTH + header.length)
            {
                upload.bytes.extend_from_slice(payload);
                upload.is_complete = header.length == 0 && !upload.was_full;
                upload.was_full = header.length == PAYLOAD_LENGTH_MAX;
                upload.sequence = header.sequence.wrapping_add(1);
                self.client.consume(HEADER_LENGTH + header.length);
                return Ok(());
            }
            let read = tokio::select! {
                biased;
                read = timeout(self.worker.client_write_time_max, self.client.fill()) => read,
                () = self.state.process.ended() => Ok(Ok(0)),
            };
            if !matches!(read, Ok(Ok(1..))) {
                return Err(Failure::Client(io::ErrorKind::ConnectionAborted.into()));
            }
        }
    }
}

/// Those of a server for lines with too few or too many fields.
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
