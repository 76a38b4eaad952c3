//! Checks precedence and name resolution against a real server: a query and the form that our tree gives it must have
//! the same result. VT_PRECEDENCE may name a file with more expressions, one on each line, whose first two fields are
//! `sql_mode` and the SQL.

use std::fmt::Write as _;

use super::grouping::grouped;
use super::names::known;
use super::parse_in;
use super::server::{Server, ask_for_groups};
use crate::syntax::names::{Names, Owner, Source};

const MODES: [&str; 4] = [
    "",
    "PIPES_AS_CONCAT",
    "HIGH_NOT_PRECEDENCE",
    "PIPES_AS_CONCAT,HIGH_NOT_PRECEDENCE",
];

/// The infix operators. The prefix and postfix operators follow below.
const INFIX: [&str; 33] = [
    "or",
    "||",
    "xor",
    "and",
    "&&",
    "=",
    "<=>",
    ">=",
    "<>",
    "like",
    "not like",
    "regexp",
    "not rlike",
    "sounds like",
    "|",
    "&",
    "<<",
    ">>",
    "+",
    "-",
    "*",
    "/",
    "div",
    "%",
    "mod",
    "^",
    "in (d) or",
    "between d and",
    "is null and",
    "not between d and",
    "member of (d) =",
    "= binary",
    "< not",
];
const PREFIX: [&str; 9] = [
    "not",
    "!!",
    "!",
    "-",
    "+",
    "~",
    "binary",
    "@x :=",
    "interval 1 day +",
];
const POSTFIX: [&str; 9] = [
    "is null",
    "is not true",
    "is unknown",
    "in (d, e)",
    "not in (d)",
    "collate utf8mb4_bin",
    "like d escape 'x'",
    "= any (select 1)",
    "+ interval 1 day",
];

fn expressions() -> Vec<(String, String)> {
    let mut texts = Vec::new();
    for first in INFIX {
        texts.extend(INFIX.map(|second| format!("a {first} b {second} c")));
        texts.extend(PREFIX.map(|prefix| format!("{prefix} a {first} b")));
        texts.extend(PREFIX.map(|prefix| format!("a {first} {prefix} b")));
        texts.extend(POSTFIX.map(|postfix| format!("a {first} b {postfix}")));
        texts.extend(POSTFIX.map(|postfix| format!("a {postfix} {first} b")));
    }
    for prefix in PREFIX {
        texts.extend(POSTFIX.map(|postfix| format!("{prefix} a {postfix}")));
        texts.extend(PREFIX.map(|second| format!("{prefix} {second} a")));
    }
    for first in POSTFIX {
        texts.extend(POSTFIX.map(|second| format!("a {first} {second}")));
    }
    let in_mode = |mode: &&str| {
        texts
            .iter()
            // Test each `sql_mode` only with expressions that use the operator it changes.
            .filter(|text| !mode.contains("PIPES") || text.contains("||"))
            .filter(|text| !mode.contains("HIGH_NOT") || text.contains("not"))
            .map(|text| ((*mode).to_owned(), text.clone()))
            .collect::<Vec<_>>()
    };
    MODES.iter().flat_map(in_mode).collect()
}

/// FROM clauses of up to four tables, with every number of conditions in every position.
fn joins() -> Vec<String> {
    const JOINS: [&str; 5] = [
        "join",
        "left join",
        "right join",
        "straight_join",
        "natural join",
    ];
    let mut texts = vec!["t t1".to_owned()];
    let mut found = Vec::new();
    for table in 2..=4 {
        let mut longer = Vec::new();
        for text in &texts {
            for join in JOINS {
                let mut text = format!("{text} {join} t t{table}");
                longer.push(text.clone());
                for other in (1..table).rev() {
                    let _ = write!(text, " on t{table}.a = t{other}.b");
                    longer.push(text.clone());
                }
            }
        }
        found.extend(longer.iter().cloned());
        texts = longer;
    }
    found.into_iter().step_by(3).collect()
}

fn unions() -> Vec<String> {
    const OPERATORS: [&str; 5] = ["union", "union all", "except", "intersect", "intersect all"];
    let mut texts = Vec::new();
    for first in OPERATORS {
        for second in OPERATORS {
            let three = format!("select 1 {first} select 2 {second} select 3");
            texts.extend(OPERATORS.map(|third| format!("{three} {third} select 4")));
            texts.push(three);
        }
    }
    texts
}

pub fn check_operator_pairs(server: &Server) {
    compare_expressions(server, "pairs of operators", &expressions());
    if let Ok(path) = std::env::var("VT_PRECEDENCE") {
        let text = std::fs::read_to_string(path).unwrap();
        let more = text.lines().skip(1).filter_map(|line| {
            let mut fields = line.split('\t');
            Some((fields.next()?.to_owned(), fields.next()?.to_owned()))
        });
        compare_expressions(server, "listed groupings", &more.collect::<Vec<_>>());
    }
}

/// Checks deterministically generated chains of three to six operands. VT_EXPRESSIONS sets how many.
pub fn check_generated_expressions(server: &Server) {
    let count = std::env::var("VT_EXPRESSIONS").map_or(1_000, |it| it.parse().unwrap());
    let mut draws = 0_u64;
    let mut below = |limit: usize| {
        draws += 1;
        twox_hash::XxHash64::oneshot(0, &draws.to_le_bytes()) as usize % limit
    };
    let expression = |_| {
        let mut words = Vec::new();
        for operand in &["a", "b", "c", "(a + e)", "e", "abs(b)"][..3 + below(4)] {
            words.extend(PREFIX.get(below(PREFIX.len() * 5)));
            words.push(*operand);
            words.extend(POSTFIX.get(below(POSTFIX.len() * 10)));
            words.push(INFIX[below(INFIX.len())]);
        }
        words.pop();
        (MODES[below(MODES.len())].to_owned(), words.join(" "))
    };
    compare_expressions(
        server,
        "generated expressions",
        &(0..count).map(expression).collect::<Vec<_>>(),
    );
}

fn compare_expressions(server: &Server, what: &str, expressions: &[(String, String)]) {
    print!("{what}: ");
    let in_query = |text: &str| format!("select {text} as it from t");
    let queries = expressions.iter();
    compare(
        server,
        queries
            .map(|(sql_mode, text)| (sql_mode.clone(), in_query(text)))
            .collect(),
    );
}

pub fn check_joins_and_unions(server: &Server) {
    let joins = joins()
        .into_iter()
        .map(|text| format!("select 1 from {text}"));
    compare(
        server,
        joins
            .chain(unions())
            .map(|sql| (String::new(), sql))
            .collect(),
    );
}

/// Generates queries with unqualified columns, for all table and column combinations. `alias` may equal a column name.
fn unqualified(alias: &str) -> Vec<String> {
    const TABLES: [&str; 8] = [
        "t1",
        "t2 x",
        "t1, t3",
        "t1 x join t2 using (b)",
        "t2 right join t3 using (c)",
        "(select a, b as d from t1) x",
        "(select * from t2) x join t1 y on x.b = y.b",
        "t1 left join t2 x using (b) left join t3 using (c)",
    ];
    const COLUMNS: [&str; 4] = ["a", "b", "c", "d"];
    let mut texts = Vec::new();
    for (index, outer) in TABLES.iter().enumerate() {
        for inner in TABLES {
            for first in COLUMNS {
                for second in COLUMNS {
                    let third = COLUMNS[index % COLUMNS.len()];
                    let having = if second == "b" { "it" } else { second };
                    texts.push(format!(
                        "select {first} as {alias}, (select {second} from {inner} \
                         where {third} = {first} limit 1) it from {outer} \
                         where {first} > 1 group by {first}, {alias}, it having {having} < 3 order by {alias}, {second}, {third} + 1"
                    ));
                }
            }
        }
    }
    texts
}

/// The query with each unqualified column qualified by the table that name resolution found.
fn qualified(sql: &str, unknown: &mut usize) -> String {
    let known = known("t1(a, b) t2(b, c) t3(c, d)");
    let tree = parse_in(sql, "").unwrap();
    let names = Names::of(&tree, sql.as_bytes(), &known);
    let mut text = String::new();
    let mut at = 0;
    for column in &names.columns {
        let start = tree.span(column.node).start;
        text.push_str(&sql[at..start]);
        at = start;
        let is_qualified = tree.children(column.node).count() > 1;
        match column.owner {
            Owner::Table(table) if !is_qualified => {
                let table = names.table(table);
                let name = match (table.alias, table.source) {
                    (Some(name), _) | (None, Source::Stored { name, .. }) => name,
                    _ => panic!("no name in {sql}"),
                };
                text.push_str(&sql[name.start..name.end]);
                text.push('.');
            }
            Owner::Unknown => *unknown += 1,
            _ => {}
        }
    }
    text + &sql[at..]
}

/// Checks that name resolution finds the same table for each column as the server prints.
pub fn check_tables_of_columns(server: &Server) {
    for alias in ["e", "b"] {
        compare_tables(server, unqualified(alias), alias == "e");
    }
}

fn compare_tables(server: &Server, texts: Vec<String>, all_known: bool) {
    let mut unknown = vec![0; texts.len()];
    let ours = texts.iter().zip(&mut unknown);
    let ours: Vec<_> = ours
        .map(|(sql, unknown)| (String::new(), qualified(sql, unknown)))
        .collect();
    let texts: Vec<_> = texts.into_iter().map(|sql| (String::new(), sql)).collect();
    let plain = ask_for_groups(server, &texts);
    let qualified = ask_for_groups(server, &ours);
    let mut wrong = Vec::new();
    for (index, (_, sql)) in texts.iter().enumerate() {
        let is_understood = plain[index].starts_with("Note");
        if is_understood && (plain[index] != qualified[index] || all_known && unknown[index] > 0) {
            let (one, other) = (&plain[index], &qualified[index]);
            wrong.push(format!("{sql}\n  {}\n  {one}\n  {other}", ours[index].1));
        }
    }
    let understood = plain.iter().filter(|note| note.starts_with("Note")).count();
    println!(
        "{} queries, {understood} understood by the server",
        plain.len()
    );
    assert!(
        wrong.is_empty(),
        "{} differ:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

/// Checks that the server reads each query the same with and without parentheses around the tree's groups.
fn compare(server: &Server, queries: Vec<(String, String)>) {
    let group = |(sql_mode, sql): &(String, String)| {
        let tree = parse_in(sql, sql_mode);
        tree.map(|tree| grouped(&tree, sql, tree.root()))
    };
    let ours: Vec<_> = queries.iter().map(group).collect();
    let with_parentheses: Vec<_> = queries
        .iter()
        .zip(&ours)
        .map(|((sql_mode, text), ours)| (sql_mode.clone(), ours.clone().unwrap_or(text.clone())))
        .collect();
    let plain = ask_for_groups(server, &queries);
    let grouped = ask_for_groups(server, &with_parentheses);
    assert_eq!(plain.len(), queries.len());
    let mut wrong = Vec::new();
    for (index, (sql_mode, text)) in queries.iter().enumerate() {
        let is_refused = plain[index] == "1064";
        if is_refused != ours[index].is_err() || plain[index] != grouped[index] {
            let (one, other) = (&plain[index], &grouped[index]);
            wrong.push(format!(
                "{sql_mode}\t{text}\t{:?}\n  {one}\n  {other}",
                ours[index]
            ));
        }
    }
    let understood = plain.iter().filter(|note| note.starts_with("Note"));
    println!(
        "{} queries, {} understood by the server, {} findings",
        queries.len(),
        understood.count(),
        wrong.len()
    );
    assert!(
        wrong.is_empty(),
        "{} differ:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}
