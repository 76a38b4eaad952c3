//! The store folder (`StorePrefix`) for one unbroken history (lineage) of a replica set. It records where the lineage
//! branched off, which transactions survived each failover, and the manifests of its backups.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use vt_proto::gtid::GtidSet;

use crate::{
    error::{Result, StoreError, unless_lost},
    gtid_text,
    location::is_plain,
    progress::now_ms,
    sealed::encode,
    store::Store,
};

/// How many small objects are read concurrently.
pub(crate) const READS_AT_ONCE: usize = 8;

/// Parses the epoch at the start of an archive stream's name.
pub(crate) fn epoch_of(stream: &str) -> Option<u64> {
    stream.split_once('-')?.0.parse().ok()
}

/// The folder of a store that holds one unbroken history (lineage) of one replica set.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StorePrefix {
    pub set: String,
    /// The number of the replica set's unbroken history. A restore starts a new one, with a larger number.
    pub lineage: u64,
}

/// The description of a base backup. It is written last, and marks the backup as complete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub id: String,
    #[serde(rename = "shelf")]
    pub prefix: StorePrefix,
    pub tablet: String,
    pub epoch: u64,
    pub server_version: String,
    /// The backup contains at least these transactions. The exact set is known only after starting a server on it.
    #[serde(with = "gtid_text")]
    pub gtid_low: GtidSet,
    /// The backup contains at most these transactions.
    #[serde(with = "gtid_text")]
    pub gtid_high: GtidSet,
    pub begin_ms: u64,
    pub end_ms: u64,
    /// The total size of the backed-up files.
    pub bytes_data: u64,
    /// The uncompressed size of the pages that the store did not have yet.
    pub bytes_new: u64,
    /// The size of the packs that this backup added.
    pub bytes_stored: u64,
    pub method: String,
    pub schemas: Vec<String>,
    /// The server settings that mysqld needs in order to start on this backup.
    pub settings: BTreeMap<String, String>,
}

/// Where a backup history (lineage) branched off: its parent lineage, and the GTID set at that point.
#[derive(Serialize, Deserialize)]
pub(crate) struct Origin {
    pub parent: StorePrefix,
    #[serde(with = "gtid_text")]
    pub start: GtidSet,
    pub time_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct EpochEnd {
    #[serde(with = "gtid_text")]
    kept: GtidSet,
}

fn plain(name: &str) -> Result<&str> {
    is_plain(name).then_some(name).ok_or_else(|| {
        StoreError::Config(format!(
            "{name:?} is not a valid name in a store: use letters, digits, '.', '_' and '-'"
        ))
    })
}

impl StorePrefix {
    pub(crate) fn name(&self, rest: &str) -> Result<String> {
        Ok(format!(
            "sets/{}/{:020}/{rest}",
            plain(&self.set)?,
            self.lineage
        ))
    }

    pub(crate) fn manifest_name(&self, id: &str) -> Result<String> {
        self.name(&format!("backups/{}", plain(id)?))
    }

    fn epoch_name(&self, epoch: u64) -> Result<String> {
        self.name(&format!("epochs/{epoch:020}"))
    }
}

impl Manifest {
    /// The page map's object name. It includes the time, as a failed attempt with this id may have left its own map.
    pub(crate) fn map_name(&self) -> Result<String> {
        self.prefix
            .name(&format!("maps/{}-{}", plain(&self.id)?, self.end_ms))
    }

    pub(crate) fn pack_list_name(&self) -> Result<String> {
        self.prefix
            .name(&format!("packlists/{}-{}", plain(&self.id)?, self.end_ms))
    }
}

impl Store {
    pub async fn prefixes(&self) -> Result<Vec<StorePrefix>> {
        let mut prefixes = Vec::new();
        for set in self.objects.folders("sets").await? {
            if is_plain(&set) {
                prefixes.extend(self.prefixes_of(&set).await?);
            }
        }
        Ok(prefixes)
    }

    pub(crate) async fn prefixes_of(&self, set: &str) -> Result<Vec<StorePrefix>> {
        let names = self
            .objects
            .folders(&format!("sets/{}", plain(set)?))
            .await?;
        let lineages = names.iter().filter_map(|name| name.parse().ok());
        Ok(lineages
            .map(|lineage| StorePrefix {
                set: set.to_owned(),
                lineage,
            })
            .collect())
    }

    /// Records that the lineage `prefix` branches from `parent` at the GTID set `start`.
    pub async fn begin_lineage(
        &self,
        prefix: &StorePrefix,
        parent: &StorePrefix,
        start: &GtidSet,
    ) -> Result<()> {
        let name = prefix.name("origin")?;
        match self.origin(prefix).await? {
            Some(known) if known.parent == *parent && known.start == *start => Ok(()),
            Some(_) => Err(StoreError::Conflict(name)),
            None if prefix == parent => Err(StoreError::Config(
                "a lineage cannot be its own parent".into(),
            )),
            None => {
                self.put_head(
                    &name,
                    encode(&Origin {
                        parent: parent.clone(),
                        start: start.clone(),
                        time_ms: now_ms(),
                    }),
                )
                .await
            }
        }
    }

    pub(crate) async fn origin(&self, prefix: &StorePrefix) -> Result<Option<Origin>> {
        match self.document(&prefix.name("origin")?).await {
            Err(StoreError::Missing(_)) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Records the end of an epoch. Transactions archived in it or earlier stay valid only if they are in `kept`.
    pub async fn end_epoch(&self, prefix: &StorePrefix, epoch: u64, kept: &GtidSet) -> Result<()> {
        let name = prefix.epoch_name(epoch)?;
        match self.document::<EpochEnd>(&name).await {
            Ok(end) if end.kept == *kept => Ok(()),
            Ok(_) => Err(StoreError::Conflict(name)),
            Err(StoreError::Missing(_)) => {
                self.put_head(&name, encode(&EpochEnd { kept: kept.clone() }))
                    .await
            }
            Err(error) => Err(error),
        }
    }

    /// For each finished epoch (term of a primary), the transactions that survived the change of primary.
    pub(crate) async fn epoch_ends(&self, prefix: &StorePrefix) -> Result<BTreeMap<u64, GtidSet>> {
        let read = |epoch| async move {
            let end: EpochEnd = self.document(&prefix.epoch_name(epoch)?).await?;
            Ok((epoch, end.kept))
        };
        let epochs = self.numbers(&prefix.name("epochs")?).await?;
        stream::iter(epochs)
            .map(read)
            .buffered(READS_AT_ONCE)
            .try_collect()
            .await
    }

    /// The highest epoch recorded in the store, in any lineage of the replica set.
    pub async fn newest_epoch(&self, set: &str) -> Result<u64> {
        let mut epochs = Vec::new();
        for prefix in self.prefixes_of(set).await? {
            let ended = self.numbers(&prefix.name("epochs")?).await?;
            let streams = self.objects.folders(&prefix.name("log")?).await?;
            let backups = self.backups(&prefix).await?;
            epochs.extend(ended.iter().map(|epoch| epoch.saturating_add(1)));
            epochs.extend(streams.iter().filter_map(|stream| epoch_of(stream)));
            epochs.extend(backups.iter().map(|backup| backup.epoch));
        }
        Ok(epochs.into_iter().max().unwrap_or(0))
    }

    /// The backups whose manifests can be read, oldest first. [`Store::check`] names the others.
    pub async fn backups(&self, prefix: &StorePrefix) -> Result<Vec<Manifest>> {
        self.readable_backups(prefix, &mut Vec::new()).await
    }

    pub(crate) async fn backup_ids(&self, prefix: &StorePrefix) -> Result<Vec<String>> {
        let names = self
            .objects
            .list(&prefix.name("backups")?)
            .await?
            .into_keys();
        Ok(names.filter(|id| is_plain(id)).collect())
    }

    pub(crate) async fn readable_backups(
        &self,
        prefix: &StorePrefix,
        problems: &mut Vec<String>,
    ) -> Result<Vec<Manifest>> {
        let mut backups = Vec::new();
        let mut listed = self.objects.list(&prefix.name("backups")?).await?;
        listed.retain(|id, _| is_plain(id));
        self.keep_manifests(prefix, &listed);
        for (id, size) in listed {
            match self.listed_manifest(prefix, &id, size).await {
                // The backup has expired since the listing.
                Err(StoreError::Missing(_)) => {}
                read => backups.extend(unless_lost(read, problems)?),
            }
        }
        backups.sort_by_key(|backup| backup.end_ms);
        Ok(backups)
    }

    pub async fn manifest(&self, prefix: &StorePrefix, id: &str) -> Result<Manifest> {
        self.document(&prefix.manifest_name(id)?).await
    }

    /// Deletes a backup's manifest, map and list of packs. [`Store::collect`] later deletes the packs no longer needed.
    pub async fn delete_backup(&self, prefix: &StorePrefix, id: &str) -> Result<()> {
        let manifest = unless_lost(self.manifest(prefix, id).await, &mut Vec::new())?;
        self.objects.delete(&prefix.manifest_name(id)?).await?;
        if let Some(manifest) = manifest {
            self.objects.delete(&manifest.map_name()?).await?;
            self.objects.delete(&manifest.pack_list_name()?).await?;
        }
        Ok(())
    }
}
