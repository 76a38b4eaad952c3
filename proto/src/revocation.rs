//! The record of a revoked certificate or console link.

use std::{fmt, str::FromStr};

const ID_DIGITS: usize = 32;

/// Identifies a certificate's key or a console link, as 32 lowercase hex digits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RevokedId(String);

impl RevokedId {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for RevokedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl FromStr for RevokedId {
    type Err = &'static str;

    /// Parses an id. The error does not quote the text, which may be a secret console link given by mistake.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.len() == ID_DIGITS && text.bytes().all(|it| it.is_ascii_hexdigit()) {
            Ok(Self(text.to_ascii_lowercase()))
        } else {
            Err("an ID has 32 hex digits")
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revocation {
    pub id: RevokedId,
    /// For a console link, the time by which it has expired. `None` for a certificate.
    pub link_ends_unix_ms: Option<u64>,
    /// The holder of the certificate or link, such as `operator ann`. Empty if unknown.
    pub holder: String,
    pub reason: String,
    pub revoked_unix_ms: u64,
}

impl Revocation {
    pub fn is_link(&self) -> bool {
        self.link_ends_unix_ms.is_some()
    }
}

/// Prints, for example, `certificate 0123... of operator ann`.
impl fmt::Display for Revocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = if self.is_link() {
            "console link"
        } else {
            "certificate"
        };
        match self.holder.as_str() {
            "" => write!(f, "{what} {}", self.id),
            holder => write!(f, "{what} {} of {holder}", self.id),
        }
    }
}
