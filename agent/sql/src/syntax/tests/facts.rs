//! Checks the derived "column has value" facts against a real server: removing the rows that violate one must not
//! change the result. Each query runs unchanged, and once per fact with only the rows that satisfy it.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::names::known;
use super::parse_in;
use super::server::{Server, answers};
use crate::syntax::names::{ColumnName, Names, Source, Value};

/// SQL that fills the test tables with every combination of a few values and NULL.
fn rows() -> String {
    let mut text = String::from("delete from t1; delete from t2; delete from t3;");
    for table in ["t1", "t2", "t3"] {
        let values = ["1", "2", "3", "null"];
        let rows = values
            .iter()
            .flat_map(|one| values.map(|other| format!("({one}, {other})")));
        let rows: Vec<_> = rows.collect();
        let _ = write!(text, " insert into {table} values {};", rows.join(", "));
    }
    text
}

/// A pseudo-random number generator with the same sequence in every run.
struct Choices(u64);

impl Choices {
    fn of<'a>(&mut self, list: &[&'a str]) -> &'a str {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        list[(self.0 >> 33) as usize % list.len()]
    }

    fn query(&mut self) -> String {
        const JOINS: [&str; 5] = [
            "join",
            "left join",
            "right join",
            "left join",
            "straight_join",
        ];
        const TERMS: [&str; 14] = [
            "x.a = 1",
            "x.b = y.b",
            "y.c in (1, 2)",
            "y.b = 2",
            "x.a = y.c",
            "(x.a = 1 or y.c = 2)",
            "not x.b = 1",
            "x.a is null",
            "y.c <=> null",
            "exists (select 1 from t3 i where i.c = y.c and i.d = 1)",
            "x.a not in (select i.c from t2 i where i.b = x.b and i.c = 3)",
            "(x.a, y.b) = (2, 3)",
            "(select count(*) from t2 i join t3 j on i.c = j.c where i.b = x.b and j.d = 2) = 1",
            "2 = x.b",
        ];
        const LAST: [&str; 6] = [
            "z.c = y.c",
            "z.c = x.a and z.d = 1",
            "z.d = y.b and y.b = 1",
            "z.c = 3",
            "z.d = x.b or z.d = 2",
            "x.a = 3",
        ];
        let mut query = format!(
            "select * from t1 x {} t2 y on {} and {}",
            self.of(&JOINS),
            self.of(&TERMS),
            self.of(&TERMS)
        );
        match self.of(&["", "", "on", "using", "nested"]) {
            "on" => {
                let _ = write!(query, " {} t3 z on {}", self.of(&JOINS), self.of(&LAST));
            }
            "using" => {
                let join = self.of(&["left join", "right join", "join"]);
                query = format!("select * from t1 x join t2 y using (b) {join} t3 z using (c)");
            }
            "nested" => {
                query = format!(
                    "select * from t1 x {} (t2 y {} t3 z on {}) on {}",
                    self.of(&JOINS),
                    self.of(&JOINS),
                    self.of(&["z.c = y.c", "y.c = 1", "z.d = 2 and y.b = z.d"]),
                    self.of(&TERMS)
                );
            }
            _ => {}
        }
        let first = self.of(&["", " where", " where"]);
        if !first.is_empty() {
            let _ = write!(query, " where {} and {}", self.of(&TERMS), self.of(&TERMS));
        }
        query
    }
}

/// One variant of the query for each derived "column has value" fact, with the table filtered to the matching rows.
fn without_other_rows(sql: &str) -> Vec<String> {
    let known = known("t1(a, b) t2(b, c) t3(c, d)");
    let tree = parse_in(sql, "").unwrap();
    let names = Names::of(&tree, sql.as_bytes(), &known);
    let text = |span: crate::Span| &sql[span.start..span.end];
    let stored = |column: ColumnName| match names.table(column.table).source {
        Source::Stored { name, .. } => text(name),
        _ => panic!("{sql}"),
    };
    let mut texts = Vec::new();
    for fact in &names.facts {
        let column = text(fact.column.name);
        let rows = match fact.value {
            Value::Constant(value) => format!("{column} = {}", text(tree.span(value))),
            Value::OneOf(list) => format!("{column} in {}", text(tree.span(list))),
            Value::Column(other) => {
                format!(
                    "{column} in (select {} from {})",
                    text(other.name),
                    stored(other)
                )
            }
        };
        let table = names.table(fact.column.table);
        let span = tree.span(table.node);
        let alias = table.alias.map_or("", text);
        texts.push(format!(
            "{}(select * from {} where {rows}) {alias}{}",
            &sql[..span.start],
            stored(fact.column),
            &sql[span.end..]
        ));
    }
    texts
}

pub fn check_facts(server: &Server) {
    let mut choices = Choices(7);
    let mut questions = vec![rows()];
    let mut original = BTreeMap::new();
    for _ in 0..1_000 {
        let query = choices.query();
        let first = questions.len();
        questions.push(query.clone());
        for text in without_other_rows(&query) {
            original.insert(questions.len(), first);
            questions.push(text);
        }
    }
    let ended = questions.iter().map(|question| format!("{question};"));
    let answers: Vec<Vec<String>> = answers(server, ended)
        .iter()
        .map(|answer| {
            let mut lines: Vec<_> = answer.lines().map(str::to_owned).collect();
            lines.sort_unstable();
            lines
        })
        .collect();
    assert_eq!(answers.len(), questions.len());
    let refused = answers
        .iter()
        .filter(|lines| lines.iter().any(|line| line.starts_with("Error")));
    println!("{} facts, {} refused", original.len(), refused.count());
    let mut wrong = Vec::new();
    for (changed, first) in original {
        if answers[changed] != answers[first] {
            wrong.push(format!("{}\n  {}", questions[first], questions[changed]));
        }
    }
    assert!(
        wrong.is_empty(),
        "{} differ:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}
