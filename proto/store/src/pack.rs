//! Packs of pages. Each page is compressed and sealed separately, and a page already in the store is not packed again.

use std::{collections::BTreeSet, mem, thread};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use zstd::bulk::{Compressor, Decompressor};

use crate::{
    error::{Result, StoreError, unless_lost},
    map::{Map, MappedFile, PackName, PageSlot},
    objects::{Object, blocking},
    prefix::{READS_AT_ONCE, StorePrefix},
    progress::now_ms,
    sealed::{Cipher, Seal},
    store::Store,
};

const PACK_BYTES_MAX: usize = 16 << 20;
const PAGE_SIZE_MAX: usize = 64 << 10;
/// The size of one entry in a pack's head: the page's hash, and the end offset of its slot.
const LINE_LENGTH: usize = 20;
/// The minimum number of pages that justifies another thread.
const PAGES_PER_THREAD_MIN: usize = 32;
static ZEROS: [u8; PAGE_SIZE_MAX] = [0; PAGE_SIZE_MAX];

type Hash = [u8; 16];

fn hash_key(cipher: &Cipher) -> [u8; 32] {
    blake3::derive_key("vitrail backup 1 page", &cipher.key)
}

fn hash(key: &[u8; 32], page: &[u8]) -> Hash {
    blake3::keyed_hash(key, page).as_bytes().as_chunks().0[0]
}

fn lines(head: &[u8]) -> impl Iterator<Item = (Hash, usize)> {
    let lines = head.as_chunks::<LINE_LENGTH>().0.iter();
    lines.map(|&[hash @ .., a, b, c, d]| (hash, u32::from_le_bytes([a, b, c, d]) as usize))
}

/// The creation time in a pack's name, or `None` if `id` is not a pack's name.
pub(crate) fn pack_time(id: &str) -> Option<u64> {
    id.split_once('-')
        .filter(|(_, random)| random.len() == 16)?
        .0
        .parse()
        .ok()
}

impl StorePrefix {
    pub(crate) fn pack_name(&self, id: &str) -> Result<String> {
        self.name(&format!("packs/{id}"))
    }
}

struct OpenPack {
    id: String,
    seal: Seal,
    head: Vec<u8>,
    body: Vec<u8>,
}

enum Examined {
    Known(PageSlot),
    New { hash: Hash, compressed: Vec<u8> },
}

/// Builds packs from pages. It does no I/O: the caller stores the objects that [`Packer::full`] returns.
pub struct Packer {
    cipher: Cipher,
    folder: String,
    /// The pages that are already in the store, sorted by hash.
    known: Vec<(Hash, PageSlot)>,
    packs: Vec<PackName>,
    open: Option<OpenPack>,
    full: Vec<Object>,
    threads: usize,
    pub bytes_new: u64,
    pub bytes_stored: u64,
}

impl Packer {
    /// Adds pages of at most 64 KiB, of which the last may be short, and returns the pack and slot of each.
    pub fn add(&mut self, bytes: &[u8], page_size: usize) -> Vec<PageSlot> {
        let share = (bytes.len() / page_size)
            .div_ceil(self.threads)
            .max(PAGES_PER_THREAD_MIN)
            * page_size;
        let this = &*self;
        let examined = thread::scope(|scope| {
            let mut shares = bytes.chunks(share);
            let own = shares.next().unwrap_or_default();
            let others: Vec<_> = shares
                .map(|share| scope.spawn(move || this.examine(share, page_size)))
                .collect();
            let mut all = this.examine(own, page_size);
            all.extend(
                others
                    .into_iter()
                    .flat_map(|other| other.join().expect("examining does not panic")),
            );
            all
        });
        let pages = examined.into_iter().zip(bytes.chunks(page_size));
        pages
            .map(|(examined, page)| match examined {
                Examined::Known(place) => place,
                Examined::New { hash, compressed } => {
                    self.bytes_new += page.len() as u64;
                    self.append(hash, &compressed)
                }
            })
            .collect()
    }

    fn examine(&self, bytes: &[u8], page_size: usize) -> Vec<Examined> {
        let key = hash_key(&self.cipher);
        let mut compressor = Compressor::new(1).expect("1 is a level");
        bytes
            .chunks(page_size)
            .map(|page| {
                if *page == ZEROS[..page.len()] {
                    return Examined::Known(PageSlot::ZEROS);
                }
                let hash = hash(&key, page);
                match self.known.binary_search_by_key(&hash, |(hash, _)| *hash) {
                    Ok(found) => Examined::Known(self.known[found].1),
                    Err(_) => Examined::New {
                        hash,
                        compressed: compressor
                            .compress(page)
                            .expect("compression in memory does not fail"),
                    },
                }
            })
            .collect()
    }

    fn append(&mut self, hash: Hash, compressed: &[u8]) -> PageSlot {
        let open = self.open.get_or_insert_with(|| {
            let id = format!("{:013}-{:016x}", now_ms(), rand::random::<u64>());
            let seal = self.cipher.seal(&format!("{}/{id}", self.folder));
            OpenPack {
                id,
                seal,
                head: Vec::new(),
                body: Vec::with_capacity(PACK_BYTES_MAX + 2 * PAGE_SIZE_MAX),
            }
        });
        let place = PageSlot {
            pack: self.packs.len() as u32,
            slot: (open.head.len() / LINE_LENGTH) as u32,
        };
        open.seal.put(place.slot + 1, compressed, &mut open.body);
        open.head.extend_from_slice(&hash);
        open.head
            .extend_from_slice(&(open.body.len() as u32).to_le_bytes());
        if open.head.len() + open.body.len() >= PACK_BYTES_MAX {
            self.close();
        }
        place
    }

    /// Ends the current pack, so that pages that change often do not share a pack with pages that stay unchanged.
    pub fn close(&mut self) {
        let Some(OpenPack {
            id,
            seal,
            head,
            body,
        }) = self.open.take()
        else {
            return;
        };
        let bytes = seal.finish(&head, &body);
        self.bytes_stored += bytes.len() as u64;
        self.packs.push(PackName {
            id,
            bytes: bytes.len() as u64,
            slots: (head.len() / LINE_LENGTH) as u32,
        });
        self.full.push(Object {
            name: seal.name,
            bytes: bytes.into(),
        });
    }

    /// The packs that were closed since the last call.
    pub fn full(&mut self) -> Vec<Object> {
        mem::take(&mut self.full)
    }

    /// Closes the last pack, and builds the backup's page map for these files.
    pub fn finish(&mut self, files: Vec<MappedFile>) -> Map {
        self.close();
        Map::new(&self.packs, files)
    }
}

pub struct Pack {
    seal: Seal,
    lines: Vec<(Hash, usize)>,
    body: Bytes,
    hash_key: [u8; 32],
    decompressor: Decompressor<'static>,
}

impl Pack {
    /// Returns the page in a slot, after verifying its authentication tag and its hash.
    pub fn page(&mut self, slot: u32) -> Result<Vec<u8>> {
        let damaged = || self.seal.damaged();
        let &(expected, end) = self.lines.get(slot as usize).ok_or_else(damaged)?;
        let start = slot
            .checked_sub(1)
            .map_or(0, |before| self.lines[before as usize].1);
        let compressed = self
            .seal
            .open(slot + 1, self.body.get(start..end).ok_or_else(damaged)?)?;
        let page = self
            .decompressor
            .decompress(&compressed, PAGE_SIZE_MAX)
            .ok();
        page.filter(|page| hash(&self.hash_key, page) == expected)
            .ok_or_else(damaged)
    }
}

impl Store {
    /// Creates a packer that reuses the pages of the tablet's last backup, and of any interrupted attempts since.
    pub async fn packer(&self, prefix: &StorePrefix, tablet: &str) -> Result<Packer> {
        let read = |(id, bytes): (String, u64)| async move {
            Ok((self.head(&prefix.pack_name(&id)?).await?, id, bytes))
        };
        let mut heads = stream::iter(self.reusable_packs(prefix, tablet).await?)
            .map(read)
            .buffered(READS_AT_ONCE);
        let (mut known, mut packs) = (Vec::new(), Vec::new());
        while let Some(read) = heads.next().await {
            let Some((opened, id, bytes)) = unless_lost(read, &mut Vec::new())? else {
                continue;
            };
            if lines(&opened.head)
                .last()
                .is_some_and(|(_, end)| (opened.body + end) as u64 == bytes)
            {
                let pack = packs.len() as u32;
                known.extend(
                    lines(&opened.head)
                        .zip(0..)
                        .map(|((hash, _), slot)| (hash, PageSlot { pack, slot })),
                );
                packs.push(PackName {
                    id,
                    bytes,
                    slots: (opened.head.len() / LINE_LENGTH) as u32,
                });
            }
        }
        let known = blocking(move || {
            known.sort_unstable();
            known
        })
        .await;
        let threads =
            thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, 8));
        Ok(Packer {
            cipher: self.cipher.clone(),
            folder: prefix.name("packs")?,
            known,
            packs,
            open: None,
            full: Vec::new(),
            threads,
            bytes_new: 0,
            bytes_stored: 0,
        })
    }

    async fn reusable_packs(
        &self,
        prefix: &StorePrefix,
        tablet: &str,
    ) -> Result<Vec<(String, u64)>> {
        let backups = self.backups(prefix).await?;
        let previous = backups
            .iter()
            .rfind(|backup| backup.tablet == tablet)
            .or(backups.last());
        let mut alive = BTreeSet::new();
        if let Some(previous) = previous
            && let Some(map) = unless_lost(self.map(previous).await, &mut Vec::new())?
        {
            for (runs, pack) in map.by_pack().into_iter().zip(map.packs) {
                // If more than half of a pack is unused, its pages are packed again so that it can be deleted.
                if 2 * runs
                    .iter()
                    .map(|(_, run)| u64::from(run.count))
                    .sum::<u64>()
                    >= u64::from(pack.slots)
                {
                    alive.insert(pack.id);
                }
            }
        }
        let newest = backups.last().map(|backup| backup.end_ms);
        let (marks, damaged) = (self.marks(prefix).await?, self.damaged_packs(prefix).await?);
        let mut packs = Vec::new();
        for (id, bytes) in self.objects.list(&prefix.name("packs")?).await? {
            let wanted = alive.contains(&id) || pack_time(&id) > newest;
            if wanted && !damaged.contains(&id) && !marks.contains_key(&prefix.pack_name(&id)?) {
                packs.push((id, bytes));
            }
        }
        Ok(packs)
    }

    pub(crate) async fn damaged_packs(&self, prefix: &StorePrefix) -> Result<BTreeSet<String>> {
        Ok(self
            .objects
            .list(&prefix.name("damaged")?)
            .await?
            .into_keys()
            .collect())
    }

    /// Fetches a pack and passes it to `read` on a blocking thread. Damage is recorded in the store, so that no later
    /// backup reuses the pack.
    pub async fn read_pack<T: Send + 'static>(
        &self,
        prefix: &StorePrefix,
        id: &str,
        read: impl FnOnce(Pack) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (name, cipher) = (prefix.pack_name(id)?, self.cipher.clone());
        let bytes = self.objects.get(&name).await?;
        let outcome = blocking(move || {
            let opened = cipher.open(&name, &bytes)?;
            read(Pack {
                lines: lines(&opened.head).collect(),
                body: bytes.slice(opened.body..),
                seal: opened.seal,
                hash_key: hash_key(&cipher),
                decompressor: Decompressor::default(),
            })
        })
        .await;
        if matches!(outcome, Err(StoreError::Damaged(_)))
            && let Err(error) = self
                .put_head(&prefix.name(&format!("damaged/{id}"))?, Vec::new())
                .await
        {
            tracing::warn!(pack = id, %error, "cannot mark the pack as damaged in the store");
        }
        outcome
    }
}
