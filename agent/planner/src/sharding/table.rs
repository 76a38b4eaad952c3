//! The tables that a statement names, each resolved to its keyspace and its vschema entry. `route`
//! then narrows their shards.

pub mod identity;
pub mod reduction;

use std::collections::BTreeSet;

use vt_sql::{
    IgnoreCase, Lexer, Span,
    splice::Splices,
    syntax::{
        NodeId, NodeKind,
        names::{Fact, Source, TableId},
    },
};
use vt_vschema::{
    CompiledTable, TableKind,
    vindex::{Destination, KeyspaceId},
};

use self::reduction::Reduction;
use crate::sharding::catalog::column::Column;
use crate::sharding::catalog::details::Details;
use crate::sharding::catalog::keys::Keys;
use crate::sharding::catalog::sequence::{Sequence, SequenceKind};
use crate::sharding::catalog::{Keyspace, home};
use crate::sharding::context::Statement;
use crate::sharding::plan::Question;
use crate::sharding::plan::moves::MovingRows;
use crate::sharding::refusal::{Refusal, construct};
use crate::target::Target;

/// One reference to a keyspace's table in a statement.
#[derive(Clone)]
pub struct RoutedTable<'a> {
    pub id: TableId,
    pub keyspace: Keyspace<'a>,
    /// The table name, without quotes.
    pub name: Vec<u8>,
    /// The table's vschema entry. `None` if its keyspace is not sharded.
    pub table: Option<&'a CompiledTable>,
    /// The shards to use, in ascending order. Empty if the statement needs none of the table's rows.
    pub shards: Vec<usize>,
    /// Whether every shard has a full copy of the table, so that any one of `shards` can be read.
    pub is_copied: bool,
    /// Whether a condition has determined `shards`, even if it selects all of them.
    pub is_narrowed: bool,
    pub reduction: Reduction,
}

impl RoutedTable<'_> {
    /// The columns of its primary vindex, if it has one.
    pub fn sharding_columns(&self) -> &[String] {
        self.table.map_or(&[], CompiledTable::sharding_columns)
    }

    pub fn columns<'a>(&self, statement: &Statement<'a>) -> &'a [Column] {
        let columns = statement.catalog.columns(self.keyspace.name, &self.name);
        columns.unwrap_or_default()
    }

    pub fn column<'a>(&self, statement: &Statement<'a>, name: &[u8]) -> Option<&'a Column> {
        self.columns(statement)
            .iter()
            .find(|it| it.name.eq_ignore_case(name))
    }

    /// The FOR UPDATE or FOR SHARE clause for this table. With one, the latest rows are read, not the snapshot.
    pub fn lock(&self, statement: &Statement<'_>) -> Option<NodeId> {
        statement.source().clause(self.id)
    }

    /// Whether the keyspace has a vschema that does not list this table.
    pub fn is_unlisted(&self) -> bool {
        let vschema = self.keyspace.vschema;
        vschema.is_some_and(|it| it.table(&self.name).is_none())
    }

    pub fn is_view(&self, statement: &Statement<'_>) -> bool {
        self.table.is_some() && self.columns(statement).iter().any(|it| it.is_of_view)
    }

    /// The table's sequence and id column. `None` if it has none, or is in one shard, where MySQL generates ids.
    pub fn sequence(&self, statement: &Statement<'_>) -> Option<(Sequence, String)> {
        let table = self.table?;
        let own = self.keyspace.name.to_owned();
        if let Some(explicit) = &table.auto_increment {
            let sequence = Sequence {
                keyspace: explicit.sequence.keyspace.clone().unwrap_or(own),
                table: explicit.sequence.table.clone().into_bytes(),
                kind: SequenceKind::Explicit,
            };
            return Some((sequence, explicit.column.clone()));
        }
        let is_spread = table.pinned.is_none() && self.keyspace.shards.len() > 1;
        let mut columns = self.columns(statement).iter();
        let column = columns.find(|it| is_spread && it.is_numbered)?;
        let sequence = Sequence {
            keyspace: own,
            table: self.name.clone(),
            kind: SequenceKind::Automatic,
        };
        Some((sequence, column.name.to_lower_name()))
    }
}

/// The tables that the statement writes to.
pub fn changed<'s, 'a>(
    statement: &Statement<'_>,
    all: &'s [RoutedTable<'a>],
) -> impl Iterator<Item = &'s RoutedTable<'a>> {
    all.iter().filter(|it| statement.names.table(it.id).changes)
}

/// The one table that the statement writes to. `None` if it writes to several.
pub fn only_changed<'s, 'a>(
    statement: &Statement<'_>,
    all: &'s [RoutedTable<'a>],
) -> Option<&'s RoutedTable<'a>> {
    let mut tables = changed(statement, all);
    tables.next().filter(|_| tables.next().is_none())
}

/// A request for the first missing table metadata. Unsharded tables need it only if their rows may be fetched.
pub fn unknown(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Option<Question> {
    let is_mixed = all
        .iter()
        .any(|it| it.keyspace.name != all[0].keyspace.name);
    // A query that assigns variables runs where they are.
    let variables = statement.catalog.variables_set();
    let is_away = |table: &RoutedTable<'_>| {
        variables.is_some_and(|set| table.keyspace.shards.iter().all(|it| it.set != set))
    };
    let mut needed = all
        .iter()
        .filter(|it| is_mixed || it.table.is_some() || is_away(it));
    needed.find_map(|it| {
        let (catalog, keyspace) = (statement.catalog, it.keyspace.name);
        let Some(columns) = catalog.columns(keyspace, &it.name) else {
            let (keyspace, table) = (keyspace.to_owned(), it.name.clone());
            return Some(Question::Columns { keyspace, table });
        };
        let known = catalog.details(keyspace, &it.name);
        let lacks_details = if it.is_view(statement) {
            known.is_none_or(|it| it.view.is_none())
        } else {
            it.is_unlisted() && !columns.is_empty() && known.is_none()
        };
        // Also load a view's base table: whether the view is replaced by its query depends on whether that is a view
        // too.
        let base = known.and_then(|it| it.view.as_ref()?.only_table.as_ref());
        if let Some(table) = base.filter(|base| {
            catalog.is_granted_singly(keyspace, &it.name)
                && catalog.columns(keyspace, base).is_none()
        }) {
            let (keyspace, table) = (keyspace.to_owned(), table.clone());
            return Some(Question::Columns { keyspace, table });
        }
        lacks_details.then(|| details_question(it))
    })
}

fn details_question(table: &RoutedTable<'_>) -> Question {
    Question::Details {
        keyspace: table.keyspace.name.to_owned(),
        table: table.name.clone(),
    }
}

/// The table's detailed metadata. If the catalog lacks it, planning stops and asks the caller to load it.
pub fn details<'a>(
    statement: &Statement<'a>,
    table: &RoutedTable<'_>,
) -> Result<&'a Details, Refusal> {
    let known = statement.catalog.details(table.keyspace.name, &table.name);
    known.ok_or_else(|| statement.questions.learn(details_question(table)))
}

/// The statement's tables, each with all its shards. Tables in MySQL's system schemas are left out.
pub fn stored<'a>(statement: &Statement<'a>) -> Result<Vec<RoutedTable<'a>>, Refusal> {
    let mut all = Vec::new();
    for (index, table) in statement.names.tables.iter().enumerate() {
        let Source::Stored { schema, name } = table.source else {
            continue;
        };
        let schema = schema.map(|it| it.name_of(statement.sql));
        let Some((keyspace, chosen)) = home(statement.catalog, schema.as_deref()) else {
            continue;
        };
        let name = keyspace.spelling(&name.name_of(statement.sql)).into_owned();
        let table = keyspace
            .vschema
            .map(|it| it.table(&name).unwrap_or(CompiledTable::unlisted()));
        let details = statement.catalog.details(keyspace.name, &name);
        if details.is_some_and(|it| it.has_stray_rows) {
            return Err(Refusal::StrayRows {
                keyspace: keyspace.name.to_owned(),
                table: String::from_utf8_lossy(&name).into_owned(),
            });
        }
        let table = match kept_view(statement, keyspace, &name) {
            Some(base) => keyspace.vschema.map(|it| place_of_view(it.table(base))),
            None => table,
        };
        let mut used = RoutedTable {
            is_narrowed: false,
            reduction: Reduction::default(),
            id: TableId(index),
            keyspace,
            name,
            table,
            shards: (0..keyspace.shards.len()).collect(),
            is_copied: table.is_some_and(|it| matches!(it.kind, TableKind::Reference { .. })),
        };
        if let Some(target) = chosen {
            choose(statement, &mut used, &target)?;
        }
        all.push(used);
    }
    Ok(all)
}

/// The only table of a view that is not replaced by its query, because the user may lack rights on that table.
/// Each shard reads its own view then, with the rights of the view's definer.
pub fn kept_view<'a>(
    statement: &Statement<'a>,
    keyspace: Keyspace<'_>,
    name: &[u8],
) -> Option<&'a [u8]> {
    let catalog = statement.catalog;
    let table = catalog
        .details(keyspace.name, name)?
        .view
        .as_ref()?
        .only_table
        .as_deref()?;
    let is_table = catalog
        .columns(keyspace.name, table)?
        .iter()
        .all(|it| !it.is_of_view);
    (is_table && catalog.is_granted_singly(keyspace.name, name)).then_some(table)
}

/// The vschema entry for an unexpanded view of `table`. The view may rename or omit the table's sharding key.
fn place_of_view(table: Option<&CompiledTable>) -> &CompiledTable {
    match table {
        Some(table) if table.primary().is_some() => CompiledTable::scattered(),
        Some(table) if table.pinned.is_some() => table,
        _ => CompiledTable::unlisted(),
    }
}

/// Restricts the table to the shards that its qualifier names. The range must match shard boundaries.
fn choose(
    statement: &Statement<'_>,
    used: &mut RoutedTable<'_>,
    target: &Target,
) -> Result<(), Refusal> {
    if statement.is_insert() || statement.names.tables.len() > 1 || used.is_copied {
        return construct(
            "a shard or key range in a table name, in an INSERT, with other tables, or on a reference table; use it in a single-table SELECT, UPDATE or DELETE, or run USE `keyspace:shard`",
        );
    }
    let keyspace = used.keyspace;
    let whole = target.place.bounds().and_then(|(from, to)| {
        let shards = (keyspace.owners)(&from, &to);
        let range = |shard: &usize| statement.catalog.range(keyspace.name, *shard);
        let (first, last) = (range(shards.first()?)?, range(shards.last()?)?);
        (first.0 == *from && last.1 == *to).then_some(shards)
    });
    used.shards = whole.ok_or_else(|| {
        Refusal::Unrouted(format!(
            "the key range in the table name does not match the shard boundaries of {}; see SHOW VITESS_SHARDS",
            keyspace.name
        ))
    })?;
    used.is_narrowed = true;
    Ok(())
}

/// The planner ignores case only for ASCII letters, MySQL for all letters. Ensures that a write cannot set a sharding
/// or sequence column through a spelling that the planner misses.
pub fn check_column_spellings(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
) -> Result<(), Refusal> {
    let Statement {
        tree, sql, names, ..
    } = statement;
    if sql.is_ascii() || matches!(tree.kind(tree.root()), NodeKind::Delete { .. }) {
        return Ok(());
    }
    // The tables that an UPDATE changes are derived from its column names, so all its tables are checked.
    let is_update = matches!(tree.kind(tree.root()), NodeKind::Update { .. });
    let words = Lexer::new(sql, statement.options).filter(|it| it.kind.is_name());
    let words = BTreeSet::from_iter(words.map(|it| it.span.name_of(sql)));
    for used in all
        .iter()
        .filter(|it| is_update || names.table(it.id).changes)
    {
        let numbered = used.sequence(statement).map(|it| it.1);
        let vindexes = used.table.into_iter().flat_map(|it| &it.vindexes);
        let columns = vindexes.flat_map(|it| &it.columns).chain(&numbered);
        let others = used.columns(statement).iter().filter(|_| is_update);
        let columns = columns.chain(others.map(|it| &it.name));
        for column in columns {
            let mut alike = words.iter().filter(|it| it.eq_ignore_case(column));
            if let Some(word) = alike.find(|it| !it.eq_ignore_ascii_case(column.as_bytes())) {
                let word = String::from_utf8_lossy(word);
                return Err(Refusal::Construct(format!(
                    "a write that names the column {word} with non-ASCII letters in another case; spell it {column}, in the table's definition too"
                )));
            }
        }
    }
    Ok(())
}

/// What the statement's conditions establish about a column of this table.
pub fn facts<'a>(
    statement: &Statement<'a>,
    table: TableId,
    column: &'a str,
) -> impl Iterator<Item = &'a Fact> {
    let (sql, facts) = (statement.sql, statement.index.facts_of(table));
    let own = facts.filter(move |it| it.0.name_of(sql).eq_ignore_case(column));
    own.map(|it| it.1)
}

/// The shards that own a vindex's `destination`.
pub fn owners(used: &RoutedTable<'_>, destination: Destination) -> Vec<usize> {
    match destination {
        Destination::One(id) => (used.keyspace.owners)(&id, &id.next()),
        Destination::Range { from, to } => {
            let to = to.as_ref().map(|it| it.as_bytes()).unwrap_or_default();
            (used.keyspace.owners)(&from, to)
        }
        Destination::None => Vec::new(),
    }
}

/// The table's rows that arrive in these of its shards.
pub fn moving_rows(used: &RoutedTable<'_>, shards: impl IntoIterator<Item = usize>) -> MovingRows {
    let shards = shards.into_iter().map(|it| &used.keyspace.shards[it]);
    MovingRows::new((used.keyspace.name, &used.name), shards)
}

/// The shard of a row with this keyspace id.
pub fn shard_of(used: &RoutedTable<'_>, id: KeyspaceId) -> Result<usize, Refusal> {
    match owners(used, Destination::One(id))[..] {
        [shard] => Ok(shard),
        _ => Err(Refusal::NoKey(used.sharding_columns().join(", "))),
    }
}

/// The table's indexes. If the catalog lacks them, planning stops and asks the caller to load them.
pub fn keys<'a>(statement: &Statement<'a>, table: &RoutedTable<'_>) -> Result<&'a Keys, Refusal> {
    let known = statement.catalog.keys(table.keyspace.name, &table.name);
    known.ok_or_else(|| {
        statement.questions.learn(Question::Keys {
            keyspace: table.keyspace.name.to_owned(),
            table: table.name.clone(),
        })
    })
}

/// The span of a table reference's schema and name in the SQL.
pub fn path(statement: &Statement<'_>, node: NodeId) -> Span {
    let is_name = |it: &NodeId| statement.tree.kind(*it) == NodeKind::Name;
    let names = statement.tree.children(node).take_while(is_name);
    let spans: Vec<Span> = names.map(|it| statement.tree.span(it)).collect();
    match (spans.first(), spans.last()) {
        (Some(first), Some(last)) => Span::new(first.start, last.end),
        _ => statement.tree.span(node),
    }
}

/// Drops the keyspace from names like `shop.customer.id`, because the schema has another name on the server.
pub fn unqualify(statement: &Statement<'_>, all: &[RoutedTable<'_>], splices: &mut Splices) {
    let tree = statement.tree;
    for node in &statement.index.peculiarities().long_names {
        let mut names = tree.children(*node).map(|it| tree.span(it));
        let (Some(schema), Some(table)) = (names.next(), names.next()) else {
            continue;
        };
        let name = schema.name_of(statement.sql);
        if all.iter().any(|it| it.keyspace.name.as_bytes() == &*name) {
            splices.replace(Span::new(schema.start, table.start), Vec::new());
        }
    }
}

/// The place of a stored table in a list that is sorted by id, as that of [`stored`] is.
pub fn place_of(all: &[RoutedTable<'_>], id: TableId) -> Option<usize> {
    all.binary_search_by_key(&id, |it| it.id).ok()
}

pub fn routed<'s, 'a>(all: &'s [RoutedTable<'a>], id: TableId) -> Option<&'s RoutedTable<'a>> {
    place_of(all, id).map(|it| &all[it])
}

/// Whether the statement is a write that reads this table from a snapshot, as some do below REPEATABLE READ.
pub fn is_unlocked_source(statement: &Statement<'_>, table: &RoutedTable<'_>) -> bool {
    statement.kind() != NodeKind::Query
        && !statement.names.table(table.id).changes
        && statement.source().lock(table.id).is_none()
}

/// Whether the write has such a table. Each of its steps would then read from another snapshot.
pub fn reads_snapshot(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> bool {
    all.iter().any(|it| is_unlocked_source(statement, it))
}
