//! The operator's key file. This key encrypts a store's data key, and is never written to a store or printed.

use std::{
    fmt,
    fs::{File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use crate::error::{Result, StoreError};

const PREFIX: &str = "vitrail-backup-key-1:";

#[derive(Clone)]
pub struct Key(pub(crate) [u8; 32]);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.id())
    }
}

impl Key {
    /// Generates a random key, and writes it to a new file that only its owner can read.
    pub fn create(path: &Path) -> Result<Self> {
        let key = Self(rand::random());
        let write = || {
            let mut file = OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(path)?;
            writeln!(file, "{PREFIX}{}", key.digits())?;
            file.sync_all()?;
            File::open(std::path::absolute(path)?.with_file_name("."))?.sync_all()
        };
        write().map_err(|error| {
            StoreError::Key(match error.kind() {
                io::ErrorKind::AlreadyExists => format!(
                    "{} already exists, and backups may depend on it: choose another file name",
                    path.display()
                ),
                _ => format!("cannot write the key file {}: {error}", path.display()),
            })
        })?;
        Ok(key)
    }

    pub fn read(path: &Path) -> Result<Self> {
        let shown = path.display();
        let text = read_small(path).map_err(|error| {
            StoreError::Key(format!("cannot read the key file {shown}: {error}"))
        })?;
        let digits = text.trim().strip_prefix(PREFIX).unwrap_or_default();
        let bytes = blake3::Hash::from_hex(digits).map_err(|_| {
            StoreError::Key(format!(
                "{shown} is not a backup key: use a file written by `vtctl backup key new`"
            ))
        })?;
        Ok(Self(bytes.into()))
    }

    /// An id that identifies the key without revealing it.
    pub fn id(&self) -> String {
        blake3::keyed_hash(&self.0, b"key id").to_hex()[..16].to_owned()
    }

    /// The key's last digits. An operator types them from the copy kept elsewhere, to confirm that the copy exists.
    pub fn confirmation(&self) -> String {
        self.digits().split_off(56)
    }

    fn digits(&self) -> String {
        blake3::Hash::from(self.0).to_string()
    }
}

/// Reads a file with secrets, up to 64 KiB, in case a large file was named by mistake.
pub(crate) fn read_small(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    File::open(path)?.take(64 << 10).read_to_string(&mut text)?;
    Ok(vt_proto::text::unmarked(&text).to_owned())
}
