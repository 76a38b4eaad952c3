//! A statement's catalog for a planner on another thread, so that a large statement keeps no other session waiting.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use vt_planner::sharding::{Refusal, Sequence};

use super::sequences::Counters;
use super::{CachedKeyspace, Definitions, StatementCatalog};

pub type Detached = StatementCatalog<Definitions, OtherThread>;

pub trait Defines {
    fn definitions(&self) -> &Definitions;
}

impl Defines for Definitions {
    fn definitions(&self) -> &Definitions {
        self
    }
}

impl Defines for Rc<CachedKeyspace> {
    fn definitions(&self) -> &Definitions {
        self
    }
}

impl Deref for CachedKeyspace {
    type Target = Definitions;

    fn deref(&self) -> &Definitions {
        &self.defined
    }
}

impl DerefMut for CachedKeyspace {
    fn deref_mut(&mut self) -> &mut Definitions {
        &mut self.defined
    }
}

/// The thread on which the planner runs.
pub trait Thread {
    /// Whether the sequence is known to be past this id.
    fn is_past(&self, sequence: &Sequence, id: u64) -> bool;
    /// Fails if the planner must stop. `bytes` is the memory that it needs beyond that of an ordinary statement.
    fn go_on(&self, bytes: usize) -> Result<(), Refusal>;
}

/// The thread of the session, and of many others.
pub struct OwnThread {
    sequences: Rc<Counters>,
    /// Whether the planner stops at a large statement, which views or the rows of its questions can make of a short one.
    is_brief: Cell<bool>,
}

impl OwnThread {
    pub(super) fn new(sequences: Rc<Counters>) -> Self {
        let is_brief = Cell::new(false);
        Self {
            sequences,
            is_brief,
        }
    }
}

impl Thread for OwnThread {
    fn is_past(&self, sequence: &Sequence, id: u64) -> bool {
        self.sequences.is_past(sequence, id)
    }

    fn go_on(&self, bytes: usize) -> Result<(), Refusal> {
        if bytes > 0 && self.is_brief.get() {
            return Err(Refusal::Stopped);
        }
        Ok(())
    }
}

pub struct OtherThread {
    is_stopped: Arc<AtomicBool>,
}

impl Thread for OtherThread {
    fn is_past(&self, _: &Sequence, _: u64) -> bool {
        false
    }

    fn go_on(&self, _: usize) -> Result<(), Refusal> {
        if self.is_stopped.load(Ordering::Relaxed) {
            return Err(Refusal::Stopped);
        }
        Ok(())
    }
}

impl StatementCatalog {
    /// Runs `plan`, which fails with [`Refusal::Stopped`] if the statement turns out to be large.
    pub fn briefly<R>(&self, plan: impl FnOnce(&Self) -> R) -> R {
        self.thread.is_brief.set(true);
        let planned = plan(self);
        self.thread.is_brief.set(false);
        planned
    }

    /// The copy takes the share of memory along. Its planner fails with [`Refusal::Stopped`] once `is_stopped` is set.
    pub fn detach(&mut self, is_stopped: Arc<AtomicBool>) -> Detached {
        let copy = |it: &Rc<CachedKeyspace>| it.defined.clone();
        Detached {
            own: self.own.as_ref().map(copy),
            named: self.named.iter().map(copy).collect(),
            sources: self.sources.iter().map(copy).collect(),
            thread: OtherThread { is_stopped },
            memory: self.memory.take(),
            outer_new_ids: self.outer_new_ids.clone(),
            left_out: self.left_out.clone(),
            chosen: self.chosen.clone(),
            raised: self.raised.clone(),
            temporary_tables: self.temporary_tables.clone(),
            table_user: self.table_user.clone(),
            is_private: self.is_private,
            collation: self.collation.clone(),
            has_usual_precision: self.has_usual_precision,
            has_wide_charset: self.has_wide_charset,
            has_snapshot: self.has_snapshot,
            has_older_snapshot: self.has_older_snapshot,
            plain_reads: self.plain_reads,
            may_scatter: self.may_scatter,
            may_claim_rows: self.may_claim_rows,
            repeats_upserts: self.repeats_upserts,
            isolation: self.isolation,
            has_safe_updates: self.has_safe_updates,
            skips_key_checks: self.skips_key_checks,
            is_inner_query: self.is_inner_query,
            may_shorten_pages: self.may_shorten_pages,
            shipped_bytes_max: self.shipped_bytes_max,
            is_explained: self.is_explained,
            id_spacing: self.id_spacing,
            is_strict: self.is_strict,
            has_fixed_offset: self.has_fixed_offset,
            variables_set: self.variables_set,
        }
    }
}
