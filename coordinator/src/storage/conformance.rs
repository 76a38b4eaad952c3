//! A test suite that every storage must pass, and further tests for the on-disk storage.

use std::{fs, path::Path};

use vt_coordinator_core::consensus::peer::{Batch, LogStart, Stored};
use vt_proto::wire::{RaftEntry, RaftHardState, RaftSnapshot};

use super::{
    DiskStorage, Storage, StorageError,
    memory::MemoryStorage,
    sled::{Contained, Label, Tree},
};

fn entry(index: u64, term: u64, bytes: usize) -> RaftEntry {
    RaftEntry {
        index,
        term,
        data: vec![u8::try_from(index % 251).unwrap(); bytes],
        ..RaftEntry::default()
    }
}

fn entries(range: std::ops::RangeInclusive<u64>, term: u64) -> Batch {
    Batch {
        entries: range.map(|index| entry(index, term, 20)).collect(),
        ..Batch::default()
    }
}

fn snapshot(index: u64, bytes: usize) -> RaftSnapshot {
    RaftSnapshot {
        index,
        term: 1,
        data: vec![7; bytes],
        ..RaftSnapshot::default()
    }
}

fn start(index: u64) -> Option<LogStart> {
    Some(LogStart { index, term: 1 })
}

/// A typical sequence of batches from a member.
fn life() -> Vec<Batch> {
    let voted = |term| Batch {
        hard_state: Some(RaftHardState {
            term,
            vote: 2,
            commit: 0,
        }),
        ..Batch::default()
    };
    let compacted = |index, bytes| Batch {
        snapshot: Some(snapshot(index, bytes)),
        start: start(index),
        ..Batch::default()
    };
    let large = Batch {
        entries: (41..=44).map(|index| entry(index, 4, 130_000)).collect(),
        ..Batch::default()
    };
    vec![
        voted(1),
        entries(1..=5, 1),
        Batch::default(),
        voted(2),
        // A new leader overwrites the end of the log, here with fewer entries.
        entries(4..=30, 2),
        entries(20..=22, 3),
        compacted(10, 100_000),
        entries(23..=40, 3),
        // A small snapshot replaces the large one, and the whole log is compacted.
        compacted(40, 10),
        large,
        entries(42..=50, 5),
        // The leader's snapshot replaces everything.
        Batch {
            snapshot: Some(snapshot(100, 50_000)),
            reset: true,
            start: start(100),
            ..Batch::default()
        },
        entries(101..=103, 6),
    ]
}

/// Checks a storage, reopening it for each batch. `open` must open the same storage each time.
fn conforms(mut open: impl FnMut() -> Box<dyn Storage>) {
    let mut expected = Stored::default();
    for batch in life() {
        let mut storage = open();
        assert_eq!(storage.load().unwrap(), expected);
        storage.probe().unwrap();
        storage.persist(&batch).unwrap();
        expected.apply(&batch);
    }
    assert_eq!(open().load().unwrap(), expected);
}

/// Checks a storage without reopening it between batches.
fn conforms_in_one_life(mut open: impl FnMut() -> Box<dyn Storage>) {
    let mut expected = Stored::default();
    let mut storage = open();
    assert_eq!(storage.load().unwrap(), expected);
    for batch in life() {
        storage.persist(&batch).unwrap();
        storage.probe().unwrap();
        expected.apply(&batch);
    }
    assert_eq!(storage.load().unwrap(), expected);
    drop(storage);
    assert_eq!(open().load().unwrap(), expected);
}

fn open(path: &Path) -> DiskStorage {
    DiskStorage::open(path, 1).unwrap()
}

#[test]
fn the_memory_storage_passes_the_conformance_suite() {
    let storage = MemoryStorage::default();
    conforms(|| Box::new(storage.clone()));
    let storage = MemoryStorage::default();
    conforms_in_one_life(|| Box::new(storage.clone()));
}

#[test]
fn the_disk_storage_passes_the_conformance_suite() {
    let directory = tempfile::tempdir().unwrap();
    conforms(|| Box::new(open(directory.path())));
    let directory = tempfile::tempdir().unwrap();
    conforms_in_one_life(|| Box::new(open(directory.path())));
}

#[test]
fn the_directory_of_another_member_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut storage = open(directory.path());
    let fresh = storage.identity().clone();
    assert_eq!((fresh.member_id, fresh.cluster_id), (1, None));
    storage.bind("demo-1").unwrap();
    storage.bind("demo-1").unwrap();
    drop(storage);
    let outcome = DiskStorage::open(directory.path(), 2);
    assert!(matches!(outcome, Err(StorageError::Foreign { .. })));
    let mut storage = open(directory.path());
    assert_eq!(storage.identity().directory_id, fresh.directory_id);
    assert_eq!(storage.identity().cluster_id.as_deref(), Some("demo-1"));
    // A directory can be rebound to a group restored later from the same cluster, but never to an earlier one.
    storage.bind("demo-1.7").unwrap();
    drop(storage);
    let mut storage = open(directory.path());
    assert_eq!(storage.identity().cluster_id.as_deref(), Some("demo-1.7"));
    assert_eq!(storage.identity().directory_id, fresh.directory_id);
    let outcome = storage.bind("demo-1");
    assert!(matches!(outcome, Err(StorageError::Foreign { .. })));
    let outcome = storage.bind("demo-2");
    assert!(matches!(outcome, Err(StorageError::Foreign { .. })));
}

#[test]
fn a_newer_storage_format_is_refused_and_the_error_names_it() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()));
    let sled = Contained::open(&directory.path().join("raft")).unwrap();
    let newer = |tree: &Tree| {
        let format = Some(9);
        let label = tree.label()?;
        tree.set_label(&Label { format, ..label })
    };
    sled.call(newer).unwrap();
    drop(sled);
    let error = DiskStorage::open(directory.path(), 1).err().unwrap();
    let text = error.to_string();
    assert!(
        text.contains("format 9") && text.contains("up to 2"),
        "{text}"
    );
}

#[test]
fn a_directory_in_use_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let first = open(directory.path());
    let second = DiskStorage::open(directory.path(), 1);
    assert!(matches!(second, Err(StorageError::Locked { .. })));
    drop(first);
    open(directory.path());
}

#[test]
fn a_data_directory_below_a_file_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    fs::write(&file, "").unwrap();
    let outcome = DiskStorage::open(&file.join("below"), 1);
    assert!(matches!(outcome, Err(StorageError::Io { .. })));
}
