//! Packs the received pieces of a backup, and builds the map that says where each page is stored. It runs on its own
//! thread, and writes only the redo log to the local disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Read,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use tokio::sync::mpsc::{Receiver, Sender};
use vt_store::{Manifest, Map, MappedFile, Object, Packer, PageSlot};
use vt_wire::{
    Malformed,
    clone::{Extent, File, Stage},
};

use super::page::Form;
use crate::{
    error::{BackupError, Result, at},
    server::release,
};

/// The space id of a file that is not an InnoDB tablespace.
pub const NO_SPACE: u32 = u32::MAX;
/// How many bytes are read at a time: a multiple of every InnoDB page size.
pub const READ_LENGTH: u64 = 4 << 20;
/// This file makes mysqld create the folders of empty schemas and its log tables at the first start.
const FIX_UP_FILE: &str = "#clone/#status_fix";

pub enum Piece {
    Stage(Stage),
    File(Stage, File),
    Data(Extent, Bytes),
    End,
}

#[derive(Default)]
struct Copied {
    file: File,
    places: Vec<PageSlot>,
    /// Pages that failed their checksum. They only matter at the end, as CLONE resends a page that was being written.
    bad_pages: BTreeSet<u64>,
}

pub struct Assembly {
    packer: Packer,
    release: [u32; 3],
    checks_pages: bool,
    folder: PathBuf,
    stage: Stage,
    files: BTreeMap<u32, Copied>,
    /// The sizes of the redo log files. Redo arrives in overlapping pieces, so it is collected in local files first.
    redo: BTreeMap<u32, u64>,
}

impl Copied {
    fn form(&self) -> Form {
        if self.file.space_id == NO_SPACE {
            Form::default()
        } else {
            Form(self.file.space_flags)
        }
    }
}

fn relative_name(file: &File) -> Result<String> {
    let name = str::from_utf8(&file.name)
        .map_err(|_| Malformed("received a file name that is not UTF-8"))?;
    let name = name.trim_start_matches("./");
    if name.split('/').any(|step| ["", ".", ".."].contains(&step)) {
        return Err(BackupError::Outside(name.to_owned()));
    }
    Ok(name.to_owned())
}

impl Assembly {
    pub fn new(packer: Packer, manifest: &Manifest, folder: &Path) -> Self {
        Self {
            packer,
            release: release(&manifest.server_version),
            checks_pages: manifest
                .settings
                .get("innodb_checksum_algorithm")
                .is_some_and(|name| name.ends_with("crc32")),
            folder: folder.to_owned(),
            stage: Stage::Begun,
            files: BTreeMap::new(),
            redo: BTreeMap::new(),
        }
    }

    pub fn run(
        mut self,
        mut pieces: Receiver<Piece>,
        packs: &Sender<Object>,
    ) -> Result<(Map, Packer)> {
        loop {
            match pieces.blocking_recv().ok_or_else(cancelled)? {
                Piece::Stage(stage) => self.stage = stage,
                Piece::File(_, file) if self.stage == Stage::Redo => {
                    self.redo.insert(file.index, file.size);
                }
                Piece::File(stage, file) => self.take_file(stage, file)?,
                Piece::Data(extent, bytes) if self.stage == Stage::Redo => {
                    self.take_redo(extent, &bytes)?
                }
                Piece::Data(extent, bytes) => {
                    self.take_pages(extent.file, extent.offset, &bytes)?;
                    if self.stage == Stage::Pages && extent.offset == 0 {
                        self.grow(extent);
                    }
                }
                Piece::End => return self.finish(packs),
            }
            self.hand_out(packs)?;
        }
    }

    fn hand_out(&mut self, packs: &Sender<Object>) -> Result<()> {
        self.packer
            .full()
            .into_iter()
            .try_for_each(|pack| packs.blocking_send(pack).map_err(|_| cancelled()))
    }

    fn take_file(&mut self, stage: Stage, mut file: File) -> Result<()> {
        if !file.deleted {
            let name = relative_name(&file)?;
            if file.encrypted {
                return Err(BackupError::Encrypted(name));
            }
            // A restore does not need the buffer pool dump.
            file.deleted = name == "ib_buffer_pool";
        }
        if let Some(known) = self.files.get_mut(&file.index) {
            known.file = File {
                size: file.size.max(known.file.size),
                deleted: file.deleted || known.file.deleted,
                ..file
            };
            return Ok(());
        }
        let (index, mut first_page) = (file.index, Vec::new());
        if stage > Stage::Files {
            let (page, size) = Form(file.space_flags).new_space(file.space_id, self.release);
            (first_page, file.size) = (page, file.size.max(size));
        }
        self.files.insert(
            index,
            Copied {
                file,
                ..Copied::default()
            },
        );
        self.take_pages(index, 0, &first_page)
    }

    fn take_pages(&mut self, index: u32, offset: u64, bytes: &[u8]) -> Result<()> {
        let copied = self
            .files
            .get_mut(&index)
            .ok_or(Malformed("received data for an unknown file"))?;
        if copied.file.deleted || bytes.is_empty() {
            return Ok(());
        }
        let (form, is_space) = (copied.form(), copied.file.space_id != NO_SPACE);
        let size = form.size();
        if !offset.is_multiple_of(size as u64) || (is_space && !bytes.len().is_multiple_of(size)) {
            return Err(Malformed("received data that is not aligned to pages").into());
        }
        let first = u32::try_from(offset / size as u64)
            .map_err(|_| Malformed("page number out of range"))? as usize;
        let places = self.packer.add(bytes, size);
        copied.places.resize(
            copied.places.len().max(first + places.len()),
            PageSlot::ZEROS,
        );
        for ((number, page), place) in (first..).zip(bytes.chunks(size)).zip(places) {
            copied.places[number] = place;
            if self.checks_pages && is_space && place != PageSlot::ZEROS && !form.is_intact(page) {
                copied.bad_pages.insert(number as u64);
            } else {
                copied.bad_pages.remove(&(number as u64));
            }
        }
        copied.file.size = copied.file.size.max(offset + bytes.len() as u64);
        Ok(())
    }

    /// Extends a tablespace's files. The system tablespace may have several, of which the last one grows.
    fn grow(&mut self, extent: Extent) {
        let mut files = self
            .files
            .range_mut(extent.file..)
            .map(|(_, copied)| &mut copied.file)
            .peekable();
        let mut rest = extent.space_size;
        while let Some(file) = files.next() {
            if files
                .peek()
                .is_none_or(|next| next.space_id != file.space_id)
            {
                file.size = file.size.max(rest);
                return;
            }
            rest = rest.saturating_sub(file.size);
        }
    }

    fn redo_file(&self, index: u32) -> Result<fs::File> {
        let path = self.folder.join(format!("redo-{index}"));
        fs::File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(at(&path))
    }

    fn take_redo(&self, extent: Extent, bytes: &[u8]) -> Result<()> {
        if !self.redo.contains_key(&extent.file) {
            return Err(Malformed("received redo log data for an unknown file").into());
        }
        self.redo_file(extent.file)?
            .write_all_at(bytes, extent.offset)
            .map_err(at(&self.folder))
    }

    fn pack_redo(&mut self, packs: &Sender<Object>) -> Result<Vec<MappedFile>> {
        let (is_old, page_size) = (self.release < [8, 0, 30], Form::default().size());
        // Add a second redo log file if it is missing: MySQL before 8.0.30 does not start with only one.
        if is_old && let Some(&size) = self.redo.get(&0) {
            self.redo.entry(1).or_insert(size);
        }
        let mut files = Vec::new();
        for (index, size) in self.redo.clone() {
            let (file, mut bytes, mut places, mut length) =
                (self.redo_file(index)?, Vec::new(), Vec::new(), 0);
            while (&file)
                .take(READ_LENGTH)
                .read_to_end(&mut bytes)
                .map_err(at(&self.folder))?
                > 0
            {
                places.extend(self.packer.add(&bytes, page_size));
                self.hand_out(packs)?;
                length += bytes.len() as u64;
                bytes.clear();
            }
            let name = if is_old {
                format!("ib_logfile{index}")
            } else {
                format!("#innodb_redo/#ib_redo{index}")
            };
            files.push(MappedFile::new(
                name,
                size.max(length),
                page_size as u32,
                &places,
            ));
        }
        Ok(files)
    }

    fn finish(mut self, packs: &Sender<Object>) -> Result<(Map, Packer)> {
        let mut files = vec![MappedFile::new(FIX_UP_FILE.into(), 0, 0, &[])];
        let mut names = BTreeSet::new();
        for copied in self.files.values().filter(|copied| !copied.file.deleted) {
            let name = relative_name(&copied.file)?;
            if let Some(&page) = copied.bad_pages.first() {
                return Err(BackupError::PageDamaged { file: name, page });
            }
            if !names.insert(name.clone()) {
                return Err(Malformed("received two files with the same name").into());
            }
            files.push(MappedFile::new(
                name,
                copied.file.size,
                copied.form().size() as u32,
                &copied.places,
            ));
        }
        self.packer.close();
        files.extend(self.pack_redo(packs)?);
        let map = self.packer.finish(files);
        self.hand_out(packs)?;
        Ok((map, self.packer))
    }
}

fn cancelled() -> BackupError {
    BackupError::Copy("the copy was cancelled".into())
}
