//! Errors of store operations. No message contains a secret.

pub(crate) type Result<T> = std::result::Result<T, StoreError>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("{0}")]
    Config(String),
    #[error("the store {url} cannot be used now: {reason}")]
    Away { url: String, reason: String },
    #[error("the store {url} refuses the request: {advice}")]
    Refused { url: String, advice: &'static str },
    #[error("{0}")]
    Key(String),
    #[error("the store {url} belongs to the cluster {owner}: choose another folder or prefix")]
    Foreign { url: String, owner: String },
    #[error(
        "there is no store at {0} (store.json is missing): check the address and that the file system is mounted, or add the store first"
    )]
    Absent(String),
    #[error("{0} is missing from the store: run `vtctl store check` to see what depends on it")]
    Missing(String),
    // The message suggests --read-all, because without it `store check` compares only the objects' lengths.
    #[error(
        "{0} in the store is damaged: run `vtctl store check --read-all` to see what depends on it"
    )]
    Damaged(String),
    #[error(
        "{0} is already in the store with different content, and objects are never overwritten"
    )]
    Conflict(String),
    #[error("{0}")]
    Unreachable(String),
}

impl StoreError {
    /// A stable name for events and scripts.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Config(_) => "store.config",
            Self::Away { .. } => "store.away",
            Self::Refused { .. } => "store.refused",
            Self::Key(_) => "store.key",
            Self::Foreign { .. } => "store.foreign",
            Self::Absent(_) => "store.absent",
            Self::Missing(_) => "store.missing",
            Self::Damaged(_) => "store.damaged",
            Self::Conflict(_) => "store.conflict",
            Self::Unreachable(_) => "restore.unreachable",
        }
    }

    /// Whether the error is about one missing or damaged object, while the store itself works.
    pub fn is_loss(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Damaged(_))
    }
}

/// Turns a missing or damaged object into `None` and an entry in `problems`. Other errors are returned.
pub(crate) fn unless_lost<T>(read: Result<T>, problems: &mut Vec<String>) -> Result<Option<T>> {
    match read {
        Ok(value) => return Ok(Some(value)),
        Err(StoreError::Missing(name)) => problems.push(format!("{name} is missing")),
        Err(StoreError::Damaged(name)) => problems.push(format!("{name} is damaged")),
        Err(error) => return Err(error),
    }
    Ok(None)
}
