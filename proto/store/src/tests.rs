//! Test fixture: a store in a temporary folder, with generated pages and transactions. No MySQL server is involved.

mod backups;
mod excerpts;
mod moments;
mod s3;
mod scale;

use std::{fs, ops::RangeInclusive, path::PathBuf};

use tempfile::TempDir;
use vt_proto::gtid::GtidSet;

use crate::{error::Result, *};

const PAGE: usize = 4096;
const CLUSTER: &str = "demo-0011";

/// Parses a GTID set in which `A` and `B` stand for the UUIDs of two servers.
fn set(text: &str) -> GtidSet {
    let uuid = |digit: &str| format!("{digit}e11fa47-71ca-11e1-9e33-c80aa9429562");
    text.replace('A', &uuid("1"))
        .replace('B', &uuid("2"))
        .parse()
        .unwrap()
}

/// Generates incompressible pages. The same seed gives the same page, and seed 0 gives zeros.
fn pages(seeds: impl IntoIterator<Item = u32>) -> Vec<u8> {
    let page = |seed: u32| {
        let mut page = vec![0; PAGE];
        if seed > 0 {
            blake3::Hasher::new()
                .update(&seed.to_le_bytes())
                .finalize_xof()
                .fill(&mut page);
        }
        page
    };
    seeds.into_iter().map(page).collect::<Vec<_>>().concat()
}

fn code<T>(outcome: Result<T>) -> &'static str {
    outcome.err().map_or("ok", |error| error.code())
}

struct Testbed {
    folder: TempDir,
    config: StoreConfig,
    store: Store,
    prefix: StorePrefix,
}

impl Testbed {
    async fn new() -> Self {
        Self::with(|_| {}).await
    }

    async fn with(change: impl FnOnce(&mut StoreConfig)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let key = folder.path().join("key");
        Key::create(&key).unwrap();
        let mut config = StoreConfig {
            url: format!("file://{}/store", folder.path().display()),
            credentials_file: None,
            key_file: Some(key),
        };
        change(&mut config);
        Self {
            store: Store::create(&config, CLUSTER).await.unwrap(),
            folder,
            config,
            prefix: StorePrefix {
                set: "main".into(),
                lineage: 0,
            },
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join("store").join(name)
    }

    fn damage(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = fs::read(self.path(name)).unwrap();
        change(&mut bytes);
        fs::write(self.path(name), bytes).unwrap();
    }

    /// A manifest of epoch 1, with the id `at<second>`.
    fn manifest(&self, second: u64, gtid: &str) -> Manifest {
        Manifest {
            id: format!("at{second}"),
            prefix: self.prefix.clone(),
            epoch: 1,
            gtid_low: set(gtid),
            gtid_high: set(gtid),
            end_ms: second * 1000,
            ..Manifest::default()
        }
    }

    async fn pack(&self, bytes: &[u8]) -> (Map, u64) {
        let mut packer = self.store.packer(&self.prefix, "").await.unwrap();
        let places = packer.add(bytes, PAGE);
        let map = packer.finish(vec![MappedFile::new(
            "d/t.ibd".into(),
            bytes.len() as u64,
            PAGE as u32,
            &places,
        )]);
        for pack in packer.full() {
            self.store.put(&pack).await.unwrap();
        }
        (map, packer.bytes_new)
    }

    async fn back_up(&self, second: u64, gtid: &str, bytes: &[u8]) -> Manifest {
        let (map, bytes_new) = self.pack(bytes).await;
        let manifest = Manifest {
            bytes_new,
            ..self.manifest(second, gtid)
        };
        self.store.finish_backup(&manifest, map).await.unwrap();
        manifest
    }

    async fn read(&self, manifest: &Manifest) -> Result<Vec<u8>> {
        let map = self.store.map(manifest).await?;
        let mut bytes = vec![0; map.files[0].size as usize];
        for (pack, runs) in map.packs.iter().zip(map.by_pack()) {
            let mut pack = self.store.read_pack(&self.prefix, &pack.id, Ok).await?;
            for (_, run) in runs {
                for (slot, page) in (run.slot..run.slot + run.count)
                    .zip(bytes[run.page as usize * PAGE..].chunks_mut(PAGE))
                {
                    page.copy_from_slice(&pack.page(slot)?);
                }
            }
        }
        Ok(bytes)
    }

    /// Archives one stream, with ten transactions per segment. `A:n` commits at second n, and `B:n` at second 100 + n.
    async fn archive(
        &self,
        epoch: u64,
        before: &str,
        source: &str,
        numbers: RangeInclusive<u64>,
    ) -> Vec<String> {
        let mut writer = self
            .store
            .segment_writer(&self.prefix, epoch, &set(before))
            .unwrap();
        let entry = |number: &u64| {
            let time_us = (number + if source == "B" { 100 } else { 0 }) * 1_000_000;
            let statement = format!("DROP TABLE IF EXISTS `shop$_80`.`t{number}`");
            Entry {
                transaction: Transaction {
                    gtid: set(&format!("{source}:{number}")),
                    time_us,
                    tables: Vec::new(),
                    statement,
                },
                length: 1,
                ends: true,
            }
        };
        let mut names = Vec::new();
        for numbers in Vec::from_iter(numbers).chunks(10) {
            let object = writer.seal(&Segment {
                format: Vec::new(),
                entries: numbers.iter().map(entry).collect(),
                events: vec![0; numbers.len()],
            });
            self.store.put(&object).await.unwrap();
            names.push(object.name);
        }
        names
    }

    /// Plans a restore, and asserts that the plan's segments lead to its target in commit order.
    async fn plan(&self, moment: Moment) -> Result<Plan> {
        let plan = self.store.plan(&self.prefix, &moment, None).await?;
        let (mut have, mut time_us) = (plan.base.gtid_low.clone(), 0);
        for leg in &plan.legs {
            for name in leg.segments() {
                for Entry { transaction, .. } in self.store.segment(name).await?.entries {
                    if leg.take.contains(&transaction.gtid) {
                        assert!(
                            transaction.time_us > time_us,
                            "twice or out of order: {transaction:?}"
                        );
                        (have, time_us) = (have.union(&transaction.gtid), transaction.time_us);
                    }
                }
            }
        }
        assert_eq!(have, plan.target);
        Ok(plan)
    }

    async fn check(&self, read_all: bool) -> Checked {
        self.store
            .check(&self.prefix, read_all, &Progress::default())
            .await
            .unwrap()
    }

    /// Runs garbage collection with a grace period of 10 ms.
    async fn collect(&self, now_ms: u64, log_from_second: u64) -> Result<Collected> {
        self.store
            .collect(
                &self.prefix,
                &Collect {
                    now_ms,
                    grace_ms: 10,
                    log_from_ms: log_from_second * 1000,
                    dry_run: false,
                },
            )
            .await
    }
}
