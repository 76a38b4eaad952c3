//! Puts, gets, lists and deletes objects, each with a timeout. It never overwrites an object or interprets its content.

use std::{
    collections::BTreeMap,
    error::Error as _,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::{
    Error, ObjectStore, ObjectStoreExt, PutMode, local::LocalFileSystem, path::Path,
};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

use crate::{
    error::{Result, StoreError},
    location::{Credentials, Location, REQUEST_TIME_MAX, StoreConfig},
};

const RIVAL_PAUSES: [Duration; 4] = [Duration::from_millis(500); 4];

pub(crate) const MARKER: &str = "store.json";
const REASON_LENGTH_MAX: usize = 200;
const NAMES_PER_PAGE: usize = 1000;
const PROBE_TIME_MAX: Duration = Duration::from_secs(30);
/// The limit on concurrent file system probes, however often the store is opened. A hung file system blocks every
/// thread that uses it.
const PROBES_MAX: usize = 4;
static PROBES: Mutex<BTreeMap<String, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

/// A sealed object that is ready to be uploaded to the store.
#[derive(Clone, Debug)]
pub struct Object {
    pub name: String,
    pub bytes: Bytes,
}

pub(crate) struct Objects {
    pub config: StoreConfig,
    location: Location,
    s3: Mutex<Option<(Credentials, Arc<dyn ObjectStore>)>>,
    probes: Arc<Semaphore>,
    pub requests: AtomicU64,
}

/// Runs CPU-heavy or disk-bound work on a blocking thread, so that it does not stall other tasks.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| error.try_into_panic())
    {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and will drop this task.
        Err(Err(_)) => std::future::pending().await,
    }
}

impl Objects {
    pub fn new(config: &StoreConfig) -> Result<Arc<Self>> {
        let location = Location::parse(&config.url)?;
        let mut probes = PROBES.lock().unwrap_or_else(PoisonError::into_inner);
        let probes = probes
            .entry(config.url.clone())
            .or_insert_with(|| Arc::new(Semaphore::new(PROBES_MAX)));
        Ok(Arc::new(Self {
            config: config.clone(),
            location,
            s3: Mutex::default(),
            probes: Arc::clone(probes),
            requests: AtomicU64::new(0),
        }))
    }

    /// The store client for one request. The store is probed each time, in case of an unmount or new credentials.
    async fn client(self: &Arc<Self>, founding: bool) -> Result<Arc<dyn ObjectStore>> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let this = Arc::clone(self);
        let probe = async move {
            let permit = Arc::clone(&this.probes).acquire_owned().await;
            blocking(move || {
                let _permit = permit;
                this.probe(founding)
            })
            .await
        };
        // Spawn a task, because a caller such as a buffered stream may stop polling. The fair semaphore would give its
        // permits to such stalled waiters, and all other requests would time out.
        match tokio::spawn(timeout(PROBE_TIME_MAX, probe)).await {
            Ok(Ok(client)) => client,
            Ok(Err(_)) => Err(self.away("the file system does not respond")),
            Err(error) => Err(self.away(error)),
        }
    }

    fn probe(&self, founding: bool) -> Result<Arc<dyn ObjectStore>> {
        match &self.location {
            Location::Folder(path) => {
                if founding {
                    crate::create_folder(path, 0o777).map_err(|error| self.away(error))?;
                } else if !path
                    .join(MARKER)
                    .try_exists()
                    .map_err(|error| self.away(error))?
                {
                    return Err(StoreError::Absent(self.config.url.clone()));
                }
                let folder =
                    LocalFileSystem::new_with_prefix(path).map_err(|error| self.away(error))?;
                Ok(Arc::new(
                    folder.with_fsync(true).with_automatic_cleanup(true),
                ))
            }
            Location::S3(bucket) => {
                let credentials = Credentials::read(self.config.credentials_file.as_deref())?;
                let mut cached = self.s3.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some((known, client)) = &*cached
                    && *known == credentials
                {
                    return Ok(Arc::clone(client));
                }
                let client = bucket
                    .client(&credentials)
                    .map_err(|error| self.away(error))?;
                *cached = Some((credentials, Arc::clone(&client)));
                Ok(client)
            }
        }
    }

    /// Writes an object unless it exists. An existing object with the same bytes counts as success: an earlier
    /// attempt's response was lost.
    pub async fn put(self: &Arc<Self>, name: &str, bytes: Bytes) -> Result<()> {
        let (client, path) = (self.client(name == MARKER).await?, Path::from(name));
        for pause in RIVAL_PAUSES {
            let put = client.put_opts(&path, bytes.clone().into(), PutMode::Create.into());
            let conflict = match self.limited(name, put).await {
                Err(conflict @ StoreError::Conflict(_)) => conflict,
                other => return other.map(drop),
            };
            match self.get(name).await {
                // S3 also reports a conflict with a write that is still under way, and may yet fail.
                Err(StoreError::Missing(_)) => sleep(pause).await,
                stored => return (stored? == bytes).then_some(()).ok_or(conflict),
            }
        }
        Err(self.away(format!("another write of {name} is still under way")))
    }

    pub async fn get(self: &Arc<Self>, name: &str) -> Result<Bytes> {
        let client = self.client(false).await?;
        self.limited(
            name,
            Box::pin(async { client.get(&name.into()).await?.bytes().await }),
        )
        .await
    }

    /// Computes the BLAKE3 hash of an object, streaming it in small pieces.
    pub async fn hash(self: &Arc<Self>, name: &str) -> Result<[u8; 32]> {
        let (client, path) = (self.client(false).await?, Path::from(name));
        let answer = self.limited(name, Box::pin(client.get(&path))).await?;
        let (mut pieces, mut hasher) = (answer.into_stream(), blake3::Hasher::new());
        while let Some(piece) = self.limited(name, pieces.try_next()).await? {
            hasher.update(&piece);
        }
        Ok(*hasher.finalize().as_bytes())
    }

    /// Reads the first `length` bytes of an object, or all of it if it is shorter.
    pub async fn get_start(self: &Arc<Self>, name: &str, length: usize) -> Result<Bytes> {
        let (client, path) = (self.client(false).await?, Path::from(name));
        match self
            .limited(name, Box::pin(client.get_range(&path, 0..length as u64)))
            .await
        {
            // A range request fails on an object that was truncated to zero bytes.
            Err(StoreError::Away { .. }) => self.get(name).await,
            other => other,
        }
    }

    /// Lists the sizes of all objects below a folder, keyed by their names relative to it.
    pub async fn list(self: &Arc<Self>, folder: &str) -> Result<BTreeMap<String, u64>> {
        let mut listing = self.client(false).await?.list(Some(&folder.into()));
        let mut found = BTreeMap::new();
        while let Some(object) = self.limited(folder, listing.try_next()).await? {
            if let Some(name) = object.location.as_ref().get(folder.len() + 1..) {
                found.insert(name.to_owned(), object.size);
            }
        }
        self.count_pages(found.len());
        Ok(found)
    }

    /// The names of a folder's direct subfolders, sorted.
    pub async fn folders(self: &Arc<Self>, folder: &str) -> Result<Vec<String>> {
        let (client, path) = (self.client(false).await?, Path::from(folder));
        let listing = self
            .limited(folder, client.list_with_delimiter(Some(&path)))
            .await?;
        let mut names: Vec<_> = listing
            .common_prefixes
            .iter()
            .filter_map(Path::filename)
            .map(str::to_owned)
            .collect();
        names.sort();
        self.count_pages(names.len());
        Ok(names)
    }

    /// Adds a listing's further pages to the request count. Its first page is already counted.
    fn count_pages(&self, names: usize) {
        let more = names.saturating_sub(1) / NAMES_PER_PAGE;
        self.requests.fetch_add(more as u64, Ordering::Relaxed);
    }

    pub async fn delete(self: &Arc<Self>, name: &str) -> Result<()> {
        let (client, path) = (self.client(false).await?, Path::from(name));
        match self.limited(name, Box::pin(client.delete(&path))).await {
            Err(StoreError::Missing(_)) => Ok(()),
            other => other,
        }
    }

    async fn limited<T>(
        &self,
        name: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        let answer = timeout(REQUEST_TIME_MAX, request).await;
        let answer = answer
            .map_err(|_| self.away(format!("timed out after {} s", REQUEST_TIME_MAX.as_secs())))?;
        answer.map_err(|error| self.explain(name, &error))
    }

    fn explain(&self, name: &str, error: &Error) -> StoreError {
        const RIGHTS: &str =
            "check the credentials, their permissions and whether they have expired";
        const ADVICE: [(&str, &str); 6] = [
            (
                "RequestTimeTooSkewed",
                "correct this host's clock, which differs too much from the store's",
            ),
            ("NoSuchBucket", "create the bucket first"),
            ("ExpiredToken", RIGHTS),
            ("AccessDenied", RIGHTS),
            ("403 Forbidden", RIGHTS),
            (
                "Permission denied",
                "give this program's OS user permission to read and write the folder",
            ),
        ];
        let refused = |advice| StoreError::Refused {
            url: self.config.url.clone(),
            advice,
        };
        let text = error.to_string();
        if let Some((_, advice)) = ADVICE.iter().find(|(sign, _)| text.contains(sign)) {
            return refused(advice);
        }
        match error {
            Error::NotFound { .. } => StoreError::Missing(name.to_owned()),
            Error::AlreadyExists { .. } | Error::Precondition { .. } => {
                StoreError::Conflict(name.to_owned())
            }
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => refused(RIGHTS),
            _ => {
                let cause = std::iter::successors(error.source(), |&cause| cause.source()).last();
                let text = cause.map_or(text, ToString::to_string);
                self.away(self.reason(&text))
            }
        }
    }

    /// Extracts the code and message from an S3 error. The rest of its XML may repeat the request's session token.
    fn reason(&self, text: &str) -> String {
        let cached = self.s3.lock().unwrap_or_else(PoisonError::into_inner);
        let is_secret = |part: &str| cached.as_ref().is_some_and(|(it, _)| it.appear_in(part));
        let start = text.split('<').next().unwrap_or_default();
        let mut reason = start.trim_end_matches([':', ' ']).to_owned();
        for tag in ["<Code>", "<Message>"] {
            if let Some((_, rest)) = text.split_once(tag)
                && let Some((part, _)) = rest.split_once('<')
                && !is_secret(part)
            {
                reason.push_str(": ");
                let printable = part.chars().filter(|it| !it.is_control());
                reason.extend(printable.take(REASON_LENGTH_MAX));
            }
        }
        reason
    }

    fn away(&self, reason: impl ToString) -> StoreError {
        StoreError::Away {
            url: self.config.url.clone(),
            reason: reason.to_string(),
        }
    }
}
