//! A result set that the planner computes itself, without a server.

/// A result set of column names and text values.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rows {
    pub columns: Vec<String>,
    /// The values of each row. `None` is NULL.
    pub rows: Vec<Vec<Option<Vec<u8>>>>,
}

impl Rows {
    pub(crate) fn new(columns: &[&str]) -> Self {
        Rows {
            columns: columns.iter().map(|it| (*it).to_owned()).collect(),
            rows: Vec::new(),
        }
    }

    pub(crate) fn push<T: Into<Vec<u8>>>(&mut self, values: impl IntoIterator<Item = T>) {
        let row = values.into_iter().map(|it| Some(it.into()));
        self.rows.push(row.collect());
    }
}
