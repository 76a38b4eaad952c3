//! Reads a binary log file transaction by transaction, also while mysqld appends to it.

use std::{fs::File, io, path::Path};

use anyhow::{Context, ensure};
use vt_proto::gtid::{GtidSet, GtidSource};
use vt_wire::binlog::{EVENT_HEADER_LENGTH, EventHeader, MAGIC, stream::Begin};

use super::binlog_files::{Window, name};

pub struct Transactions {
    window: Window,
    /// The file's format description event.
    pub format: Vec<u8>,
    /// Where the search for the next transaction begins.
    pub offset: u64,
    end: u64,
}

pub struct Transaction {
    pub source: GtidSource,
    pub number: u64,
    /// When the primary committed it.
    pub time_us: u64,
    pub offset: u64,
    pub length: u64,
}

impl Transaction {
    pub fn is_in(&self, gtids: &GtidSet) -> bool {
        gtids.has(&self.source, self.number)
    }

    pub fn add_to(&self, gtids: &mut GtidSet) {
        gtids.add(self.source.clone(), self.number, self.number);
    }
}

impl Transactions {
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        let mut opened = Self {
            end: file.metadata()?.len(),
            window: Window::new(file),
            format: Vec::new(),
            offset: MAGIC.len() as u64,
        };
        opened.format = opened.event_at(opened.offset)?.unwrap_or_default().to_vec();
        Ok(opened)
    }

    /// None at the end of the file, or at a transaction that is not complete.
    pub fn next_one(&mut self) -> anyhow::Result<Option<Transaction>> {
        loop {
            let offset = self.offset;
            let Some(event) = self.event_at(offset)? else {
                return Ok(None);
            };
            if !EventHeader::parse(event)?.kind.is_gtid() {
                self.offset += event.len() as u64;
                continue;
            }
            let Begin {
                id,
                time_us,
                length,
                ..
            } = Begin::parse(event)?;
            ensure!(
                length > 0,
                "the transaction at offset {offset} has no length"
            );
            if offset.saturating_add(length) > self.end {
                return Ok(None);
            }
            self.offset += length;
            let (source, number) = name(&id).map_err(anyhow::Error::msg)?;
            return Ok(Some(Transaction {
                source,
                number,
                time_us,
                offset,
                length,
            }));
        }
    }

    pub fn each_event(
        &mut self,
        of: &Transaction,
        mut take: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut offset = of.offset;
        while offset < of.offset + of.length {
            let event = self.event_at(offset)?.context("an event is cut short")?;
            offset += event.len() as u64;
            take(event)?;
        }
        Ok(())
    }

    fn event_at(&mut self, offset: u64) -> io::Result<Option<&[u8]>> {
        let header = EventHeader::parse(self.window.read(offset, EVENT_HEADER_LENGTH)?);
        let length = header.map_or(0, |it| it.length as usize);
        if length < EVENT_HEADER_LENGTH || offset + length as u64 > self.end {
            return Ok(None);
        }
        self.window.read(offset, length).map(Some)
    }
}
