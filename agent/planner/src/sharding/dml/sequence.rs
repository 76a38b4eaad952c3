//! Sequences: fills in the missing auto-increment values of an INSERT before the rest is planned,
//! and plans `SELECT NEXT VALUE`.

use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::plan::{Part, Route};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::sql::literal::Key;
use crate::splice::{Splices, quoted};
use crate::syntax::names::Source;
use crate::syntax::{Literal, NodeId, NodeKind};
use crate::vschema::TableKind;

/// The text of an INSERT with the numbers in it. None: it lacks none.
pub fn numbered(statement: &Statement<'_>) -> Result<Option<Vec<u8>>, Refusal> {
    let Some(wanted) = Wanted::of(statement) else {
        return Ok(None);
    };
    let count = wanted.rows.iter().filter(|it| it.is_missing()).count() as u64;
    if count == 0 {
        return Ok(None);
    }
    let questions = statement.questions;
    let first = questions.numbers(&wanted.keyspace, &wanted.sequence, count)?;
    questions.insert_id.set(Some(first));
    Ok(Some(wanted.fill(statement, first)))
}

/// `SELECT NEXT 5 VALUES FROM seq`, `SELECT NEXT VALUE FROM seq`: any server tells the client the first number. None: it is another query.
pub fn next(statement: &Statement<'_>) -> Option<Result<Route, Refusal>> {
    let Statement {
        tree,
        sql,
        names,
        catalog,
        ..
    } = statement;
    let select = tree.child(tree.root(), |it| matches!(it, NodeKind::Select { .. }))?;
    let list = tree.child(select, |it| it == NodeKind::SelectList)?;
    let mut items = tree.children(list);
    let (item, None) = (items.next()?, items.next()) else {
        return None;
    };
    let count = match tree.kind(item) {
        NodeKind::NextValues => tree.children(item).next(),
        NodeKind::Aliased => {
            let words = tree.span(item).of(sql).split(u8::is_ascii_whitespace);
            let words: Vec<&[u8]> = words.filter(|it| !it.is_empty()).collect();
            let is_next = matches!(words[..], [next, value]
                if next.eq_ignore_ascii_case(b"NEXT") && value.eq_ignore_ascii_case(b"VALUE"));
            is_next.then_some(())?;
            None
        }
        _ => return None,
    };
    let [table] = &names.tables[..] else {
        return Some(construct("NEXT .. VALUES of several tables"));
    };
    let Source::Stored { schema, name } = table.source else {
        return Some(construct("NEXT .. VALUES of a derived table"));
    };
    let keyspace = catalog.keyspace(schema.map(|it| it.name_of(sql)).as_deref())?;
    let name = name.name_of(sql);
    let known = keyspace.vschema.and_then(|it| it.table(&name));
    if keyspace.vschema.is_some() && known.is_none_or(|it| it.kind != TableKind::Sequence) {
        return Some(construct("NEXT used on a non-sequence table"));
    }
    let count = match count {
        None => 1,
        Some(count) if tree.kind(count) == NodeKind::Literal(Literal::Number) => {
            let text = std::str::from_utf8(tree.span(count).of(sql));
            text.ok().and_then(|it| it.parse().ok()).unwrap_or(0)
        }
        Some(_) => 0,
    };
    if count == 0 {
        return Some(construct(
            "NEXT .. VALUES with another count than a number above 0",
        ));
    }
    let first = match statement.questions.numbers(keyspace.name, &name, count) {
        Ok(first) => first,
        Err(refusal) => return Some(Err(refusal)),
    };
    let home = keyspace.shards.first()?;
    let sql = format!("SELECT {first} AS nextval");
    Some(Ok(Route::One(Part::new(
        home.set,
        home.schema.clone(),
        sql,
    ))))
}

struct Wanted {
    keyspace: String,
    sequence: Vec<u8>,
    column: String,
    /// Where a column is to be added to the list, and what its text begins with.
    list: Option<(usize, Vec<u8>)>,
    rows: Vec<Row>,
}

/// Where the number of a row belongs.
enum Row {
    Has,
    /// In place of NULL, DEFAULT or 0.
    Replace(NodeId),
    /// There, behind this.
    Insert(usize, Vec<u8>),
}

impl Row {
    fn is_missing(&self) -> bool {
        !matches!(self, Row::Has)
    }
}

impl Wanted {
    fn of(statement: &Statement<'_>) -> Option<Self> {
        let Statement {
            tree,
            sql,
            names,
            catalog,
            ..
        } = statement;
        let root = tree.root();
        let NodeKind::Insert { .. } = tree.kind(root) else {
            return None;
        };
        let target = names.tables.iter().find(|it| it.changes)?;
        let Source::Stored { schema, name } = target.source else {
            return None;
        };
        let schema = schema.map(|it| it.name_of(sql));
        let keyspace = catalog.keyspace(schema.as_deref())?;
        let table = name.name_of(sql);
        let sequence = keyspace.vschema?.table(&table)?.auto_increment.as_ref()?;
        let columns = catalog.columns(keyspace.name, &table)?;
        let own = || keyspace.name.to_owned();
        let mut wanted = Wanted {
            keyspace: sequence.sequence.keyspace.clone().unwrap_or_else(own),
            sequence: sequence.sequence.table.clone().into_bytes(),
            column: sequence.column.clone(),
            list: None,
            rows: Vec::new(),
        };
        match tree.child(root, |it| it == NodeKind::Assignments) {
            Some(changes) => wanted.find_in_assignments(statement, changes),
            None => {
                let values = tree.child(root, |it| it == NodeKind::Values)?;
                wanted.find_in_rows(statement, columns, values)?;
            }
        }
        Some(wanted)
    }

    fn is_it(&self, name: &[u8]) -> bool {
        name.eq_ignore_ascii_case(self.column.as_bytes())
    }

    /// `INSERT .. SET a = 1`
    fn find_in_assignments(&mut self, statement: &Statement<'_>, changes: NodeId) {
        let Statement { tree, sql, .. } = statement;
        let own = tree.children(changes).find_map(|change| {
            let mut sides = tree.children(change);
            let name = tree.children(sides.next()?).last()?;
            self.is_it(&tree.span(name).name_of(sql))
                .then(|| sides.next())?
        });
        let row = match own {
            Some(value) => self.row(statement, value),
            None => {
                let column = quoted(self.column.as_bytes());
                Row::Insert(
                    tree.span(changes).end,
                    [b", ", &column[..], b" = "].concat(),
                )
            }
        };
        self.rows.push(row);
    }

    fn find_in_rows(
        &mut self,
        statement: &Statement<'_>,
        columns: &[Column],
        values: NodeId,
    ) -> Option<()> {
        let Statement { tree, sql, .. } = statement;
        let list = tree.child(tree.root(), |it| it == NodeKind::Columns);
        let place = match list {
            Some(list) => tree.children(list).position(|column| {
                let name = tree.children(column).last().unwrap_or(column);
                self.is_it(&tree.span(name).name_of(sql))
            }),
            None => {
                let mut visible = columns.iter().filter(|it| it.is_visible);
                visible.position(|it| self.is_it(it.name.as_bytes()))
            }
        };
        if place.is_none() {
            let list = list?;
            let last = tree.children(list).last();
            let at = last.map_or(tree.span(list).end - 1, |it| tree.span(it).end);
            self.list = Some((at, separator(last.is_none()).to_vec()));
        }
        for row in tree.children(values) {
            let given: Vec<NodeId> = tree.children(row).collect();
            let row = match place {
                Some(place) => self.row(statement, *given.get(place)?),
                None => {
                    let end = tree.span(row).end - 1;
                    let at = given.last().map_or(end, |it| tree.span(*it).end);
                    Row::Insert(at, separator(given.is_empty()).to_vec())
                }
            };
            self.rows.push(row);
        }
        Some(())
    }

    /// A value of the column: no number is one that is to be made.
    fn row(&self, statement: &Statement<'_>, value: NodeId) -> Row {
        let tree = statement.tree;
        let kind = ColumnKind::Integer {
            min: i128::from(i64::MIN),
            max: i128::from(u64::MAX),
        };
        let is_missing = tree.kind(tree.bare(value)) == NodeKind::Default
            || match statement.literals().read(value, kind) {
                Key::Null => true,
                Key::Integer(0) => !statement.modes.zero_is_a_value,
                _ => false,
            };
        match is_missing {
            true => Row::Replace(value),
            false => Row::Has,
        }
    }

    fn fill(&self, statement: &Statement<'_>, first: u64) -> Vec<u8> {
        let mut splices = Splices::default();
        if let Some((at, separator)) = &self.list {
            let column = quoted(self.column.as_bytes());
            splices.insert(*at, [&separator[..], &column].concat());
        }
        let mut number = first;
        for row in &self.rows {
            let text = number.to_string().into_bytes();
            match row {
                Row::Has => continue,
                Row::Replace(value) => splices.replace(statement.tree.span(*value), text),
                Row::Insert(at, before) => splices.insert(*at, [&before[..], &text].concat()),
            }
            number += 1;
        }
        splices.apply(statement.sql).bytes
    }
}

fn separator(is_first: bool) -> &'static [u8] {
    if is_first { b"" } else { b", " }
}
