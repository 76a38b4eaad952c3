//! What the planner may ask about the keyspaces and the session of one statement.

use vt_planner::sharding::{Catalog, Column, Keys, Keyspace};

use super::StatementCatalog;

impl Catalog for StatementCatalog {
    fn keyspace(&self, name: Option<&[u8]>) -> Option<Keyspace<'_>> {
        let known = match name {
            None => self.own.as_ref(),
            Some(name) => self.find(std::str::from_utf8(name).ok()?),
        }?;
        Some(Keyspace {
            name: known.route.name.as_str(),
            vschema: known.vschema.as_deref(),
            shards: &known.shards,
            owners: &*known.owners,
        })
    }

    fn columns(&self, keyspace: &str, table: &[u8]) -> Option<&[Column]> {
        self.find(keyspace)?.tables.get(table)?.columns.as_deref()
    }

    fn keys(&self, keyspace: &str, table: &[u8]) -> Option<&Keys> {
        self.find(keyspace)?.tables.get(table)?.keys.as_deref()
    }

    fn range(&self, keyspace: &str, shard: usize) -> Option<(Vec<u8>, Vec<u8>)> {
        let range = &self.find(keyspace)?.route.shards.get(shard)?.range;
        let (from, to) = range.bounds();
        Some((from.to_vec(), to.to_vec()))
    }

    fn may_scatter(&self, _keyspace: &str) -> bool {
        self.may_scatter
    }

    fn has_snapshot(&self) -> bool {
        self.has_snapshot
    }

    fn may_claim_rows(&self) -> bool {
        self.may_claim_rows
    }

    fn locks_sources(&self) -> bool {
        self.locks_sources
    }

    fn has_safe_updates(&self) -> bool {
        self.has_safe_updates
    }

    fn is_inner_query(&self) -> bool {
        self.is_inner_query
    }

    fn has_usual_precision(&self) -> bool {
        self.has_usual_precision
    }

    fn is_left_out(&self, set: usize) -> bool {
        self.left_out.contains(&set)
    }

    fn shipped_bytes_max(&self) -> usize {
        self.shipped_bytes_max
    }
}
