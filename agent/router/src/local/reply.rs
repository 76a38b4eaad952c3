//! The answers that the router builds itself, before they become packets.

use vt_interpreter::{Changes, Row};
use vt_planner::vitess::Rows;
use vt_wire::result_set::{Column, TextResult};

pub enum LocalReply {
    /// A plain OK.
    Done,
    /// The OK of USE, which names the new database.
    Selected,
    /// An OK that leaves the session's diagnostics as they are.
    Counted {
        affected_rows: u64,
        warnings: u16,
    },
    /// An OK whose counts and warnings the next statement may ask for.
    Changed(Changes),
    Rows(TextResult),
    /// A server's answer, perhaps edited.
    Packets(Vec<u8>),
}

impl LocalReply {
    pub(super) fn rows(columns: Vec<Column>, rows: Vec<Row>) -> Self {
        Self::Rows(TextResult { columns, rows })
    }

    pub(super) fn value(column: Column, value: impl ToString) -> Self {
        Self::rows(vec![column], vec![vec![Some(value.to_string().into())]])
    }
}

impl From<Rows> for LocalReply {
    fn from(table: Rows) -> Self {
        let columns = table.columns.iter().map(|it| Column::text(it.as_bytes()));
        Self::rows(columns.collect(), table.rows)
    }
}
