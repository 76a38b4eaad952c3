//! User variables are stored on one connection of the session. A statement that reads them gets their values as
//! literals, so it can run on any server and be routed by them. A query that assigns them runs on the server that has
//! them.

use vt_sql::{
    splice::Splices,
    syntax::{NodeId, NodeKind, Operator, Tree},
    unquote,
};

use super::pass::{PassOutcome::Unchanged, PassResult, planned, rewritten};
use crate::sharding::context::Statement;
use crate::sharding::plan::Route;
use crate::sharding::plan::query::Query;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::target::Target;
use crate::sharding::sql::select_item::keep_names;
use crate::sharding::table::RoutedTable;

/// The most user variables that one query reads. Each takes three columns, and InnoDB limits the column count.
const VALUES_PER_QUERY: usize = 80;

/// The query for each variable's value, length and collation (NULL if that is the connection's collation).
pub fn variables_query(variables: &[&[u8]]) -> Query {
    let items = variables.iter().flat_map(|name| {
        let collation = [b"NULLIF(COLLATION(", *name, b"), @@collation_connection)"].concat();
        [name.to_vec(), [b"LENGTH(", *name, b")"].concat(), collation]
    });
    let items: Vec<Vec<u8>> = items.collect();
    Query::of_values(&Vec::from_iter(items.iter().map(Vec::as_slice)))
}

/// An expression for each variable, from the answer to [`variables_query`].
pub fn variable_values(rows: &[Vec<Vec<u8>>]) -> Vec<Vec<u8>> {
    let triples = rows.iter().flat_map(|it| it.as_chunks::<3>().0);
    triples.map(|it| exact(&it[0], &it[1], &it[2])).collect()
}

/// An expression that reproduces a variable's value exactly. All three arguments are SQL literals.
fn exact(value: &[u8], length: &[u8], collation: &[u8]) -> Vec<u8> {
    if value.contains(&b'.') && value.iter().all(|it| b"-.0123456789".contains(it)) {
        // Cut a DECIMAL to its real length: MySQL pads it to 30 places when it reads a variable through a derived
        // table.
        let length = String::from_utf8_lossy(length)
            .parse()
            .unwrap_or(usize::MAX);
        return value.get(..length).unwrap_or(value).to_vec();
    }
    let digits = collation
        .split(|it| *it == b'\'')
        .nth(1)
        .unwrap_or_default();
    let collation: String = (vt_sql::value::unhex(digits).into_iter().flatten())
        .map(char::from)
        .filter(|it| it.is_ascii_alphanumeric() || *it == '_')
        .collect();
    let Some((charset, rest)) = collation
        .split_once('_')
        .filter(|_| value.starts_with(b"_"))
    else {
        return value.to_vec();
    };
    // Omit COLLATE for a default collation: CONVERT alone has a variable's coercibility, while COLLATE is stronger.
    let is_default = matches!(
        (charset, rest),
        ("utf8mb4", "0900_ai_ci")
            | ("latin1", "swedish_ci")
            | ("utf8" | "utf8mb3" | "ascii", "general_ci")
    );
    let collate = if is_default {
        String::new()
    } else {
        format!(" COLLATE {collation}")
    };
    [
        b"CONVERT(",
        value,
        format!(" USING {charset}){collate}").as_bytes(),
    ]
    .concat()
}

/// The variables assigned while the statement runs (`:=`), and those assigned at its end (INTO).
fn targets(tree: &Tree) -> (Vec<NodeId>, Vec<NodeId>) {
    let (mut running, mut last) = (Vec::new(), Vec::new());
    for node in tree.descendants(tree.root()) {
        match tree.kind(node) {
            NodeKind::Operator(Operator::Assign) => running.extend(tree.children(node).next()),
            NodeKind::Into => last.extend(tree.children(node)),
            _ => {}
        }
    }
    (running, last)
}

/// Writes literals for the variables that keep their values while the statement runs.
pub fn replace<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    let tree = statement.tree;
    if all.is_empty() || statement.catalog.variables_set().is_none() {
        return Ok(Unchanged);
    }
    let name = |node: NodeId| unquote(&statement.text(node)[1..]).to_ascii_lowercase();
    let (running, last) = targets(tree);
    let running: Vec<_> = running.into_iter().map(name).collect();
    let nodes = || tree.descendants(tree.root());
    let is_constant = |it: &NodeId| {
        tree.kind(*it) == NodeKind::UserVariable
            && !last.contains(it)
            && !running.contains(&name(*it))
    };
    let constants: Vec<NodeId> = nodes().filter(is_constant).collect();
    if constants.is_empty() {
        return Ok(Unchanged);
    }
    let mut texts: Vec<&[u8]> = constants.iter().map(|it| statement.text(*it)).collect();
    texts.sort_unstable();
    texts.dedup();
    let mut values = Vec::new();
    for texts in texts.chunks(VALUES_PER_QUERY) {
        values.extend(variable_values(
            statement.questions.rows(variables_query(texts))?,
        ));
    }
    // Find the ORDER BY and GROUP BY keys, where a number in place of a variable would be read as a column position.
    let lists = nodes().filter(|it| {
        matches!(
            tree.kind(*it),
            NodeKind::Sort { .. } | NodeKind::GroupBy { .. }
        )
    });
    let keys: Vec<NodeId> = lists
        .flat_map(|it| tree.children(it))
        .map(|it| tree.bare(it))
        .collect();
    let mut splices = Splices::default();
    for node in constants {
        let index = texts.binary_search(&statement.text(node)).ok();
        let value = index
            .and_then(|it| values.get(it))
            .ok_or(Refusal::Confused)?;
        statement.allowance.claim(value.len())?;
        let (head, tail) = match keys.contains(&node) {
            true => (" COALESCE(", ")"),
            // The count argument of LAG() or NTILE() must not be in parentheses.
            false if value.iter().all(u8::is_ascii_digit) => (" ", " "),
            false => (" (", ")"),
        };
        splices.replace(
            tree.span(node),
            [head.as_bytes(), value, tail.as_bytes()].concat(),
        );
    }
    keep_names(tree, statement.sql, &mut splices);
    rewritten(splices.apply(statement.sql).bytes)
}

/// Plans a query that assigns variables.
pub fn assignment<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    let Some(set) = statement.catalog.variables_set() else {
        return Ok(Unchanged);
    };
    if targets(statement.tree) == (Vec::new(), Vec::new()) {
        return Ok(Unchanged);
    }
    let own = statement.catalog.keyspace(None);
    let keyspaces = all.iter().map(|it| it.keyspace).chain(own);
    let mut shards = keyspaces.flat_map(|it| it.shards);
    let Some(shard) = shards.find(|it| it.set == set) else {
        return construct(
            "assigning user variables in a query of a keyspace that has no shard on the session's replica set; select the values, and SET them",
        );
    };
    let schema = shard.schema.clone();
    let part = Target { set, schema }.part(statement, all, None)?;
    // INTO is answered like a write. That lets the caller hold the locks of its fetches until it has run.
    let is_locked = |it: &RoutedTable<'_>| it.lock(statement).is_some();
    if !targets(statement.tree).1.is_empty() && all.iter().any(is_locked) {
        return planned(Route::Each(vec![part]));
    }
    planned(Route::One(part))
}
