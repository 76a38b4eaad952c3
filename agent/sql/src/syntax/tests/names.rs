//! Tests the blocks, tables, columns and facts found in statements. A case is an optional line `@ table(column, ..) ..`
//! with the known columns, lines of SQL, `----`, the expected output and an empty line.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::parse_in;
use crate::syntax::Tree;
use crate::syntax::names::{
    ColumnName, Columns, ConditionPlace, Names, Owner, Source, TableId, Value,
};

/// The columns of some tables.
#[derive(Default)]
pub struct KnownColumns<'a>(BTreeMap<&'a str, Vec<&'a str>>);

impl Columns for KnownColumns<'_> {
    fn has(&self, _: Option<&[u8]>, table: &[u8], column: &[u8]) -> Option<bool> {
        let columns = self.0.get(std::str::from_utf8(table).ok()?)?;
        let is_same = |name: &&str| name.as_bytes().eq_ignore_ascii_case(column);
        Some(columns.iter().any(is_same))
    }
}

pub fn known(line: &str) -> KnownColumns<'_> {
    let tables = line.split(')').filter_map(|table| {
        let (name, columns) = table.split_once('(')?;
        Some((name.trim(), columns.split(", ").collect()))
    });
    KnownColumns(tables.collect())
}

#[test]
fn names_resolve_as_in_mysql() {
    super::check_file("names.case", |text| {
        let cases = text.split("\n\n").map(|case| {
            let given = case.split("\n----").next().unwrap_or_default().trim_end();
            let sql: Vec<_> = given.lines().filter(|line| !is_option(line)).collect();
            let option = given.lines().find_map(|line| line.strip_prefix("@ "));
            let said = describe(&sql.join("\n"), &known(option.unwrap_or_default()));
            format!("{given}\n----\n{said}")
        });
        cases.collect::<Vec<_>>().join("\n")
    });
}

fn is_option(line: &str) -> bool {
    line.starts_with("@ ") || line.starts_with("# ")
}

struct Described<'a> {
    tree: &'a Tree,
    sql: &'a str,
    names: &'a Names,
}

fn describe(sql: &str, known: &KnownColumns<'_>) -> String {
    let tree = match parse_in(sql, "") {
        Ok(tree) => tree,
        Err(error) => return format!("{error}\n"),
    };
    let names = Names::of(&tree, sql.as_bytes(), known);
    let all = Described {
        tree: &tree,
        sql,
        names: &names,
    };
    let mut text = String::new();
    for (index, block) in names.blocks.iter().enumerate() {
        let tables: Vec<_> = block.tables.iter().map(|it| all.table(*it)).collect();
        let outer = block.outer.map(|outer| format!(" in {}", outer.0));
        let outer = outer.unwrap_or_default();
        let _ = writeln!(text, "{index}{outer}: {}", tables.join(", "));
        let columns = names.columns.iter().filter(|it| it.block.0 == index);
        let columns: Vec<_> = columns
            .map(|column| {
                let owner = match column.owner {
                    Owner::Table(table) => all.name(table),
                    Owner::Item(item) => format!("[{}]", all.text(tree.span(item))),
                    Owner::Unknown => "?".to_owned(),
                };
                format!("{} of {owner}", all.text(tree.span(column.node)))
            })
            .collect();
        if !columns.is_empty() {
            let _ = writeln!(text, "  columns: {}", columns.join(", "));
        }
        for condition in &block.conditions {
            let place = match condition.place {
                ConditionPlace::Where => "where",
                ConditionPlace::On(_) => "on",
            };
            let _ = writeln!(text, "  {place} {}", all.text(tree.span(condition.node)));
        }
    }
    for fact in &names.facts {
        let value = match fact.value {
            Value::Constant(node) => all.text(tree.span(node)).to_owned(),
            Value::OneOf(list) => format!("one of {}", all.text(tree.span(list))),
            Value::Column(column) => all.column(column),
        };
        let _ = writeln!(text, "{} is {value}", all.column(fact.column));
    }
    text
}

impl Described<'_> {
    fn text(&self, span: crate::Span) -> &str {
        &self.sql[span.start..span.end]
    }

    fn name(&self, table: TableId) -> String {
        let used = self.names.table(table);
        let name = match (used.alias, used.source) {
            (Some(alias), _) => self.text(alias),
            (None, Source::Stored { name, .. }) => self.text(name),
            _ => self.text(self.tree.span(used.node)),
        };
        format!("{name}#{}", table.0)
    }

    fn table(&self, table: TableId) -> String {
        let used = self.names.table(table);
        let source = match used.source {
            Source::Stored { .. } => String::new(),
            Source::Query { first, .. } => match first {
                Some(block) => format!(" from {}", block.0),
                None => " from itself".to_owned(),
            },
            Source::Unclear { .. } => " unclear".to_owned(),
            Source::Function => " function".to_owned(),
            Source::NewRow => " new row".to_owned(),
        };
        let null = if used.null_supplied { " or null" } else { "" };
        let changes = if used.changes { " changes" } else { "" };
        format!("{}{source}{null}{changes}", self.name(table))
    }

    /// Describes a column, and the column that it is a copy of.
    fn column(&self, column: ColumnName) -> String {
        let show =
            |column: ColumnName| format!("{}.{}", self.name(column.table), self.text(column.name));
        let origin = self.names.origin(self.tree, self.sql.as_bytes(), column);
        if origin == column {
            show(column)
        } else {
            format!("{} (a copy of {})", show(column), show(origin))
        }
    }
}

/// Each WITH table joins the previous one twice. Without a limit, the search for a column would take a billion steps.
#[test]
fn name_resolution_through_nested_with_tables_is_bounded() {
    let mut sql = String::from("WITH t0 AS (SELECT * FROM s)");
    for index in 1..40 {
        let before = index - 1;
        let _ = write!(
            sql,
            ", t{index} AS (SELECT * FROM t{before} a, t{before} b)"
        );
    }
    sql.push_str(" SELECT c FROM t39 WHERE d = 1");
    let tree = parse_in(&sql, "").unwrap();
    let names = Names::of(&tree, sql.as_bytes(), &known("s(a, b)"));
    assert!(names.columns.iter().all(|it| it.owner == Owner::Unknown));
}
