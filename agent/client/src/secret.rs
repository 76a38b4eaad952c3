//! A password that can be replaced while the program runs.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

/// A password that is never printed. All clones see a replacement, so code that keeps one needs no restart.
#[derive(Clone)]
pub struct Secret(Arc<Version>);

/// One value of a password. Old values stay in memory, so that readers need no lock. Only operators add values.
struct Version {
    text: String,
    next: OnceLock<Box<Version>>,
}

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(Arc::new(Version {
            text: text.into(),
            next: OnceLock::new(),
        }))
    }

    /// The current password. Call this again for each login.
    pub fn expose(&self) -> &str {
        &self.newest().text
    }

    /// Makes `text` the password of this value and of all its clones.
    pub fn replace(&self, text: &str) {
        loop {
            let newest = self.newest();
            if newest.text == text {
                return;
            }
            newest.next.get_or_init(|| {
                Box::new(Version {
                    text: text.to_owned(),
                    next: OnceLock::new(),
                })
            });
        }
    }

    fn newest(&self) -> &Version {
        let mut version = &*self.0;
        while let Some(next) = version.next.get() {
            version = next;
        }
        version
    }
}

impl<T: Into<String>> From<T> for Secret {
    fn from(text: T) -> Self {
        Self::new(text)
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.expose() == other.expose()
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacing_a_secret_also_changes_its_clones() {
        let secret = Secret::new("old");
        let (clone, borrowed) = (secret.clone(), secret.expose());
        secret.replace("new");
        assert_eq!((clone.expose(), borrowed), ("new", "old"));
        clone.replace("old");
        assert_eq!(secret.expose(), "old");
        assert_eq!(format!("{secret:?}"), "(secret)");
    }
}
