//! The keys of changed rows. Those of a huge transaction go to a file, so that memory stays bounded.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead, BufReader, BufWriter, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

use crate::error::Result;
use crate::frame::session::BATCH_BYTES_MAX;
use crate::plan::{
    key::RowKey,
    work::{Changed, KeySet},
};

const MEMORY_MAX: usize = 16 << 20;
/// The bytes that a key takes in memory besides its text.
const OVERHEAD: usize = 64;
/// The maximum number of keys in a batch, which limits the size of its statements.
const BATCH_KEYS_MAX: usize = 2_000;

#[derive(Debug)]
pub struct ChangedKeys {
    directory: PathBuf,
    memory: BTreeSet<(Changed, RowKey)>,
    bytes: usize,
    /// The overflow file, with one key per line; keys may repeat. It is unnamed, so a crash leaves nothing behind.
    file: Option<File>,
}

/// Reads a line of the overflow file.
fn parse(line: &str) -> Option<(Changed, RowKey)> {
    let (letter, rest) = line.split_at_checked(1)?;
    let (number, key) = rest.split_once(' ')?;
    let what = match letter {
        "c" => Changed::Row,
        "r" => Changed::Replaced,
        _ => Changed::Parent,
    };
    Some((what(number.parse().ok()?), key.to_owned()))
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

    /// Removes these keys from `others`.
    pub fn remove_from(&self, others: &mut BTreeSet<(Changed, RowKey)>) -> Result<()> {
        for batch in self.batches()? {
            let (what, keys) = batch?;
            for key in keys {
                others.remove(&(what, key));
            }
        }
        Ok(())
    }

    /// Whether [`Self::batches`] has at most one batch for each flow.
    pub fn is_small(&self) -> bool {
        !self.is_full() && self.bytes < BATCH_BYTES_MAX
    }

    /// Iterates over all changed keys in batches. The keys of a batch stand for the same thing.
    pub fn batches(
        &self,
    ) -> Result<impl Iterator<Item = Result<(Changed, Vec<RowKey>)>> + Send + '_> {
        if let Some(mut file) = self.file.as_ref() {
            file.rewind()?;
        }
        let lines = self.file.iter().flat_map(|it| BufReader::new(it).lines());
        let stored = lines.map(|line| {
            let line = line?;
            parse(&line).ok_or_else(|| std::io::Error::other("a line is damaged"))
        });
        let mut all = stored.chain(self.memory.iter().cloned().map(Ok)).peekable();
        Ok(std::iter::from_fn(move || {
            let (what, first) = match all.next()? {
                Ok(first) => first,
                Err(error) => return Some(Err(error.into())),
            };
            let (mut bytes, mut keys) = (first.len(), vec![first]);
            while keys.len() < BATCH_KEYS_MAX
                && bytes < BATCH_BYTES_MAX
                && let Some(Ok((_, key))) =
                    all.next_if(|it| it.as_ref().is_ok_and(|it| it.0 == what))
            {
                bytes += key.len();
                keys.push(key);
            }
            Some(Ok((what, keys)))
        }))
    }

    fn spill(&mut self) -> Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.directory)?),
        };
        file.seek(SeekFrom::End(0))?;
        let mut writer = BufWriter::new(file);
        for (what, key) in std::mem::take(&mut self.memory) {
            let (letter, number) = match what {
                Changed::Row(number) => ('c', number),
                Changed::Replaced(number) => ('r', number),
                Changed::Parent(number) => ('p', number),
            };
            writeln!(writer, "{letter}{number} {key}")?;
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

    fn add(&mut self, what: Changed, key: RowKey) -> Result<()> {
        let bytes = key.len() + OVERHEAD;
        if self.memory.insert((what, key)) {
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
            let (what, keys) = batch?;
            keys.into_iter().try_for_each(|key| self.add(what, key))?;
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
        let kinds = [Changed::Row(0), Changed::Replaced(0), Changed::Parent(1)];
        let key = |number: usize| (kinds[number % 3], format!("_binary x'{number:0999}'"));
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
        let mut different = BTreeSet::from([0, 1, 39_998, 40_000].map(key));
        keys.remove_from(&mut different).unwrap();
        assert!(different == [key(40_000)].into());
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
