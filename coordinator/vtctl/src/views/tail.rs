//! Formats the lost transactions of a saved binary log fragment, as text and as JSON.

use serde::{Serialize, Serializer};
use serde_json::Value;

/// Longer values are truncated in the text output. The JSON output has them in full.
const VALUE_LENGTH_MAX: usize = 200;

/// A row's values by column name. Columns are called @1, @2 and so on if the binary log has no names.
#[derive(Clone, Debug, PartialEq)]
pub struct Row(pub Vec<(String, Value)>);

/// Writes each named column under its number (`@1`) too, for existing scripts that expect only numbers.
impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut entries = self.0.clone();
        if entries.iter().any(|(name, _)| !name.starts_with('@')) {
            for (index, (_, value)) in self.0.iter().enumerate() {
                let number = format!("@{}", index + 1);
                if self.0.iter().all(|(name, _)| *name != number) {
                    entries.push((number, value.clone()));
                }
            }
        }
        serializer.collect_map(entries)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Update {
    pub before: Row,
    pub after: Row,
}

/// A change in a lost transaction: rows of one table, or a statement.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "operation", rename_all = "snake_case")]
pub enum Change {
    Statement {
        database: String,
        sql: String,
    },
    Insert {
        database: String,
        table: String,
        rows: Vec<Row>,
    },
    Update {
        database: String,
        table: String,
        rows: Vec<Update>,
    },
    Delete {
        database: String,
        table: String,
        rows: Vec<Row>,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Transaction {
    pub gtid: String,
    /// When the transaction would have been committed, in UTC and RFC 3339 format.
    pub committed: Option<String>,
    pub changes: Vec<Change>,
}

/// The lost transactions saved on a host, up to the requested limits.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Tail {
    pub tablet: String,
    pub directory: String,
    pub gtids: String,
    pub transactions: Vec<Transaction>,
    /// The number of transactions omitted because of the limits.
    pub transactions_left_out: u64,
    pub rows_left_out: u64,
    /// The explanation, if vtctl cannot read the rest of the log, or the log ends in the middle of a transaction.
    pub incomplete: Option<String>,
}

/// Formats the transactions as text, each followed by its changes.
pub fn text(tail: &Tail) -> String {
    let mut lines = Vec::new();
    for transaction in &tail.transactions {
        let committed = transaction.committed.as_deref().unwrap_or("-");
        lines.push(format!("{}  {committed}", transaction.gtid));
        for change in &transaction.changes {
            change.list(&mut lines);
        }
    }
    if tail.transactions_left_out > 0 || tail.rows_left_out > 0 {
        lines.push(format!(
            "not shown: {} more transactions, and {} rows of those above; raise --transactions or --rows",
            tail.transactions_left_out, tail.rows_left_out
        ));
    }
    if let Some(why) = &tail.incomplete {
        lines.push(format!("incomplete: {why}"));
    }
    lines.join("\n")
}

impl Change {
    fn list(&self, lines: &mut Vec<String>) {
        match self {
            Change::Statement { database, sql } => {
                let place = match database.as_str() {
                    "" => String::new(),
                    database => format!(" in {database}"),
                };
                lines.push(format!("  statement{place}: {sql}"));
            }
            Change::Insert {
                database,
                table,
                rows,
            } => {
                lines.push(format!("  insert into {database}.{table}"));
                lines.extend(rows.iter().map(|row| format!("    {}", row.text())));
            }
            Change::Update {
                database,
                table,
                rows,
            } => {
                lines.push(format!("  update {database}.{table}"));
                for Update { before, after } in rows {
                    lines.push(format!("    from {}", before.text()));
                    lines.push(format!("      to {}", after.text()));
                }
            }
            Change::Delete {
                database,
                table,
                rows,
            } => {
                lines.push(format!("  delete from {database}.{table}"));
                lines.extend(rows.iter().map(|row| format!("    {}", row.text())));
            }
        }
    }
}

impl Row {
    fn text(&self) -> String {
        let columns = self.0.iter();
        let columns = columns.map(|(name, value)| format!("{name} = {}", short(value)));
        columns.collect::<Vec<_>>().join(", ")
    }
}

fn short(value: &Value) -> String {
    let text = value.to_string();
    let length = text.chars().count();
    if length <= VALUE_LENGTH_MAX {
        return text;
    }
    let start: String = text.chars().take(VALUE_LENGTH_MAX).collect();
    format!("{start}... ({length} characters)")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn row(values: &[Value]) -> Row {
        let named = (1..).zip(values);
        Row(named
            .map(|(at, it)| (format!("@{at}"), it.clone()))
            .collect())
    }

    #[test]
    fn json_rows_list_each_value_under_both_column_name_and_column_number() {
        let named = Row(vec![
            ("id".to_owned(), json!(7)),
            ("name".to_owned(), json!("a")),
        ]);
        let both = json!({"id": 7, "name": "a", "@1": 7, "@2": "a"});
        assert_eq!(serde_json::to_value(&named).unwrap(), both);
        assert_eq!(named.text(), "id = 7, name = \"a\"");
        let numbered = serde_json::to_string(&row(&[json!(7)])).unwrap();
        assert_eq!(numbered, r#"{"@1":7}"#);
    }

    #[test]
    fn the_text_output_lists_every_change_and_says_what_was_omitted() {
        let (database, table) = ("shop".to_owned(), "orders".to_owned());
        let tail = Tail {
            tablet: "zone1-100".to_owned(),
            directory: "3-uuid".to_owned(),
            gtids: "uuid:5-7".to_owned(),
            transactions: vec![Transaction {
                gtid: "uuid:5".to_owned(),
                committed: Some("2026-01-01T00:00:00Z".to_owned()),
                changes: vec![
                    Change::Statement {
                        database: database.clone(),
                        sql: "CREATE TABLE t (i INT)".to_owned(),
                    },
                    Change::Update {
                        database,
                        table,
                        rows: vec![Update {
                            before: row(&[json!(1), json!("a'b")]),
                            after: row(&[json!(1), json!("x".repeat(300))]),
                        }],
                    },
                ],
            }],
            transactions_left_out: 2,
            rows_left_out: 9,
            incomplete: None,
        };
        let shown = text(&tail);
        let long = format!("\"{}... (302 characters)", "x".repeat(199));
        let expected = format!(
            "uuid:5  2026-01-01T00:00:00Z\n  statement in shop: CREATE TABLE t (i INT)\n  update shop.orders\n    \
             from @1 = 1, @2 = \"a'b\"\n      to @1 = 1, @2 = {long}\n\
             not shown: 2 more transactions, and 9 rows of those above; raise --transactions or --rows"
        );
        assert_eq!(shown, expected);
        let as_json = serde_json::to_value(&tail).unwrap();
        let update = &as_json["transactions"][0]["changes"][1];
        assert_eq!(update["operation"], "update");
        assert_eq!(update["rows"][0]["before"]["@2"], "a'b");
    }
}
