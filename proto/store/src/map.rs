//! The page map of a backup: the pack and slot of every page of every file. A map never refers to another map.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    error::{Result, StoreError},
    objects::blocking,
    prefix::{Manifest, StorePrefix},
    sealed::encode,
    store::Store,
};

/// The pack and slot in which a page is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PageSlot {
    pub(crate) pack: u32,
    pub(crate) slot: u32,
}

impl PageSlot {
    /// The marker for a page of zeros, which is not stored in any pack.
    pub const ZEROS: Self = Self {
        pack: u32::MAX,
        slot: 0,
    };
}

/// A run of pages that are consecutive both in the file and in the pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub page: u64,
    pub count: u32,
    /// An index into [`Map::packs`].
    pub pack: u32,
    pub slot: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedFile {
    /// The file's path, relative to the data directory.
    pub name: String,
    pub size: u64,
    pub page_size: u32,
    pub runs: Vec<Run>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackName {
    pub id: String,
    pub bytes: u64,
    pub slots: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Map {
    pub packs: Vec<PackName>,
    pub files: Vec<MappedFile>,
}

impl MappedFile {
    pub fn new(name: String, size: u64, page_size: u32, places: &[PageSlot]) -> Self {
        let mut runs: Vec<Run> = Vec::new();
        for (page, &PageSlot { pack, slot }) in (0..)
            .zip(places)
            .filter(|(_, place)| **place != PageSlot::ZEROS)
        {
            match runs.last_mut() {
                Some(run)
                    if (
                        run.page + u64::from(run.count),
                        run.pack,
                        run.slot + run.count,
                    ) == (page, pack, slot) =>
                {
                    run.count += 1
                }
                _ => runs.push(Run {
                    page,
                    count: 1,
                    pack,
                    slot,
                }),
            }
        }
        Self {
            name,
            size,
            page_size,
            runs,
        }
    }
}

impl Map {
    /// Builds a backup's page map, keeping only those of `packs` that hold pages of the files.
    pub(crate) fn new(packs: &[PackName], mut files: Vec<MappedFile>) -> Self {
        let (mut used, mut numbers) = (Vec::new(), BTreeMap::new());
        for run in files.iter_mut().flat_map(|file| &mut file.runs) {
            run.pack = *numbers.entry(run.pack).or_insert_with(|| {
                used.push(packs[run.pack as usize].clone());
                used.len() as u32 - 1
            });
        }
        Self { packs: used, files }
    }

    /// For each pack, the ranges of consecutive pages that it holds, each with the index of its file.
    pub fn by_pack(&self) -> Vec<Vec<(usize, Run)>> {
        let mut packs = vec![Vec::new(); self.packs.len()];
        for (index, file) in self.files.iter().enumerate() {
            for run in &file.runs {
                packs[run.pack as usize].push((index, *run));
            }
        }
        packs
    }

    /// Whether every file is inside the data directory, and every range of pages lies within its pack.
    fn is_sound(&self) -> bool {
        let fits = |run: &Run| {
            self.packs
                .get(run.pack as usize)
                .is_some_and(|pack| run.slot.saturating_add(run.count) <= pack.slots)
        };
        self.files
            .iter()
            .all(|file| is_below_data_dir(&file.name) && file.runs.iter().all(fits))
    }
}

pub(crate) fn is_below_data_dir(name: &str) -> bool {
    name.split('/').all(|step| !["", ".", ".."].contains(&step))
}

impl Store {
    pub async fn map(&self, manifest: &Manifest) -> Result<Map> {
        let name = manifest.map_name()?;
        let map: Map = self.document(&name).await?;
        map.is_sound()
            .then_some(map)
            .ok_or(StoreError::Damaged(name))
    }

    /// Fails unless every pack of the map exists with its full length. No pack is read.
    pub async fn require_packs(&self, prefix: &StorePrefix, map: &Map) -> Result<()> {
        let present = self.objects.list(&prefix.name("packs")?).await?;
        for pack in &map.packs {
            match present.get(&pack.id) {
                Some(bytes) if *bytes == pack.bytes => {}
                Some(_) => return Err(StoreError::Damaged(prefix.pack_name(&pack.id)?)),
                None => return Err(StoreError::Missing(prefix.pack_name(&pack.id)?)),
            }
        }
        Ok(())
    }

    /// Completes a backup whose packs are stored: writes the map, its list of packs, and finally the manifest.
    pub async fn finish_backup(&self, manifest: &Manifest, map: Map) -> Result<()> {
        self.require_packs(&manifest.prefix, &map).await?;
        let packs = map.is_sound().then(|| map.packs.clone());
        let (name, head) = (manifest.map_name()?, blocking(move || encode(&map)).await);
        let written = Box::pin(self.put_sealed(&name, head)).await?;
        let hash = written.map(|bytes| *blake3::hash(&bytes).as_bytes());
        if let Some((hash, packs)) = hash.zip(packs) {
            Box::pin(self.put_pack_list(manifest, hash, packs)).await?;
        }
        self.put_head(
            &manifest.prefix.manifest_name(&manifest.id)?,
            encode(manifest),
        )
        .await
    }
}
