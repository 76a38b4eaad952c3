//! The top level of a store: its marker file, its keys, small documents and the topology backups.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use vt_proto::{
    backups::DAY_MS,
    cluster::{Kinship, kinship},
};

use crate::{
    catalog::Catalog,
    error::{Result, StoreError},
    key::Key,
    location::StoreConfig,
    objects::{MARKER, Object, Objects, blocking},
    sealed::{self, Cipher, Opened},
};

const FORMAT: u32 = 1;
/// For how many days the last topology backup of each day is kept. Keeping only the newest few would cover little time,
/// because one is saved at every checkpoint of the binary log archive.
const TOPOLOGY_DAYS: u64 = 35;
/// The size of the first read of an object. Most heads fit, so one request is enough.
const HEAD_LENGTH_USUAL: usize = 4096;

#[derive(Serialize, Deserialize)]
struct Marker {
    format: u32,
    cluster_id: String,
    /// A random id that distinguishes two stores of one cluster.
    store_id: String,
    encrypted: bool,
}

#[derive(Clone)]
pub struct Store {
    pub(crate) objects: Arc<Objects>,
    pub(crate) cipher: Cipher,
    pub(crate) catalog: Option<Catalog>,
    cluster_id: String,
    key_id: Option<String>,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Store({})", self.objects.config.url)
    }
}

impl Store {
    /// Creates the store, or opens it if this cluster has already created it.
    pub async fn create(config: &StoreConfig, cluster_id: &str) -> Result<Self> {
        let objects = Objects::new(config)?;
        let key = read_key(config).await?;
        let marker = match read_marker(&objects, Some(cluster_id)).await {
            Err(StoreError::Absent(_)) => {
                let store_id = format!("{:032x}", rand::random::<u128>());
                let marker = Marker {
                    format: FORMAT,
                    cluster_id: cluster_id.to_owned(),
                    store_id,
                    encrypted: key.is_some(),
                };
                let text = serde_json::to_vec_pretty(&marker).expect("all keys are texts");
                objects.put(MARKER, text.into()).await?;
                marker
            }
            other => other?,
        };
        check_put_if_absent(&objects).await?;
        if let Some(key) = key.filter(|_| marker.encrypted)
            && objects.list("keys").await?.is_empty()
        {
            // Create a data key only if there are no backups: a new key would hide that the backups' key is lost.
            if objects.folders("sets").await?.is_empty() {
                wrap(&objects, &key, &rand::random()).await?;
            }
        }
        Self::open(config, Some(cluster_id)).await
    }

    /// Opens an existing store. If `cluster_id` is `None`, the store may belong to any cluster.
    pub async fn open(config: &StoreConfig, cluster_id: Option<&str>) -> Result<Self> {
        let objects = Objects::new(config)?;
        let marker = read_marker(&objects, cluster_id).await?;
        let key = read_key(config).await?;
        let data_key = match (marker.encrypted, &key) {
            (true, key) => unwrap_data_key(&objects, key.as_ref()).await?,
            (false, None) => {
                blake3::derive_key("vitrail backup 1 plain", marker.store_id.as_bytes())
            }
            (false, Some(_)) => {
                return Err(StoreError::Key(format!(
                    "the store {} is not encrypted: use it without a key, or choose another location for an encrypted store",
                    config.url
                )));
            }
        };
        let cipher = Cipher {
            key: data_key,
            encrypts: marker.encrypted,
        };
        Ok(Self {
            objects,
            cipher,
            catalog: None,
            cluster_id: marker.cluster_id,
            key_id: key.map(|key| key.id()),
        })
    }

    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The number of requests made since the store was opened. A listing counts once for each S3 page.
    pub fn requests(&self) -> u64 {
        self.objects.requests.load(Ordering::Relaxed)
    }

    /// The id of the key with which the store was opened.
    pub fn key_id(&self) -> Option<&str> {
        self.key_id.as_deref()
    }

    /// Adds another key that can open the store. No backup data is rewritten.
    pub async fn add_key(&self, key: &Key) -> Result<()> {
        if !self.cipher.encrypts {
            return Err(StoreError::Key(
                "this store is not encrypted, so it takes no key".into(),
            ));
        }
        match wrap(&self.objects, key, &self.cipher.key).await {
            Err(StoreError::Conflict(_)) => {
                unwrap_data_key(&self.objects, Some(key)).await.map(drop)
            }
            other => other,
        }
    }

    /// Removes a key. The key in use cannot be removed, so a working key always remains.
    pub async fn remove_key(&self, id: &str) -> Result<()> {
        let keys = self.objects.list("keys").await?;
        if !keys.contains_key(id) {
            return Err(StoreError::Key(format!("the store has no key {id}")));
        }
        if self
            .key_id()
            .is_none_or(|own| own == id || !keys.contains_key(own))
        {
            return Err(StoreError::Key(format!(
                "open the store with another of its keys to remove the key {id}"
            )));
        }
        self.objects.delete(&format!("keys/{id}")).await
    }

    pub async fn put_topology(&self, time_ms: u64, bytes: Vec<u8>) -> Result<()> {
        self.put_head(
            &topology_name(time_ms),
            blocking(move || sealed::compress(&bytes)).await,
        )
        .await
    }

    /// The times of the topology's backups, oldest first.
    pub async fn topologies(&self) -> Result<Vec<u64>> {
        self.numbers("topology").await
    }

    pub async fn topology(&self, time_ms: u64) -> Result<Vec<u8>> {
        let opened = self.head(&topology_name(time_ms)).await?;
        opened.seal.expand(&opened.head)
    }

    /// Deletes old topology backups. Keeps the newest `keep`, the last of each recent day, and always the very newest.
    pub async fn trim_topologies(&self, keep: usize) -> Result<()> {
        let mut times = self.topologies().await?;
        times.reverse();
        let today = times.first().map_or(0, |it| it / DAY_MS);
        let mut later_day = None;
        for (index, time_ms) in times.into_iter().enumerate() {
            let day = time_ms / DAY_MS;
            let is_last_of_day = later_day.replace(day) != Some(day);
            let is_kept = index < keep || (is_last_of_day && day + TOPOLOGY_DAYS >= today);
            if !is_kept {
                self.objects.delete(&topology_name(time_ms)).await?;
            }
        }
        Ok(())
    }

    /// Stores a pack or a segment.
    pub async fn put(&self, object: &Object) -> Result<()> {
        self.objects.put(&object.name, object.bytes.clone()).await
    }

    /// The object names in a folder that are numbers.
    pub(crate) async fn numbers(&self, folder: &str) -> Result<Vec<u64>> {
        let names = self.objects.list(folder).await?.into_keys();
        Ok(names.filter_map(|name| name.parse().ok()).collect())
    }

    /// Stores an object that has only a head and no body. Storing the same contents again is not an error.
    pub(crate) async fn put_head(&self, name: &str, head: Vec<u8>) -> Result<()> {
        self.put_sealed(name, head).await.map(drop)
    }

    /// Seals and stores a head. Returns the stored bytes, or `None` if the store already had the same head.
    pub(crate) async fn put_sealed(&self, name: &str, head: Vec<u8>) -> Result<Option<Bytes>> {
        let bytes = Bytes::from(self.cipher.seal(name).finish(&head, &[]));
        match self.objects.put(name, bytes.clone()).await {
            Err(StoreError::Conflict(_)) if self.head(name).await?.head == head => Ok(None),
            other => other.map(|()| Some(bytes)),
        }
    }

    pub(crate) async fn head(&self, name: &str) -> Result<Opened> {
        let mut bytes = self.objects.get_start(name, HEAD_LENGTH_USUAL).await?;
        if let Some(end) = sealed::head_end(&bytes).filter(|end| *end > bytes.len()) {
            bytes = self.objects.get_start(name, end).await?;
        }
        self.cipher.open(name, &bytes)
    }

    /// Reads an object whose head is a JSON document.
    pub(crate) async fn document<T: DeserializeOwned + Send + 'static>(
        &self,
        name: &str,
    ) -> Result<T> {
        let opened = Box::pin(self.head(name)).await?;
        blocking(move || opened.seal.decode(&opened.head)).await
    }
}

fn topology_name(time_ms: u64) -> String {
    format!("topology/{time_ms:020}")
}

async fn read_key(config: &StoreConfig) -> Result<Option<Key>> {
    let path = config.key_file.clone();
    blocking(move || path.as_deref().map(Key::read).transpose()).await
}

async fn read_marker(objects: &Arc<Objects>, cluster_id: Option<&str>) -> Result<Marker> {
    let url = objects.config.url.clone();
    let bytes = match objects.get(MARKER).await {
        Err(StoreError::Missing(_)) => return Err(StoreError::Absent(url)),
        other => other?,
    };
    let damaged = |_| StoreError::Damaged(MARKER.into());
    let value: serde_json::Value = serde_json::from_slice(&bytes).map_err(damaged)?;
    if let Some(format) = value["format"]
        .as_u64()
        .filter(|format| *format != u64::from(FORMAT))
    {
        return Err(StoreError::Config(format!(
            "the store {url} has format {format} and this version reads format {FORMAT}: use the version that made it, or a newer one"
        )));
    }
    let marker: Marker = serde_json::from_value(value).map_err(damaged)?;
    if cluster_id.is_some_and(|ours| kinship(&marker.cluster_id, ours) == Kinship::Foreign) {
        return Err(StoreError::Foreign {
            url,
            owner: marker.cluster_id,
        });
    }
    Ok(marker)
}

/// Checks that the store refuses to overwrite an object. Some S3 servers ignore `If-None-Match`.
async fn check_put_if_absent(objects: &Arc<Objects>) -> Result<()> {
    let name = format!("probe-{:016x}", rand::random::<u64>());
    objects.put(&name, "first".into()).await?;
    let second = objects.put(&name, "second".into()).await;
    // Ignore a failure: the credentials need not allow deletion.
    let _ = objects.delete(&name).await;
    match second {
        Err(StoreError::Conflict(_)) => Ok(()),
        Err(error) => Err(error),
        Ok(()) => Err(StoreError::Config(format!(
            "the store {} overwrites existing objects despite a conditional write: use a server that supports conditional writes",
            objects.config.url
        ))),
    }
}

fn wrapping(key: &Key) -> (String, Cipher) {
    (
        format!("keys/{}", key.id()),
        Cipher {
            key: key.0,
            encrypts: true,
        },
    )
}

async fn wrap(objects: &Arc<Objects>, key: &Key, data_key: &[u8; 32]) -> Result<()> {
    let (name, cipher) = wrapping(key);
    let bytes = cipher.seal(&name).finish(data_key, &[]);
    objects.put(&name, bytes.into()).await
}

async fn unwrap_data_key(objects: &Arc<Objects>, key: Option<&Key>) -> Result<[u8; 32]> {
    let ids: Vec<_> = objects.list("keys").await?.into_keys().collect();
    let url = &objects.config.url;
    if ids.is_empty() {
        return Err(StoreError::Key(format!(
            "the folder keys/ of the store {url} is empty: restore it from a copy of the store"
        )));
    }
    let Some(key) = key.filter(|key| ids.contains(&key.id())) else {
        let given = key.map_or("no key".into(), |key| format!("the key {}", key.id()));
        return Err(StoreError::Key(format!(
            "the store {url} needs the key {}, but {given} was given: use the right key file",
            ids.join(" or ")
        )));
    };
    let (name, cipher) = wrapping(key);
    let opened = cipher.open(&name, &objects.get(&name).await?)?;
    opened
        .head
        .try_into()
        .map_err(|_| StoreError::Damaged(name))
}
