//! Decides which keys MySQL enforces by itself. It sees only one shard, so the router enforces the others.

use vt_sql::IgnoreCase;
use vt_vschema::{CompiledTable, TableKind, TableVindex};

use super::column::Column;
use super::keys::{ForeignKey, UniqueKey};

/// A column in which equal values can get different ids from this vindex, so that it says nothing about their shards.
pub fn loose_column<'c>(vindex: &TableVindex, columns: &'c [Column]) -> Option<&'c Column> {
    let function = vindex.vindex.function()?;
    vindex.columns.iter().enumerate().find_map(|(place, name)| {
        let column = columns.iter().find(|it| it.name.eq_ignore_case(name))?;
        function
            .is_stricter_than(place, &column.collation)
            .then_some(column)
    })
}

impl UniqueKey {
    /// Whether rows with equal values could be in different shards, and neither a lookup nor a waiver covers the key.
    pub fn spans_shards(&self, table: &CompiledTable, columns: &[Column]) -> bool {
        let covers = |vindex: &TableVindex| {
            let is_filling = vindex.vindex.lookup().is_some_and(|it| it.write_only);
            vindex.vindex.is_unique()
                && !is_filling
                && loose_column(vindex, columns).is_none()
                && vindex.columns.iter().all(|it| self.has(it))
        };
        table.is_spread() && !table.vindexes.iter().any(covers) && !table.waives(&self.name)
    }
}

impl ForeignKey {
    /// Whether a child row could be in another shard than its parent.
    pub fn spans_shards(&self, child: &CompiledTable, parent: &CompiledTable) -> bool {
        if matches!(parent.kind, TableKind::Reference { .. }) {
            return false;
        }
        if child.pinned.is_some() || parent.pinned.is_some() {
            return child.pinned != parent.pinned;
        }
        let (Some(ours), Some(theirs)) = (child.primary(), parent.primary()) else {
            return true;
        };
        let is_part = |(column, of_parent): (&String, &String)| {
            let mut pairs = self.columns.iter().zip(&self.parent_columns);
            pairs.any(|it| it.0.eq_ignore_case(column) && it.1.eq_ignore_case(of_parent))
        };
        ours.vindex != theirs.vindex
            || ours.columns.len() != theirs.columns.len()
            || !ours.columns.iter().zip(&theirs.columns).all(is_part)
    }
}
