//! A small PKI in a directory: one CA (two while one replaces the other) and the certificates it issued. Each file is
//! written under a temporary name and flushed first, so a crash leaves the old file or the new one. It uses no network.
//!
//! ```text
//! ca.pem                      the CAs that all programs trust
//! ca/current.pem, .key        the CA that signs
//! issued/ROLE-NAME/           certificate.pem, key.pem, ca.pem: what one program gets
//! ```

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::Context as _;
use vt_tls::{
    files::{Contents, TlsFiles},
    role::{Leaf, Role},
};

use crate::disk::{make_dir, write};
use crate::failure::{Failure, Kind};

pub mod authority;
mod lock;

use authority::{Authority, CLOCK_SKEW};

const BUNDLE: &str = "ca.pem";
const CERTIFICATE: &str = "certificate.pem";
const KEY: &str = "key.pem";
/// The default validity of a certificate, in days.
pub const LEAF_DAYS: u32 = 365;
/// The validity of a generated CA, in days.
pub const AUTHORITY_DAYS: u32 = 3_650;
/// Certificate names are limited because they are used as directory names and appear in logs.
const NAME_LENGTH_MAX: usize = 48;

/// The contents of a certificate to be issued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub role: Role,
    pub name: String,
    /// The host names and IP addresses at which the certificate's holder is reached.
    pub hosts: Vec<String>,
    pub valid: Duration,
}

impl Request {
    pub fn check(&self) -> Result<(), Failure> {
        let refuse = |what: String, next: &str| Err(Failure::new(Kind::Usage, what).next(next));
        let good = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if self.name.is_empty()
            || self.name.len() > NAME_LENGTH_MAX
            || self.name.starts_with('.')
            || !self.name.chars().all(good)
        {
            return refuse(
                format!("'{}' is not a valid certificate name", self.name),
                "use 1 to 48 letters, digits, '-', '_' and '.', and do not start with '.'",
            );
        }
        match self.role {
            Role::Coordinator if self.hosts.is_empty() => refuse(
                "a coordinator's certificate must list its host names or addresses".to_owned(),
                "give each as --host NAME or --host ADDRESS",
            ),
            Role::Operator | Role::Viewer if !self.hosts.is_empty() => refuse(
                format!(
                    "a certificate with the role {} cannot have a host",
                    self.role
                ),
                "omit --host: this role does not accept connections",
            ),
            _ => Ok(()),
        }
    }

    fn folder(&self) -> String {
        format!("{}-{}", self.role, self.name)
    }
}

/// An issued certificate in the PKI directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The paths of the certificate's files.
    pub files: TlsFiles,
    pub leaf: Leaf,
    /// True if signed by the current CA, false if signed by the CA that is being replaced.
    pub current: bool,
}

/// A PKI directory, which holds the CA and the issued certificates.
pub struct Pki {
    dir: PathBuf,
    /// Lets only one command change the directory at a time. The kernel releases the lock when the process exits.
    _lock: fs::File,
}

impl Pki {
    /// Creates a PKI directory with the given CA, which is either newly generated or supplied by the user.
    pub fn init(dir: &Path, authority: &Authority) -> anyhow::Result<Self> {
        authority.check()?;
        make_dir(dir)?;
        let pki = Self::lock(dir)?;
        if pki.current_certificate().exists() {
            return Err(Failure::new(
                Kind::Refused,
                format!("{} already holds a PKI", dir.display()),
            )
            .next("`vtctl pki show` lists it; name another directory with --pki-dir")
            .into());
        }
        make_dir(&dir.join("ca"))?;
        make_dir(&dir.join("issued"))?;
        pki.install(authority)?;
        write(&dir.join(BUNDLE), 0o644, authority.certificate())?;
        Ok(pki)
    }

    /// Opens and locks an existing PKI directory.
    pub fn open(dir: &Path) -> anyhow::Result<Self> {
        if !dir.join("ca/current.pem").exists() {
            return Err(
                Failure::new(Kind::NotFound, format!("{} holds no PKI", dir.display()))
                    .next("create one with `vtctl pki init`, or choose another directory with --pki-dir")
                    .into(),
            );
        }
        Self::lock(dir)
    }

    fn lock(dir: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            dir: dir.to_owned(),
            _lock: lock::lock(dir)?,
        })
    }

    /// Issues a certificate and writes its files. Fails if it already exists: use a rotation to replace it.
    pub fn issue(&self, request: &Request) -> anyhow::Result<Entry> {
        request.check()?;
        if self.files(&request.folder()).certificate.exists() {
            let message = format!(
                "a certificate for {} {} already exists",
                request.role, request.name
            );
            return Err(Failure::new(Kind::Refused, message)
                .next(format!(
                    "`vtctl pki rotate {} {}` renews it with the same hosts; to change the hosts, first remove {}",
                    request.role,
                    request.name,
                    self.dir.join("issued").join(request.folder()).display()
                ))
                .into());
        }
        self.put(request)
    }

    /// Writes a certificate, new or in place of an older one.
    fn put(&self, request: &Request) -> anyhow::Result<Entry> {
        let authority = self.authority()?;
        let (certificate, key) = authority.issue(request)?;
        let bundle = self.bundle()?;
        let files = self.files(&request.folder());
        let contents = Contents::new(&certificate, &key, &bundle);
        let loaded = files
            .build(contents)
            .context("the new certificate failed its check")?;
        make_dir(&self.dir.join("issued").join(request.folder()))?;
        write(&files.ca, 0o644, &bundle)?;
        write(&files.key, 0o600, &key)?;
        write(&files.certificate, 0o644, &certificate)?;
        Ok(Entry {
            files,
            leaf: loaded.leaf.clone(),
            current: true,
        })
    }

    /// All certificates, by role and name.
    pub fn issued(&self) -> anyhow::Result<Vec<Entry>> {
        let folder = self.dir.join("issued");
        let mut names = Vec::new();
        let entries =
            fs::read_dir(&folder).with_context(|| format!("cannot read {}", folder.display()))?;
        for entry in entries {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        let authority = self.current()?;
        let mut all = Vec::new();
        for name in names {
            let files = self.files(&name);
            let text = match fs::read(&files.certificate) {
                Ok(text) => text,
                // A crash left this folder before its first certificate was written, so skip it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => {
                    return Err(error)
                        .with_context(|| format!("cannot read {}", files.certificate.display()));
                }
            };
            let leaf = Leaf::read_pem(&text)
                .map_err(|what| anyhow::anyhow!("{}: {what}", files.certificate.display()))?;
            all.push(Entry {
                current: leaf.is_signed_by(&authority),
                files,
                leaf,
            });
        }
        Ok(all)
    }

    /// The trusted CAs, with the signing CA first.
    pub fn authorities(&self) -> anyhow::Result<Vec<Leaf>> {
        let bundle = self.bundle()?;
        let all = Leaf::read_all_pem(bundle.as_bytes());
        all.map_err(|what| anyhow::anyhow!("{}: {what}", self.dir.join(BUNDLE).display()))
    }

    /// Replaces these certificates and their keys, keeping their roles, names, hosts and validity periods.
    pub fn rotate(&self, entries: &[Entry]) -> anyhow::Result<Vec<Entry>> {
        let renew = |entry: &Entry| {
            let identity = &entry.leaf.identity;
            let role = identity.role.with_context(|| {
                let certificate = entry.files.certificate.display();
                format!("{certificate} has an unknown role")
            })?;
            self.put(&Request {
                role,
                name: identity.name.to_string(),
                hosts: entry.leaf.hosts.clone(),
                valid: entry.leaf.valid().saturating_sub(CLOCK_SKEW),
            })
        };
        entries.iter().map(renew).collect()
    }

    /// Starts replacing the CA. Both CAs are trusted, and the new one signs from now on.
    pub fn rotate_authority(&self, fresh: &Authority) -> anyhow::Result<()> {
        fresh.check()?;
        if self.authorities()?.len() > 1 {
            return Err(Failure::new(Kind::Refused, "the CA is already being replaced")
                .next("reissue the certificates with `vtctl pki rotate`, then drop the old CA with `vtctl pki rotate finish`")
                .into());
        }
        let old = self.bundle()?;
        if Leaf::read_pem(fresh.certificate().as_bytes()) == Leaf::read_pem(old.as_bytes()) {
            return Err(Failure::new(Kind::Refused, "this CA is already in use")
                .next("give another CA, or omit --ca-cert and --ca-key to generate a new one")
                .into());
        }
        // Files copied to a host between the next two lines are valid: both CAs trusted, certificate from the old CA.
        self.spread(&format!("{}{old}", with_newline(fresh.certificate())))?;
        self.install(fresh)
    }

    /// Finishes replacing the CA, so the old one is no longer trusted. Fails while any certificate is signed by it.
    pub fn finish(&self) -> anyhow::Result<()> {
        if self.authorities()?.len() < 2 {
            return Err(Failure::new(Kind::Refused, "no CA is being replaced")
                .next("`vtctl pki rotate ca` starts a replacement")
                .into());
        }
        let issued = self.issued()?;
        let old: Vec<_> = issued.iter().filter(|entry| !entry.current).collect();
        if !old.is_empty() {
            let names: Vec<_> = old.iter().map(|it| it.leaf.identity.to_string()).collect();
            let message = format!(
                "these certificates are still signed by the old CA: {}",
                names.join(", ")
            );
            return Err(Failure::new(Kind::Refused, message)
                .next("reissue them with `vtctl pki rotate`, and copy them to their holders before you finish")
                .into());
        }
        let current =
            fs::read_to_string(self.current_certificate()).context("cannot read the CA")?;
        self.spread(&current)
    }

    /// Writes the bundle of trusted CAs to the PKI directory and to the folder of each issued certificate.
    fn spread(&self, bundle: &str) -> anyhow::Result<()> {
        write(&self.dir.join(BUNDLE), 0o644, bundle)?;
        for entry in self.issued()? {
            write(&entry.files.ca, 0o644, bundle)?;
        }
        Ok(())
    }

    fn install(&self, authority: &Authority) -> anyhow::Result<()> {
        // Write the key first: the certificate marks the CA as complete, so a missing key would go unnoticed.
        write(&self.dir.join("ca/current.key"), 0o600, authority.key())?;
        write(&self.current_certificate(), 0o644, authority.certificate())
    }

    fn authority(&self) -> anyhow::Result<Authority> {
        Authority::load(
            &self.current_certificate(),
            &self.dir.join("ca/current.key"),
        )
    }

    fn current(&self) -> anyhow::Result<Leaf> {
        let path = self.current_certificate();
        let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Leaf::read_pem(&text).map_err(|what| anyhow::anyhow!("{}: {what}", path.display()))
    }

    fn current_certificate(&self) -> PathBuf {
        self.dir.join("ca/current.pem")
    }

    fn bundle(&self) -> anyhow::Result<String> {
        let path = self.dir.join(BUNDLE);
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    }

    fn files(&self, folder: &str) -> TlsFiles {
        files_in(&self.dir.join("issued").join(folder))
    }

    /// The paths of a certificate's files, whether or not they exist.
    pub fn files_of(dir: &Path, role: Role, name: &str) -> TlsFiles {
        files_in(&dir.join("issued").join(format!("{role}-{name}")))
    }
}

/// The paths of the certificate, key and CA bundle in a folder, under the names that all programs use.
pub fn files_in(folder: &Path) -> TlsFiles {
    TlsFiles {
        certificate: folder.join(CERTIFICATE),
        key: folder.join(KEY),
        ca: folder.join(BUNDLE),
    }
}

pub fn days(days: u32) -> Duration {
    Duration::from_secs(u64::from(days) * 86_400)
}

/// Seconds until the certificate expires; negative if it has expired.
pub fn remaining_s(leaf: &Leaf) -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let now = now.map_or(0, |now| i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
    leaf.expires_unix_s.saturating_sub(now)
}

fn with_newline(pem: &str) -> String {
    format!("{}\n", pem.trim_end())
}

#[cfg(test)]
mod tests;
