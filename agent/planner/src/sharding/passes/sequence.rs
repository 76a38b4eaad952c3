//! Sequences: fills in the missing auto-increment values of an INSERT before the rest is planned, keeps a sequence
//! above the ids that clients choose, and plans `SELECT NEXT VALUE`.

use vt_sql::{
    IgnoreCase, string_value,
    syntax::{Function, Literal, NodeId, NodeKind, names::Source},
};
use vt_vschema::TableKind;

use super::pass::{PassOutcome::Unchanged, PassResult, planned, rewritten};
use crate::sharding::catalog::column::ColumnKind;
use crate::sharding::catalog::sequence::{IdSpacing, Sequence, SequenceKind};
use crate::sharding::context::Statement;
use crate::sharding::dml::by_key::assigned;
use crate::sharding::dml::column_values::{ColumnValues, keeps_value};
use crate::sharding::dml::computed_values;
use crate::sharding::dml::insert::Insert;
use crate::sharding::dml::insert_rows::InsertRows;
use crate::sharding::plan::{NewIds, Part, Question, Route, StepKind, WriteStep};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::sql::literal::{Key, is_literal};
use crate::sharding::table::{RoutedTable, changed};

/// The auto-increment value that a row of an INSERT gives.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Id {
    /// NULL, DEFAULT or 0, so an id must be generated.
    Missing,
    Given(i128),
    Computed,
    /// A literal that the server converts or refuses, such as 1.5.
    Unknown,
}

/// Rewrites an INSERT whose ids are missing or computed, until all rows have literals.
pub fn fill_ids(insert: &Insert<'_, '_>, given: &mut InsertRows<'_>) -> PassResult {
    let statement = insert.statement;
    let Some((sequence, column)) = insert.table.sequence(statement) else {
        return Ok(Unchanged);
    };
    let questions = statement.questions;
    questions.has_sequence.set(true);
    let values = ColumnValues::of(given, &column);
    let kind = insert
        .table
        .column(statement, column.as_bytes())
        .map(|it| it.kind);
    let ids: Vec<Id> = values
        .rows()
        .map(|it| it.map_or(Id::Missing, |it| id_of(insert, it, kind)))
        .collect();
    let computed = values
        .rows()
        .zip(&ids)
        .filter(|(_, id)| **id == Id::Computed);
    let computed: Vec<NodeId> = computed.filter_map(|(value, _)| value).collect();
    if !computed.is_empty() {
        return rewritten(computed_values::with_literals(insert, given, &computed)?);
    }
    let largest = ids.iter().filter_map(|it| match it {
        Id::Given(id) => u64::try_from(*id).ok().filter(|it| *it > 0),
        _ => None,
    });
    // If this INSERT already has its generated ids, the sequence is above all its ids and needs no raising.
    let is_numbered = questions.new_ids.borrow().is_some();
    if let Some(id) = largest
        .max()
        .filter(|it| !is_numbered && !statement.catalog.is_past(&sequence, *it))
    {
        return Err(questions.learn(Question::RaiseSequence { sequence, id }));
    }
    if ids.contains(&Id::Unknown) || updates_id(insert, &column) {
        raise_afterwards(statement, insert.table);
    }
    let count = ids.iter().filter(|it| **it == Id::Missing).count() as u64;
    if count == 0 {
        return Ok(Unchanged);
    }
    let spacing = match sequence.kind {
        SequenceKind::Automatic => statement.catalog.id_spacing(),
        SequenceKind::Explicit => IdSpacing::NONE,
    };
    let first = spacing.first_from(questions.numbers(sequence, count * spacing.increment)?);
    let mut next = (0..count).map(|it| first.saturating_add(it * spacing.increment));
    let last = next.clone().next_back().unwrap_or(first);
    // Fail on overflow: with IGNORE or in non-strict mode, each shard would store the column's maximum again.
    if matches!(kind, Some(ColumnKind::Integer { max, .. }) if i128::from(last) > max) {
        return Err(Refusal::OutOfRange {
            column,
            row: ids.len(),
        });
    }
    let tree = statement.tree;
    questions.new_ids.replace(Some(NewIds {
        ids: first..=last,
        table: insert.table.name.clone(),
        column: column.clone(),
        may_skip_rows: insert.ignores()
            || tree
                .child(tree.root(), |it| it == NodeKind::OnDuplicate)
                .is_some(),
    }));
    let number = |row: usize| (ids[row] == Id::Missing).then(|| Some(next.next()?.to_string()))?;
    rewritten(values.filled(statement, number))
}

fn id_of(insert: &Insert<'_, '_>, value: NodeId, kind: Option<ColumnKind>) -> Id {
    let statement = insert.statement;
    let (tree, value) = (statement.tree, statement.tree.bare(value));
    if tree.kind(value) == NodeKind::Default {
        return Id::Missing;
    }
    if !is_literal(statement, value) {
        return Id::Computed;
    }
    let is_word = tree.kind(value) == NodeKind::Literal(Literal::Text)
        && !string_value(statement.text(value), statement.options)
            .iter()
            .any(u8::is_ascii_digit);
    // Keep the column's type only if it is an integer: a sequence may also fill a DECIMAL or a text column.
    let kind = kind.filter(|it| matches!(it, ColumnKind::Integer { .. }));
    if is_word && (kind.is_none() || insert.is_strict()) {
        // The value is not a number: MySQL stores it as text, or returns error 1366.
        return Id::Given(0);
    }
    let key = if is_word {
        Key::Integer(0)
    } else {
        statement
            .literals()
            .read(value, kind.unwrap_or(ColumnKind::ANY_INTEGER))
    };
    match key {
        Key::Null => Id::Missing,
        Key::Integer(0) if !statement.modes.zero_is_a_value => Id::Missing,
        Key::Integer(id) => Id::Given(id),
        _ => Id::Unknown,
    }
}

/// Whether ON DUPLICATE KEY UPDATE may set an id that none of the INSERT's rows has.
fn updates_id(insert: &Insert<'_, '_>, column: &str) -> bool {
    let (statement, tree) = (insert.statement, insert.statement.tree);
    let changes = tree.child(tree.root(), |it| it == NodeKind::OnDuplicate);
    let is_it = |node| {
        statement
            .column_name(node)
            .is_some_and(|it| it.eq_ignore_case(column))
    };
    changes
        .into_iter()
        .flat_map(|it| tree.children(it))
        .any(|change| {
            let [target, value] = tree.children(change).collect::<Vec<_>>()[..] else {
                return false;
            };
            let is_copied = tree.function(value) == Some(Function::Values)
                && tree.children(value).last().is_some_and(is_it);
            is_it(target)
                && !(is_copied || is_it(value) || keeps_value(statement, column.as_bytes(), value))
        })
}

/// If an UPDATE sets the auto-increment column, raises the sequence above the new ids afterwards.
pub fn follow_update(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    for table in changed(statement, all) {
        let Some((_, column)) = table.sequence(statement) else {
            continue;
        };
        let is_new = |(name, value): &(Vec<u8>, NodeId)| {
            name.eq_ignore_case(&column) && !keeps_value(statement, name, *value)
        };
        if assigned(statement, table).iter().any(is_new) {
            raise_afterwards(statement, table);
        }
    }
    Ok(Unchanged)
}

/// Ends the write with a step that raises the table's sequence above the ids that it has stored.
pub fn raise_afterwards(statement: &Statement<'_>, table: &RoutedTable<'_>) {
    // The table needs an AUTO_INCREMENT column, because the added step reads the shards' own counters.
    let has_counter = table.columns(statement).iter().any(|it| it.is_numbered);
    let Some((sequence, _)) = table.sequence(statement).filter(|_| has_counter) else {
        return;
    };
    let raise = StepKind::RaiseSequence {
        sequence,
        keyspace: table.keyspace.name.to_owned(),
        table: table.name.clone(),
    };
    let (step, mut steps) = (
        WriteStep::new(raise, false),
        statement.questions.last_steps.borrow_mut(),
    );
    if !steps.contains(&step) {
        steps.push(step);
    }
    statement.questions.note_effect();
}

/// Plans `SELECT NEXT VALUE FROM seq` or `NEXT 5 VALUES`: takes the numbers, and has any server return the first.
pub fn next_value(statement: &Statement<'_>) -> PassResult {
    let Statement {
        sql,
        names,
        catalog,
        ..
    } = statement;
    let Some(count) = next_count(statement) else {
        return Ok(Unchanged);
    };
    let [table] = &names.tables[..] else {
        return construct("NEXT ... VALUES from several tables; name one sequence table");
    };
    let Source::Stored { schema, name } = table.source else {
        return construct("NEXT ... VALUES from a derived table; name the sequence table itself");
    };
    let Some(keyspace) = catalog.keyspace(schema.map(|it| it.name_of(sql)).as_deref()) else {
        return Ok(Unchanged);
    };
    let name = name.name_of(sql);
    let name = keyspace.spelling(&name);
    // Reading the table's columns also tells the catalog whether its name is case-sensitive.
    if keyspace.vschema.is_some_and(|it| it.is_in_doubt(&name))
        && catalog.columns(keyspace.name, &name).is_none()
    {
        let (keyspace, table) = (keyspace.name.to_owned(), name.into_owned());
        return Err(statement
            .questions
            .learn(Question::Columns { keyspace, table }));
    }
    let known = keyspace.vschema.and_then(|it| it.table(&name));
    if keyspace.vschema.is_some() && known.is_none_or(|it| it.kind != TableKind::Sequence) {
        return construct(
            "NEXT used on a non-sequence table; name a table whose vschema type is `sequence`",
        );
    }
    if count == 0 {
        return construct(
            "NEXT n VALUES where n is not a positive integer; write a number such as NEXT 10 VALUES",
        );
    }
    let sequence = Sequence {
        keyspace: keyspace.name.to_owned(),
        table: name.into_owned(),
        kind: SequenceKind::Explicit,
    };
    let first = statement.questions.numbers(sequence, count)?;
    let Some(home) = keyspace.shards.first() else {
        return Ok(Unchanged);
    };
    let sql = format!("SELECT {first} AS nextval");
    planned(Route::One(Part::new(home.set, home.schema.clone(), sql)))
}

/// The number after NEXT, or 0 if it is not a positive integer. `None` for other queries.
fn next_count(statement: &Statement<'_>) -> Option<u64> {
    let Statement { tree, sql, .. } = statement;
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
    Some(count.map_or(1, |count| {
        let is_number = tree.kind(count) == NodeKind::Literal(Literal::Number);
        let text = std::str::from_utf8(tree.span(count).of(sql)).ok();
        let number = text.filter(|_| is_number).and_then(|it| it.parse().ok());
        number.unwrap_or(0)
    }))
}
