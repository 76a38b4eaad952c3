//! An in-memory storage for tests: the reference with which the on-disk storage is compared.

use std::sync::{Arc, Mutex, PoisonError};

use vt_coordinator_core::consensus::peer::{Batch, Stored};

use super::{Storage, StorageError};

/// Clones share their contents, like several openings of one directory.
#[derive(Clone, Debug, Default)]
pub struct MemoryStorage {
    stored: Arc<Mutex<Stored>>,
}

impl Storage for MemoryStorage {
    fn load(&mut self) -> Result<Stored, StorageError> {
        let stored = self.stored.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(stored.clone())
    }

    fn persist(&mut self, batch: &Batch) -> Result<(), StorageError> {
        let mut stored = self.stored.lock().unwrap_or_else(PoisonError::into_inner);
        stored.apply(batch);
        Ok(())
    }
}
