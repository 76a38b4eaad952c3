//! The keys of changed rows. Those of a huge transaction go to a file, so that memory stays bounded.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead, BufReader, BufWriter, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

use crate::error::Result;
use crate::frame::session::BATCH_BYTES_MAX;
use crate::plan::{changes::KeySet, key::RowKey};

const MEMORY_MAX: usize = 16 << 20;
/// The bytes that a key takes in memory besides its text.
const OVERHEAD: usize = 64;
/// The maximum number of keys in a batch, which limits the size of its statements.
const BATCH_KEYS_MAX: usize = 2_000;

#[derive(Debug)]
pub struct ChangedKeys {
    directory: PathBuf,
    memory: BTreeSet<(usize, RowKey)>,
    bytes: usize,
    /// The overflow file, with one key per line; keys may repeat. It is unnamed, so a crash leaves nothing behind.
    file: Option<File>,
}

impl ChangedKeys {
    pub fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            memory: BTreeSet::new(),
            bytes: 0,
            file: None,
        }
    }

    /// Whether enough keys of changed rows have been collected to copy the rows in one transaction.
    pub fn is_full(&self) -> bool {
        self.file.is_some() || self.memory.len() >= BATCH_KEYS_MAX
    }

    /// Removes the changed keys of a flow from `others`.
    pub fn remove_from(&self, flow: usize, others: &mut BTreeSet<RowKey>) -> Result<()> {
        for batch in self.batches()? {
            let (number, keys) = batch?;
            for key in keys.iter().filter(|_| number == flow) {
                others.remove(key);
            }
        }
        Ok(())
    }

    /// Whether [`Self::batches`] has at most one batch for each flow.
    pub fn is_small(&self) -> bool {
        !self.is_full() && self.bytes < BATCH_BYTES_MAX
    }

    /// Iterates over all changed keys in batches. Each batch belongs to one copied table (flow).
    pub fn batches(
        &self,
    ) -> Result<impl Iterator<Item = Result<(usize, Vec<RowKey>)>> + Send + '_> {
        if let Some(mut file) = self.file.as_ref() {
            file.rewind()?;
        }
        let lines = self.file.iter().flat_map(|it| BufReader::new(it).lines());
        let stored = lines.map(|line| {
            let line = line?;
            let parts = line
                .split_once(' ')
                .and_then(|(flow, key)| Some((flow.parse().ok()?, key.to_owned())));
            parts.ok_or_else(|| std::io::Error::other("a line is damaged"))
        });
        let mut all = stored.chain(self.memory.iter().cloned().map(Ok)).peekable();
        Ok(std::iter::from_fn(move || {
            let (flow, first) = match all.next()? {
                Ok(first) => first,
                Err(error) => return Some(Err(error.into())),
            };
            let (mut bytes, mut keys) = (first.len(), vec![first]);
            while keys.len() < BATCH_KEYS_MAX
                && bytes < BATCH_BYTES_MAX
                && let Some(Ok((_, key))) =
                    all.next_if(|it| it.as_ref().is_ok_and(|it| it.0 == flow))
            {
                bytes += key.len();
                keys.push(key);
            }
            Some(Ok((flow, keys)))
        }))
    }

    fn spill(&mut self) -> Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.directory)?),
        };
        file.seek(SeekFrom::End(0))?;
        let mut writer = BufWriter::new(file);
        for (flow, key) in std::mem::take(&mut self.memory) {
            writeln!(writer, "{flow} {key}")?;
        }
        self.bytes = 0;
        Ok(writer.flush()?)
    }
}

impl KeySet for ChangedKeys {
    fn empty(&self) -> Self {
        Self::new(&self.directory)
    }

    fn is_empty(&self) -> bool {
        self.file.is_none() && self.memory.is_empty()
    }

    fn add(&mut self, flow: usize, key: RowKey) -> Result<()> {
        let bytes = key.len() + OVERHEAD;
        if self.memory.insert((flow, key)) {
            self.bytes += bytes;
        }
        if self.bytes > MEMORY_MAX {
            self.spill()
        } else {
            Ok(())
        }
    }

    fn append(&mut self, other: Self) -> Result<()> {
        for batch in other.batches()? {
            let (flow, keys) = batch?;
            keys.into_iter().try_for_each(|key| self.add(flow, key))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_row_keys_spilled_to_disk_are_all_returned_on_every_read() {
        let directory = tempfile::tempdir().unwrap();
        let mut keys = ChangedKeys::new(directory.path());
        let key = |number: usize| (number % 2, format!("_binary x'{number:0999}'"));
        for round in 1..=2 {
            for (flow, key) in (0..round * 20_000).map(key) {
                keys.add(flow, key).unwrap();
            }
            assert!(keys.file.is_some() && keys.bytes <= MEMORY_MAX);
            let mut found = BTreeSet::new();
            for (flow, batch) in keys.batches().unwrap().map(Result::unwrap) {
                assert!(batch.concat().len() < BATCH_BYTES_MAX + 2_000);
                found.extend(batch.into_iter().map(|it| (flow, it)));
            }
            assert!(found == (0..round * 20_000).map(key).collect());
        }
        let mut different = BTreeSet::from([0, 1, 39_998, 40_000].map(|it| key(it).1));
        keys.remove_from(0, &mut different).unwrap();
        assert!(different == [1, 40_000].map(|it| key(it).1).into());
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
