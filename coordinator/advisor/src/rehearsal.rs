//! The reads of a recording, for `vtctl workflow rehearse`. Their stand-ins would find no rows, so those that are
//! compared with a column give way to values from the table.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::{Kind, LexOptions, Traits, classify, value};

use crate::recording::{Recording, digest};
use crate::schema::Schema;
use crate::workload::{ColumnId, Statement};

/// The examples that are kept of each statement.
const EXAMPLES_MAX: usize = 3;

/// The recorded statements that differ only in their values.
#[derive(Debug, Default)]
pub struct Read {
    /// The statement without its values.
    pub text: String,
    pub count: u64,
    /// Whether it calls a stored function, which might write.
    pub calls_function: bool,
    examples: Vec<Statement>,
}

/// For each column that a read compares with a value, its values in some rows of the table. `None` is NULL.
pub type Wanted = BTreeMap<ColumnId, Vec<Option<Vec<u8>>>>;

/// The queries that use the keyspace's tables or views, the most frequent first.
pub fn reads(schema: &Schema, recording: &Recording) -> Vec<Read> {
    let mut all: BTreeMap<String, Read> = BTreeMap::new();
    for group in &recording.groups {
        let mut counted = BTreeSet::new();
        for sql in group.examples.iter().flatten() {
            let kind = classify(sql.as_bytes(), &LexOptions::default());
            if kind.kind != Kind::Select {
                continue;
            }
            let text = digest(sql);
            let read = all.entry(text.clone()).or_default();
            read.count += if counted.insert(text) { group.count } else { 0 };
            read.calls_function = kind.traits.contains(Traits::STORED_FUNCTION);
            if read.examples.len() < EXAMPLES_MAX {
                read.examples.push(Statement::of(sql, schema));
            }
        }
    }
    let is_view = |sql: &str| {
        let reach = vt_planner::ddl::Uses::of(sql.as_bytes());
        let mut views = schema.programs.all.iter().filter(|it| it.kind == "view");
        views.any(|it| reach.tables.contains(it.name.as_bytes()))
    };
    all.retain(|_, read| {
        read.examples
            .iter()
            .any(|it| !it.tables.is_empty() || is_view(&it.sql))
    });
    let mut all = Vec::from_iter(all.into_iter().map(|(text, read)| Read { text, ..read }));
    all.sort_by_key(|it| std::cmp::Reverse(it.count));
    all
}

impl Read {
    pub fn columns(&self) -> impl Iterator<Item = ColumnId> {
        let compared = self.examples.iter().flat_map(|it| &it.compared);
        compared.map(|it| it.0)
    }

    /// One of the examples with real values. Each `number` gives other ones.
    pub fn with_values(&self, number: usize, values: &Wanted) -> String {
        let example = &self.examples[number % self.examples.len()];
        let (sql, mut compared) = (&example.sql, example.compared.clone());
        compared.sort_by_key(|it| it.1.start);
        // Equal stand-ins were equal values. The columns of one table take theirs from the same row, but the further
        // values of a list from the next rows.
        let (mut chosen, mut uses) = (BTreeMap::new(), BTreeMap::new());
        let (mut text, mut copied) = (String::new(), 0);
        for (column, span) in compared {
            let (stand_in, all) = (&sql[span.start..span.end], values.get(&column));
            let Some(all) = all.filter(|it| !it.is_empty() && span.start >= copied) else {
                continue;
            };
            let value = chosen.entry(stand_in).or_insert_with(|| {
                let used = uses.entry(column).and_modify(|it| *it += 1).or_insert(0);
                let row = &all[(number * 7919 + *used) % all.len()];
                row.as_ref()
                    .map_or(stand_in.to_owned(), |it| literal(it, stand_in))
            });
            text.extend([&sql[copied..span.start], " ", value, " "]);
            copied = span.end;
        }
        text + &sql[copied..]
    }
}

/// A number stays a number, because MySQL compares a string with a number differently.
fn literal(value: &[u8], stand_in: &str) -> String {
    match std::str::from_utf8(value) {
        Ok(text)
            if stand_in.parse::<f64>().is_ok()
                && text.bytes().all(|it| b"0123456789.-".contains(&it))
                && text.parse::<f64>().is_ok() =>
        {
            text.to_owned()
        }
        Ok(_) => value::string("utf8mb4", value),
        Err(_) => format!("x'{}'", value::hex(value)),
    }
}

#[cfg(test)]
mod tests {
    use vt_planner::sharding::Column;

    use super::*;
    use crate::{Recorder, Table};

    #[test]
    fn reads_get_their_values_from_one_row_and_writes_are_left_out() {
        let table = Table {
            name: "t".to_owned(),
            columns: vec![
                Column::of_type("id", "int", "int"),
                Column::of_type("name", "text", "text"),
            ],
            ..Table::default()
        };
        let schema = Schema {
            tables: vec![table],
            ..Schema::default()
        };
        let mut recorder = Recorder::new("shop");
        let query = "SELECT 5 FROM t WHERE id IN (77, 78) AND name = 'x' LIMIT 3";
        recorder.add(
            ["DELETE FROM t", "SELECT @@version", query]
                .map(str::to_owned)
                .into(),
        );
        let [read] = &reads(&schema, &recorder.recording)[..] else {
            panic!("there must be one read");
        };
        let column = |values: [&str; 2]| values.map(|it| Some(it.into())).to_vec();
        let values = Wanted::from([((0, 0), column(["1", "2"])), ((0, 1), column(["'", "b"]))]);
        assert_eq!(
            read.with_values(0, &values),
            format!(
                "SELECT 5 FROM t WHERE id IN ( 1 ,  2 ) AND name =  {}  LIMIT 3",
                value::string("utf8mb4", b"'")
            )
        );
    }
}
