//! Copies a table's rows into a table with the same definition on another server. `vt_sql::value` encodes the
//! values.

use std::time::Duration;

use vt_client::{Connection, QUERY_TIME_MAX, within};
use vt_sql::base_table::NOT_A_VIEW;
use vt_sql::value::{Form, Value, string};
use vt_store::Progress;

use crate::{
    error::{BackupError, Result},
    server::Queries as _,
    tables::{Column, Table},
};
use vt_sql::splice::quoted_name;

/// Each INSERT is a transaction that the replicas must acknowledge, so it stays small.
const INSERT_LENGTH: usize = 1 << 20;
/// If a row is too long for one INSERT, its values of at least this length are first sent into user variables.
const AHEAD_LENGTH_MIN: usize = 256;
pub(crate) const STEP_TIME_MAX: Duration = Duration::from_secs(600);

/// Writes rows to the target server.
struct Writer<'a> {
    server: &'a mut Connection,
    /// The table that the rows come from.
    source: &'a Table,
    packet_length_max: usize,
    insert: String,
    /// The length of the INSERT statement without rows.
    head_length: usize,
    has_other_zone: bool,
    progress: &'a Progress,
}

/// Which rows of a table are copied.
#[derive(Clone, Copy)]
pub struct Rows<'a> {
    /// What follows the table's name in the SELECT: an index hint, and perhaps a WHERE clause.
    pub clauses: &'a str,
    /// Whether they replace the target's rows that have the same value in a unique key. Otherwise that is an error.
    pub replace: bool,
}

impl Rows<'_> {
    pub const ALL: Self = Self {
        clauses: NOT_A_VIEW,
        replace: false,
    };
}

/// The copy of one table. Until it is done, the source's connection is in the middle of a result.
pub struct RowCopy {
    from: Table,
    columns: Vec<Column>,
    forms: Vec<Form>,
    /// The INSERT without rows.
    head: String,
    packet_length_max: usize,
    pub is_done: bool,
    /// Whether the target session's time zone differs from the source session's, which is UTC.
    pub(crate) has_other_zone: bool,
}

impl RowCopy {
    /// Starts the copy. `columns` must list the table's non-generated columns.
    pub async fn begin(
        (source, from): (&mut Connection, &Table),
        (target, to): (&mut Connection, &Table),
        columns: Vec<Column>,
        rows: Rows<'_>,
    ) -> Result<Self> {
        let names: Vec<_> = columns.iter().map(|it| quoted_name(&it.name)).collect();
        let forms: Vec<_> = columns.iter().map(|it| Form::as_stored(&it.kind)).collect();
        let list = forms.iter().zip(&names).map(|(form, it)| form.select(it));
        // The extra `0` keeps the SELECT valid for a table that has only generated columns.
        let list: Vec<_> = list.chain(["0".into()]).collect();
        let limit = target
            .texts("SELECT @@max_allowed_packet", QUERY_TIME_MAX)
            .await?;
        let select = format!("SELECT {} FROM {from} {}", list.join(", "), rows.clauses);
        let verb = if rows.replace { "REPLACE" } else { "INSERT" };
        within(STEP_TIME_MAX, source.begin_query(select.as_bytes())).await?;
        Ok(Self {
            from: from.clone(),
            columns,
            forms,
            head: format!("{verb} INTO {to} ({}) VALUES ", names.join(", ")),
            packet_length_max: limit
                .first()
                .and_then(|[it]| it.parse().ok())
                .unwrap_or(INSERT_LENGTH),
            is_done: false,
            has_other_zone: false,
        })
    }

    /// Reads the rest of the source's result, so that its connection can be used again.
    pub(crate) async fn abandon(self, source: &mut Connection) -> Result<()> {
        let width = self.forms.len() + 1;
        while !self.is_done
            && within(STEP_TIME_MAX, source.next_row(width))
                .await?
                .is_some()
        {}
        Ok(())
    }

    /// Copies as many rows as fit into one INSERT, and returns their number.
    pub async fn step(
        &mut self,
        source: &mut Connection,
        target: &mut Connection,
        progress: &Progress,
    ) -> Result<u64> {
        let mut writer = Writer {
            server: target,
            source: &self.from,
            packet_length_max: self.packet_length_max,
            head_length: self.head.len(),
            has_other_zone: self.has_other_zone,
            insert: self.head.clone(),
            progress,
        };
        let mut count = 0;
        while let Some(row) = within(STEP_TIME_MAX, source.next_row(self.forms.len() + 1)).await? {
            let fields = self.forms.iter().zip(&row).zip(&self.columns);
            let values = fields.map(|((form, field), column)| {
                let value = form.read(field.as_deref());
                value.map_err(|reason| not_carried(&self.from, &column.name, &reason))
            });
            let values: Vec<_> = values.collect::<Result<_>>()?;
            writer.add(&values, &self.columns).await?;
            count += 1;
            if writer.insert.len() == writer.head_length {
                return Ok(count);
            }
        }
        self.is_done = true;
        writer.flush().await.map(|()| count)
    }
}

fn not_carried(table: &Table, column: &str, reason: &dyn std::fmt::Display) -> BackupError {
    BackupError::Copy(format!(
        "column {column} of {table} cannot be copied unchanged: it has {reason}. \
         A clone and `vtctl restore replica-set` keep every value, because they copy files"
    ))
}

impl Writer<'_> {
    async fn add(&mut self, values: &[Value<'_>], columns: &[Column]) -> Result<()> {
        // Leave room: hexadecimal doubles a value's length, and the INSERT may already contain other rows.
        let length_max = INSERT_LENGTH.min(self.packet_length_max / 4);
        let payloads = values.iter().filter_map(Value::payload);
        let is_long = payloads.map(<[u8]>::len).sum::<usize>() > length_max / 2;
        let mut literals = Vec::new();
        for (at, (value, column)) in values.iter().zip(columns).enumerate() {
            literals.push(match value.payload() {
                Some(payload) if is_long && payload.len() >= AHEAD_LENGTH_MIN => {
                    let variable = format!("@v{at}");
                    self.send_ahead(&variable, payload, column).await?;
                    value.of_variable(&variable)
                }
                _ => match value {
                    Value::Temporal(_, time)
                        if self.has_other_zone
                            && column.kind == "timestamp"
                            && !time.starts_with("0000") =>
                    {
                        format!("'{time}+00:00'")
                    }
                    _ => value.literal(),
                },
            });
        }
        let row = format!("({}),", literals.join(","));
        if self.insert.len() + row.len() >= self.packet_length_max {
            self.flush().await?;
        }
        if self.insert.len() + row.len() >= self.packet_length_max {
            let lengths = literals.iter().map(String::len).zip(columns);
            let longest = lengths.max_by_key(|it| it.0);
            return Err(self.too_long(longest.map_or("", |it| &it.1.name), row.len()));
        }
        self.insert.push_str(&row);
        if is_long || self.insert.len() >= length_max {
            self.flush().await
        } else {
            Ok(())
        }
    }

    async fn send_ahead(&mut self, variable: &str, payload: &[u8], column: &Column) -> Result<()> {
        // Refuse a value longer than `max_allowed_packet`: the CONCAT that joins its pieces would return NULL.
        if payload.len() > self.packet_length_max {
            return Err(self.too_long(&column.name, payload.len()));
        }
        let mut before = "_binary ''";
        for piece in payload.chunks(self.packet_length_max / 4) {
            let sql = format!(
                "SET {variable} = CONCAT({before}, {})",
                string("binary", piece)
            );
            self.server.query(&sql, STEP_TIME_MAX).await?;
            self.progress.advance(piece.len() as u64);
            before = variable;
        }
        Ok(())
    }

    fn too_long(&self, column: &str, length: usize) -> BackupError {
        let reason = format!(
            "a value of {length} bytes, but the primary's max_allowed_packet is {}; increase that setting",
            self.packet_length_max
        );
        not_carried(self.source, column, &reason)
    }

    async fn flush(&mut self) -> Result<()> {
        if self.insert.len() > self.head_length {
            self.insert.pop();
            self.server.query(&self.insert, STEP_TIME_MAX).await?;
            self.progress.advance(self.insert.len() as u64);
            self.insert.truncate(self.head_length);
        }
        Ok(())
    }
}
