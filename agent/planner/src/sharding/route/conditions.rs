//! Narrows a table's shards by its conditions and a functional vindex: `=`, IN (also of rows), AND,
//! OR, and ranges if the vindex preserves order.

use vt_sql::{
    IgnoreCase,
    syntax::{
        Literal, NodeId, NodeKind, Operator,
        names::{ConditionPlace, Value},
    },
};
use vt_vschema::vindex::{Function, Reads};

use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::sql::literal::Key;
use crate::sharding::table::{RoutedTable, facts, owners, routed};

/// The most combinations that the value lists of several columns are expanded to.
const COMBINATIONS_MAX: usize = 1_000;

/// The vindex keys that a matching row may have. Each choice has a key per column; `Key::Anywhere` is any value.
type Choices<'a> = Vec<Vec<Key<'a>>>;

/// The shards that the conditions select through this vindex. `None` if they do not narrow them.
pub fn shards(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    used: &RoutedTable<'_>,
    columns: &[String],
    function: &Function,
) -> Option<Vec<usize>> {
    let columns = columns
        .iter()
        .map(|it| used.column(statement, it.as_bytes()));
    let reader = ConditionReader {
        statement,
        columns: columns.collect::<Option<_>>()?,
    };
    let tree = statement.tree;
    let mut choices = reader.open();
    for (place, column) in reader.columns.iter().enumerate() {
        let own = || facts(statement, used.id, &column.name);
        // Follow `a = b AND b = 5`, but only for integers: equality of other types depends on the type or collation.
        let is_integer = |it: &Column| matches!(it.kind, ColumnKind::Integer { .. });
        let equals = own().filter_map(|fact| {
            let Value::Column(other) = fact.value else {
                return None;
            };
            let found =
                routed(all, other.table)?.column(statement, &other.name.name_of(statement.sql))?;
            (is_integer(column) && is_integer(found))
                .then(|| facts(statement, other.table, &found.name))
        });
        for fact in own().chain(equals.flatten()) {
            let found = match fact.value {
                Value::Constant(node) => reader.value(place, node),
                Value::OneOf(list) => tree
                    .children(list)
                    .flat_map(|it| reader.value(place, it))
                    .collect(),
                Value::Column(_) => continue,
            };
            choices = both(choices, found);
        }
    }
    let filters = statement.index.filters_of(used.id);
    for filter in filters.clone() {
        if !is_closed(&choices) {
            choices = both(choices, reader.condition(filter.condition));
        }
    }
    if !is_closed(&choices) {
        return filters
            .into_iter()
            .find_map(|it| reader.range(it.condition, used, function));
    }
    let mut shards = Vec::new();
    for keys in &choices {
        let values: Option<Vec<_>> = keys.iter().map(Key::value).collect();
        shards.extend(owners(used, function.map(&values?)));
    }
    Some(shards)
}

/// Whether WHERE can match no row, as ORMs write it for an empty list: `1 = 0`, `a = NULL`, `a IN (NULL)`.
pub fn is_impossible(statement: &Statement<'_>, used: &RoutedTable<'_>) -> bool {
    let Statement { tree, names, .. } = statement;
    let is_null = |it: NodeId| tree.kind(it) == NodeKind::Literal(Literal::Null);
    // Only 32-bit integers are compared here, because MySQL may compare larger ones as doubles.
    let kind = ColumnKind::Integer {
        min: i32::MIN.into(),
        max: i32::MAX.into(),
    };
    let differs = |left: NodeId, right: NodeId| {
        let values = [left, right].map(|it| statement.literals().read(it, kind));
        is_null(right)
            || tree.kind(left) == NodeKind::Literal(Literal::Number)
                && matches!(values, [Key::Integer(one), Key::Integer(other)] if one != other)
    };
    let conditions = names.block(names.table(used.id).block).conditions.iter();
    conditions
        .filter(|it| it.place == ConditionPlace::Where)
        .any(|it| {
            let mut sides = tree.children(it.node);
            match (tree.kind(it.node), sides.next(), sides.next()) {
                (NodeKind::Operator(Operator::Equal), Some(left), Some(right)) => {
                    differs(left, right)
                }
                (NodeKind::In { negated: false }, Some(left), Some(list)) => {
                    tree.children(list).all(|it| differs(left, it))
                }
                (NodeKind::In { .. }, _, Some(list)) => tree.children(list).all(is_null),
                (kind, ..) => kind == NodeKind::Literal(Literal::False),
            }
        })
}

fn is_closed(choices: &Choices<'_>) -> bool {
    choices.iter().all(|it| !it.contains(&Key::Anywhere))
}

/// Combines two conditions with AND. Different keys for one column may be equal by collation, so one of them is kept.
fn both<'a>(one: Choices<'a>, other: Choices<'a>) -> Choices<'a> {
    let (few, many) = if one.len() <= other.len() {
        (one, other)
    } else {
        (other, one)
    };
    if is_closed(&few) {
        return few;
    }
    if is_closed(&many) || few.len() * many.len() > COMBINATIONS_MAX {
        return many;
    }
    let known = |(one, other): (&Key<'a>, &Key<'a>)| match one {
        Key::Anywhere => other.clone(),
        _ => one.clone(),
    };
    let pairs = few
        .iter()
        .flat_map(|one| many.iter().map(move |other| one.iter().zip(other)));
    pairs.map(|it| it.map(known).collect()).collect()
}

/// Extracts vindex keys from conditions that use only this table's columns.
struct ConditionReader<'s, 'a> {
    statement: &'s Statement<'a>,
    columns: Vec<&'a Column>,
}

impl<'a> ConditionReader<'_, 'a> {
    fn open(&self) -> Choices<'a> {
        vec![vec![Key::Anywhere; self.columns.len()]]
    }

    /// The node's position among the vindex's columns, if it is one of them.
    fn place(&self, node: NodeId) -> Option<usize> {
        let name = self.statement.column_name(node)?;
        self.columns
            .iter()
            .position(|it| it.name.eq_ignore_case(&name))
    }

    fn value(&self, place: usize, node: NodeId) -> Choices<'a> {
        let mut choices = self.open();
        match self
            .statement
            .literals()
            .read(node, self.columns[place].kind)
        {
            // Nothing is equal to NULL.
            Key::Null | Key::Nowhere => choices.clear(),
            key => choices[0][place] = key,
        }
        choices
    }

    fn equal(&self, left: NodeId, right: NodeId) -> Choices<'a> {
        let tree = self.statement.tree;
        let (left, right) = (tree.bare(left), tree.bare(right));
        match (self.place(left), self.place(right)) {
            (Some(place), _) => self.value(place, right),
            (_, Some(place)) => self.value(place, left),
            _ if tree.kind(left) == NodeKind::Row && tree.kind(right) == NodeKind::Row => {
                let pairs = tree.children(left).zip(tree.children(right));
                // In a row comparison, MySQL rounds 1.5 before comparing it with an integer, so no pair is ruled out.
                pairs
                    .map(|(left, right)| self.equal(left, right))
                    .filter(|it| !it.is_empty())
                    .fold(self.open(), both)
            }
            _ => self.open(),
        }
    }

    fn condition(&self, node: NodeId) -> Choices<'a> {
        let tree = self.statement.tree;
        let node = tree.bare(node);
        let parts: Vec<NodeId> = tree.children(node).collect();
        let inner = parts.iter().map(|it| self.condition(*it));
        match (tree.kind(node), &parts[..]) {
            (NodeKind::Operator(Operator::And), _) => inner.fold(self.open(), both),
            (NodeKind::Operator(Operator::Or), _) => inner.flatten().collect(),
            (NodeKind::Operator(Operator::Equal), [left, right]) => self.equal(*left, *right),
            (NodeKind::In { negated: false }, [left, list])
                if tree.kind(*list) == NodeKind::List =>
            {
                tree.children(*list)
                    .flat_map(|it| self.equal(*left, it))
                    .collect()
            }
            _ => self.open(),
        }
    }

    /// The shards for a BETWEEN condition, if the vindex preserves the column's order.
    fn range(
        &self,
        node: NodeId,
        used: &RoutedTable<'_>,
        function: &Function,
    ) -> Option<Vec<usize>> {
        let tree = self.statement.tree;
        let parts: Vec<NodeId> = tree.children(node).collect();
        let (NodeKind::Between { negated: false }, [left, low, high], [column]) =
            (tree.kind(node), &parts[..], &self.columns[..])
        else {
            return None;
        };
        self.place(*left)?;
        let is_number = |it: &NodeId| self.statement.text(*it).iter().all(u8::is_ascii_digit);
        let is_ordered = match function.reads(0) {
            Reads::Numbers => {
                matches!(column.kind, ColumnKind::Integer { .. })
                    && is_number(low)
                    && is_number(high)
            }
            _ => matches!(column.kind, ColumnKind::Binary | ColumnKind::FixedBinary(_)),
        };
        let [low, high] = [low, high].map(|it| self.statement.literals().read(*it, column.kind));
        let found = function.map_between(low.value()?, high.value()?)?;
        is_ordered.then(|| owners(used, found))
    }
}
