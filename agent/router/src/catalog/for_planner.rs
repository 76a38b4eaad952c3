//! Gives the planner the keyspace and session information for one statement.

use std::cell::RefCell;

use vt_planner::sharding::{
    Catalog, Column, Details, IdSpacing, Isolation, Keys, Keyspace, NewIds, PlainReads, Refusal,
    Sequence,
};
use vt_sql::ddl::NameCase;

use super::detached::{Defines, Thread};
use super::{Definitions, StatementCatalog};

impl<K: Defines, T> StatementCatalog<K, T> {
    pub(super) fn find(&self, keyspace: &str) -> Option<&K> {
        let mut all = self.own.iter().chain(&self.named).chain(&self.sources);
        all.find(|it| it.definitions().route.name.as_str() == keyspace)
    }

    pub(super) fn defined(&self, keyspace: &str) -> Option<&Definitions> {
        self.find(keyspace).map(Defines::definitions)
    }

    fn temporary(&self, keyspace: &str, table: &[u8]) -> Option<&[Column]> {
        let table = &*self.spelling(keyspace, table);
        let mut all = self.temporary_tables.iter();
        Some(
            &all.find(|it| it.keyspace == keyspace && it.name == table)?
                .columns,
        )
    }
}

impl<K: Defines, T: Thread> Catalog for StatementCatalog<K, T> {
    fn keyspace(&self, name: Option<&[u8]>) -> Option<Keyspace<'_>> {
        let known = match name {
            None => self.own.as_ref().map(Defines::definitions),
            Some(name) => self.defined(std::str::from_utf8(name).ok()?),
        }?;
        Some(Keyspace {
            name: known.route.name.as_str(),
            vschema: known.vschema.as_deref(),
            shards: &known.shards,
            owners: &*known.owners,
        })
    }

    fn hold_memory(&self, bytes: usize) -> Result<(), Refusal> {
        self.thread.go_on(bytes)?;
        let Some(mut share) = self.memory.as_ref().map(RefCell::borrow_mut) else {
            return Ok(());
        };
        let (limit, limit_mib) = (share.limit(), share.limit() >> 20);
        match share.hold(bytes) {
            true => Ok(()),
            false if bytes > limit => Err(Refusal::TooLarge { limit_mib }),
            false => Err(Refusal::NoMemory { limit_mib }),
        }
    }

    fn columns(&self, keyspace: &str, table: &[u8]) -> Option<&[Column]> {
        let stored = || {
            self.defined(keyspace)?
                .tables
                .get(&*self.spelling(keyspace, table))?
                .columns
                .as_deref()
        };
        self.temporary(keyspace, table).or_else(stored)
    }

    fn keys(&self, keyspace: &str, table: &[u8]) -> Option<&Keys> {
        let stored = || {
            self.defined(keyspace)?
                .tables
                .get(&*self.spelling(keyspace, table))?
                .keys
                .as_deref()
        };
        // A temporary table is in one shard, and has no foreign keys.
        self.temporary(keyspace, table)
            .map(|_| Keys::NONE)
            .or_else(stored)
    }

    fn details(&self, keyspace: &str, table: &[u8]) -> Option<&Details> {
        let stored = || {
            self.defined(keyspace)?
                .tables
                .get(&*self.spelling(keyspace, table))?
                .details
                .as_deref()
        };
        self.temporary(keyspace, table)
            .map(|_| Details::NONE)
            .or_else(stored)
    }

    fn is_granted_singly(&self, keyspace: &str, table: &[u8]) -> bool {
        let user = self.table_user.as_ref();
        let mut granted = user.into_iter().flat_map(|it| it.table_grants(keyspace));
        granted.any(|it| NameCase::Insensitive.same(it.0, &String::from_utf8_lossy(table)))
    }

    fn is_past(&self, sequence: &Sequence, id: u64) -> bool {
        self.is_explained
            || self.raised.iter().any(|it| it.0 == *sequence && it.1 >= id)
            || self.thread.is_past(sequence, id)
    }

    fn id_spacing(&self) -> IdSpacing {
        self.id_spacing
    }

    fn checks_foreign_keys(&self) -> bool {
        !self.skips_key_checks
    }

    fn has_fixed_offset(&self) -> Option<bool> {
        self.has_fixed_offset
    }

    fn is_strict(&self) -> bool {
        self.is_strict
    }

    fn variables_set(&self) -> Option<usize> {
        self.variables_set
    }

    fn range(&self, keyspace: &str, shard: usize) -> Option<(Vec<u8>, Vec<u8>)> {
        let range = &self.defined(keyspace)?.route.shards.get(shard)?.range;
        let (from, to) = range.bounds();
        Some((from.to_vec(), to.to_vec()))
    }

    fn may_scatter(&self, _keyspace: &str) -> bool {
        self.may_scatter
    }

    fn has_snapshot(&self) -> bool {
        self.has_snapshot
    }

    fn has_older_snapshot(&self) -> bool {
        self.has_older_snapshot
    }

    fn plain_reads(&self) -> PlainReads {
        self.plain_reads
    }

    fn has_moved(&self, keyspace: &str) -> bool {
        self.defined(keyspace)
            .is_some_and(|it| !it.route.handovers.is_empty())
    }

    fn may_claim_rows(&self) -> bool {
        self.may_claim_rows
    }

    fn repeats_upserts(&self) -> bool {
        self.repeats_upserts && self.may_claim_rows
    }

    fn outer_new_ids(&self) -> Option<&NewIds> {
        self.outer_new_ids.as_deref()
    }

    fn isolation(&self) -> Isolation {
        self.isolation
    }

    fn has_safe_updates(&self) -> bool {
        self.has_safe_updates
    }

    fn is_inner_query(&self) -> bool {
        self.is_inner_query
    }

    fn may_shorten_pages(&self) -> bool {
        self.may_shorten_pages == Some(true)
    }

    fn receives_dates(&self) -> bool {
        !self.has_wide_charset
    }

    fn collation(&self) -> Option<&str> {
        Some(&self.collation)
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
