//! Distributes the tables of a dump among readers. Each reader starts at the beginning of the dump and takes the tables
//! that no other reader has taken, so several tables load in parallel even from one compressed file.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use crate::dump::{Dump, Item, Rows, Survey};

/// Small statements are merged up to this size, because each commit waits for a replica's acknowledgement.
const BATCH_BYTES: usize = 1 << 20;

/// The rows of one transaction. A table is cut into the same batches in every run.
pub struct Batch {
    pub rows: Rows,
    /// The file and line of the first row.
    pub place: String,
}

/// A table whose rows have not all been read yet.
struct Unread {
    rows: u64,
    parts: BTreeSet<usize>,
    batch: Option<Batch>,
}

/// The dump's tables that no parallel reader has started to load.
pub struct Tables(Mutex<BTreeMap<String, Unread>>);

impl Tables {
    pub fn of(survey: &Survey) -> Self {
        let tables = survey.contents.iter().map(|(name, it)| {
            (
                name.clone(),
                Unread {
                    rows: it.rows,
                    parts: it.parts.clone(),
                    batch: None,
                },
            )
        });
        Self(Mutex::new(tables.collect()))
    }

    fn free(&self) -> MutexGuard<'_, BTreeMap<String, Unread>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads unclaimed tables from the dump and passes their batches to `send`, until none is left or it returns false.
    pub fn read(&self, dump: &Dump, send: &mut dyn FnMut(Batch) -> bool) -> anyhow::Result<()> {
        let own = RefCell::new(BTreeMap::<String, Unread>::new());
        let mut wants = |table: &str| {
            own.borrow_mut().extend(self.free().remove_entry(table));
            own.borrow().contains_key(table)
        };
        let mut is_heard = true;
        for (number, part) in dump.parts.iter().enumerate() {
            let has_work = || {
                own.borrow()
                    .values()
                    .chain(self.free().values())
                    .any(|it| it.parts.contains(&number))
            };
            if !is_heard || !has_work() {
                continue;
            }
            dump.read(part, &mut wants, &mut |item, line| {
                if let Item::Rows(rows) = item {
                    let place = format!("{}, line {line}", part.path.display());
                    let ready = add(&mut own.borrow_mut(), Batch { rows, place });
                    is_heard = ready.into_iter().all(&mut *send);
                }
                is_heard && has_work()
            })?;
        }
        let is_whole = own.borrow().is_empty() && self.free().is_empty();
        anyhow::ensure!(
            is_whole || !is_heard,
            "the dump has changed since the import began"
        );
        Ok(())
    }
}

/// Adds rows to their table's open batch, and returns the batches that are now complete.
fn add(own: &mut BTreeMap<String, Unread>, next: Batch) -> Vec<Batch> {
    let Some((table, mut unread)) = own.remove_entry(&next.rows.table) else {
        return Vec::new();
    };
    unread.rows = unread.rows.saturating_sub(next.rows.count);
    let fits = |open: &Rows| {
        open.columns == next.rows.columns
            && open.settings == next.rows.settings
            && open.values.len() + next.rows.values.len() <= BATCH_BYTES
    };
    let mut ready = Vec::new();
    match &mut unread.batch {
        Some(open) if fits(&open.rows) => {
            open.rows.values.push(b',');
            open.rows.values.extend(next.rows.values);
            open.rows.count += next.rows.count;
        }
        batch => ready.extend(batch.replace(next)),
    }
    match unread.rows {
        0 => ready.extend(unread.batch),
        _ => drop(own.insert(table, unread)),
    }
    ready
}
