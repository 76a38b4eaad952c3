//! The SELECT that reads one table in one shard, with the conditions and locks that the statement has for that table.

use std::borrow::Cow;
use std::collections::BTreeMap;

use vt_sql::{
    splice::{qualified, quoted},
    syntax::{NodeKind, names::TableId},
};

use crate::sharding::context::Statement;
use crate::sharding::route::derived::table_name;
use crate::sharding::table::RoutedTable;
use crate::sharding::table::identity::alias;

pub struct Scan<'s, 'a> {
    statement: &'s Statement<'a>,
    table: &'s RoutedTable<'a>,
    /// The SQL after the table name: partitions, alias and index hints.
    after_name: Vec<u8>,
    lock: Vec<u8>,
}

impl<'s, 'a> Scan<'s, 'a> {
    pub fn of(statement: &'s Statement<'a>, table: &'s RoutedTable<'a>) -> Self {
        let (tree, node) = (statement.tree, statement.names.table(table.id).node);
        let text = |wanted: NodeKind| -> Vec<u8> {
            let found = tree.children(node).filter(|it| tree.kind(*it) == wanted);
            found
                .flat_map(|it| [b" ", statement.text(it)].concat())
                .collect()
        };
        let (partitions, hints) = (text(NodeKind::Partitions), text(NodeKind::IndexHints));
        Scan {
            statement,
            table,
            after_name: [&partitions[..], b" AS ", &alias(statement, table), &hints].concat(),
            lock: lock(statement, table),
        }
    }

    /// The parenthesized SELECT for one shard. `limit` is ORDER BY and LIMIT, or empty. `inline` means it is part of
    /// the client's statement on the answering server; only then may it have conditions such as NOW().
    pub fn select(&self, list: &[u8], shard: usize, limit: &[u8], inline: bool) -> Vec<u8> {
        let reduction = &self.table.reduction;
        let added = reduction.own(shard).iter().chain(reduction.joined(shard));
        let added = added.chain(reduction.guards.rows.iter().filter(|_| inline));
        let conditions = self
            .filters(shard, inline)
            .chain(added.map(|it| Cow::from(&it[..])));
        [
            b"(",
            &self.head(list, shard, conditions)[..],
            limit,
            self.lock(inline),
            b")",
        ]
        .concat()
    }

    /// The locking clause. A write locks its source rows implicitly; a fetch from another server needs FOR SHARE.
    fn lock(&self, inline: bool) -> &[u8] {
        let is_write = self.statement.kind() != NodeKind::Query;
        if self.lock.is_empty() && !inline && is_write && self.statement.source().locks_all_reads()
        {
            b" FOR SHARE"
        } else {
            &self.lock
        }
    }

    /// Whether the scan is a locking read, which sees the latest rows and not the snapshot.
    pub fn locks(&self) -> bool {
        !self.lock(false).is_empty()
    }

    /// The SELECT for EXPLAIN: no locks, other tables or parentheses (`TRADITIONAL (..)` would parse as a call).
    pub fn for_estimate(&self, shard: usize) -> Vec<u8> {
        let own = self
            .table
            .reduction
            .own(shard)
            .iter()
            .map(|it| Cow::from(&it[..]));
        self.head(b"1", shard, self.filters(shard, true).chain(own))
    }

    fn filters(&self, shard: usize, inline: bool) -> impl Iterator<Item = Cow<'_, [u8]>> {
        let Statement { tree, sql, .. } = self.statement;
        let lists = self.table.reduction.lists.get(&shard);
        let all = self.statement.index.filters_of(self.table.id);
        all.filter(move |it| it.is_repeatable || inline)
            .map(move |it| match lists {
                Some(lists) => lists.within(sql, tree.span(it.condition)).bytes.into(),
                None => self.statement.text(it.condition).into(),
            })
    }

    fn head<'c>(
        &self,
        list: &[u8],
        shard: usize,
        conditions: impl Iterator<Item = Cow<'c, [u8]>>,
    ) -> Vec<u8> {
        let name = qualified(&self.table.keyspace.shards[shard].schema, &self.table.name);
        self.statement.allowance.text(|| {
            let mut text = [b"SELECT ", list, b" FROM ", &name, &self.after_name].concat();
            for (index, condition) in conditions.enumerate() {
                text.extend_from_slice(if index == 0 { b" WHERE (" } else { b" AND (" });
                text.extend_from_slice(&condition);
                text.push(b')');
            }
            text
        })
    }
}

/// MySQL sorts a whole table, and ignores an index with the right order, once LIMIT exceeds the table's number of pages. A shard has few
/// pages, so all shards together would read every row where the unsharded table reads LIMIT rows. This hint prevents that.
pub fn order_index_hint(statement: &Statement<'_>, table: TableId, limit: u64) -> Option<Vec<u8>> {
    /// Above this LIMIT, sorting a shard may really be cheaper than reading it through an index.
    const HINTED_ROWS_MAX: u64 = 1_000;
    let name = quoted(&table_name(statement, table));
    let node = statement.names.table(table).node;
    let has_own = statement
        .tree
        .child(node, |it| it == NodeKind::IndexHints)
        .is_some();
    // A `*/` in the name would end the hint.
    (limit <= HINTED_ROWS_MAX && !has_own && !name.contains(&b'*'))
        .then(|| [b"/*+ ORDER_INDEX(", &name[..], b") */ "].concat())
}

/// The table's shards, grouped by replica set.
pub fn shards_by_set(table: &RoutedTable<'_>) -> BTreeMap<usize, Vec<usize>> {
    let mut sets: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for shard in &table.shards {
        sets.entry(table.keyspace.shards[*shard].set)
            .or_default()
            .push(*shard);
    }
    sets
}

/// The table's locking clause without OF. It must go inside a derived table; outside it would lock nothing.
pub fn lock(statement: &Statement<'_>, table: &RoutedTable<'_>) -> Vec<u8> {
    let Statement { tree, sql, .. } = statement;
    let Some(lock) = table.lock(statement) else {
        return Vec::new();
    };
    let Some(last) = tree.children(lock).last() else {
        return [b" ", statement.text(lock)].concat();
    };
    let kind: &[u8] = match tree.kind(lock) {
        NodeKind::Lock {
            exclusive: true, ..
        } => b" FOR UPDATE",
        _ => b" FOR SHARE",
    };
    [kind, &sql[tree.span(last).end..tree.span(lock).end]].concat()
}
