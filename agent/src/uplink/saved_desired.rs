//! Saves the last accepted desired state on disk, for a start without any coordinator.
//!
//! The file is optional: if it is missing, damaged or in another format version, it is ignored.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use prost::Message;
use vt_proto::{convert::ConvertError, desired::Desired, wire};

use super::desired::{Arrival, read};
use crate::{disk_writes::DiskWrites, guard::write_durably};

/// The file's name in the agent's data directory.
pub const ORDER_FILE: &str = "last-order";
/// The file's first bytes. The format version, a checksum and the coordinator's message follow.
const MAGIC: &[u8; 8] = b"vt-order";
const VERSION: u32 = 1;
/// The maximum file size. The order of a sharding workflow can contain the largest vschema four times.
const LENGTH_MAX: usize = 32 << 20;

/// Why an existing file cannot be used.
#[derive(Debug, thiserror::Error)]
enum Unusable {
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("it has {0} bytes, which is too large for a desired state")]
    TooLong(u64),
    #[error("it is truncated, or not a saved desired state")]
    Foreign,
    #[error("this version cannot read format version {0}")]
    Version(u32),
    #[error("its checksum is wrong")]
    Checksum,
    #[error("it cannot be decoded: {0}")]
    Decode(#[from] prost::DecodeError),
    #[error("it cannot be decoded: {0}")]
    Convert(#[from] ConvertError),
    #[error("it contains no desired state")]
    Empty,
}

/// The file in which the last accepted desired state is saved.
#[derive(Clone, Debug)]
pub struct SavedDesired {
    path: PathBuf,
    writes: DiskWrites,
}

impl SavedDesired {
    /// Uses the default file in this data directory. Nothing is read yet.
    pub fn new(data_dir: &Path) -> Self {
        Self::named(data_dir, ORDER_FILE)
    }

    /// Like `new`, but with another file name.
    pub fn named(data_dir: &Path, file: &str) -> Self {
        Self {
            path: data_dir.join(file),
            writes: DiskWrites::default(),
        }
    }

    /// Loads the desired state that an earlier run saved. An unusable file is logged and ignored.
    pub fn load(&self) -> Option<Arrival> {
        match self.try_load() {
            Ok(found) => found,
            Err(reason) => {
                tracing::error!(path = %self.path.display(), %reason, "the saved desired state cannot be used: mysqld is left unchanged until a coordinator answers");
                None
            }
        }
    }

    fn try_load(&self) -> Result<Option<Arrival>, Unusable> {
        let length = match fs::metadata(&self.path) {
            Ok(found) => found.len(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        if length > LENGTH_MAX as u64 {
            return Err(Unusable::TooLong(length));
        }
        let bytes = fs::read(&self.path)?;
        let rest = bytes.strip_prefix(MAGIC).ok_or(Unusable::Foreign)?;
        let (version, rest) = split_number(rest)?;
        if version != VERSION {
            return Err(Unusable::Version(version));
        }
        let (sum, body) = split_number(rest)?;
        if crc32fast::hash(body) != sum {
            return Err(Unusable::Checksum);
        }
        let message = wire::CoordinatorMessage::decode(body)?;
        read(message)?.map(Some).ok_or(Unusable::Empty)
    }

    /// Saves the desired state, and syncs it to disk before returning.
    pub async fn keep(&self, cluster_id: String, desired: Desired) -> io::Result<()> {
        let path = self.path.clone();
        let writing = self
            .writes
            .run(move || write_durably(&path, &encode(cluster_id, desired)?));
        writing.await
    }
}

fn encode(cluster_id: String, desired: Desired) -> io::Result<Vec<u8>> {
    let message = wire::CoordinatorMessage {
        cluster_id,
        desired: Some(desired.without_secrets().into()),
        ..Default::default()
    };
    let body = message.encode_to_vec();
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&VERSION.to_le_bytes());
    bytes.extend_from_slice(&crc32fast::hash(&body).to_le_bytes());
    bytes.extend_from_slice(&body);
    if bytes.len() > LENGTH_MAX {
        return Err(io::Error::other(format!(
            "a desired state of {} bytes is too large to save",
            bytes.len()
        )));
    }
    Ok(bytes)
}

fn split_number(bytes: &[u8]) -> Result<(u32, &[u8]), Unusable> {
    let (number, rest) = bytes.split_first_chunk().ok_or(Unusable::Foreign)?;
    Ok((u32::from_le_bytes(*number), rest))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use vt_proto::{
        desired::{Candidacy, Goal},
        epoch::{Epoch, Generation},
        topology::{Endpoint, FinishedEpoch},
    };

    use super::*;

    fn order() -> Desired {
        Desired {
            clone_base: Default::default(),
            forced_epoch: Default::default(),
            alias: "zone1-100".parse().unwrap(),
            replica_set: "main".parse().unwrap(),
            generation: Generation(20),
            epoch: Epoch(4),
            replicas: vec!["vtr_zone1-101_0a1b2c3d".to_owned()],
            follow: None,
            tasks: None,
            workflows: None,
            goal: Goal::Replica {
                source: Endpoint {
                    host: "h".into(),
                    port: 2,
                },
                source_alias: "zone1-101".parse().unwrap(),
                acker: true,
                history: vec![FinishedEpoch {
                    epoch: Epoch(3),
                    primary: "zone1-100".parse().unwrap(),
                    kept: "aaaaaaaa-0000-0000-0000-000000000000:1-10".parse().unwrap(),
                }],
                candidacy: Candidacy::None,
            },
        }
    }

    #[tokio::test]
    async fn a_saved_desired_state_is_loaded_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let kept = SavedDesired::new(directory.path());
        assert!(kept.try_load().unwrap().is_none(), "there is none at first");
        kept.keep("c".into(), order()).await.unwrap();
        let found = kept.load().unwrap();
        assert_eq!((found.cluster_id.as_str(), found.desired), ("c", order()));
        let mode = fs::metadata(&kept.path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let mut newer = order();
        newer.goal = Goal::Standby;
        kept.keep("c".into(), newer.clone()).await.unwrap();
        assert_eq!(kept.load().unwrap().desired, newer);
        let files = fs::read_dir(directory.path()).unwrap().count();
        assert_eq!(files, 1, "nothing is left beside it");
    }

    #[test]
    fn a_truncated_or_corrupted_desired_state_file_is_never_loaded() {
        let directory = tempfile::tempdir().unwrap();
        let kept = SavedDesired::new(directory.path());
        let whole = encode("c".into(), order()).unwrap();
        let refused = |bytes: &[u8], what: String| {
            fs::write(&kept.path, bytes).unwrap();
            assert!(kept.try_load().is_err(), "{what}");
            assert!(kept.load().is_none(), "{what}");
        };
        for byte in 0..whole.len() {
            refused(&whole[..byte], format!("cut short to {byte} bytes"));
            for bit in 0..8 {
                let mut flipped = whole.clone();
                flipped[byte] ^= 1 << bit;
                refused(&flipped, format!("bit {bit} of byte {byte} flipped"));
            }
        }
        refused(&[whole.as_slice(), b"x"].concat(), "longer".into());
        refused(&vec![0; whole.len()], "zeros".into());
        refused(&vec![0; LENGTH_MAX + 1], "too long".into());
        fs::remove_file(&kept.path).unwrap();
        fs::create_dir(&kept.path).unwrap();
        assert!(kept.try_load().is_err(), "a directory in its place");
    }

    #[test]
    fn another_format_version_or_an_empty_message_is_refused_with_the_reason() {
        let directory = tempfile::tempdir().unwrap();
        let kept = SavedDesired::new(directory.path());
        let mut later = encode("c".into(), order()).unwrap();
        later[MAGIC.len()] = 2;
        fs::write(&kept.path, &later).unwrap();
        let error = kept.try_load().unwrap_err().to_string();
        assert!(error.contains("format version 2"), "{error}");
        let mut empty = MAGIC.to_vec();
        empty.extend_from_slice(&VERSION.to_le_bytes());
        empty.extend_from_slice(&crc32fast::hash(b"").to_le_bytes());
        fs::write(&kept.path, &empty).unwrap();
        let error = kept.try_load().unwrap_err().to_string();
        assert!(error.contains("no desired state"), "{error}");
    }

    #[tokio::test]
    async fn an_oversized_desired_state_is_refused_and_the_previous_file_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let kept = SavedDesired::new(directory.path());
        kept.keep("c".into(), order()).await.unwrap();
        let error = kept.keep("c".repeat(LENGTH_MAX), order()).await;
        assert!(error.unwrap_err().to_string().contains("too large"));
        assert_eq!(kept.load().unwrap().desired, order());
    }
}
