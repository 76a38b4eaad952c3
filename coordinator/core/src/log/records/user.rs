//! The record of a user of the routers. Rights in a keyspace outlive that keyspace, and apply to a new one of the same
//! name.

use vt_proto::{
    ids::UserName,
    user::{PasswordHashes, User},
    wire,
};

use super::{Concerns, Record, RecordValue};

impl Record for User {
    type Key = UserName;
    type Wire = wire::User;
    const NOUN: &'static str = "user";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl user`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }

    fn validate(_old: Option<&Self>, new: &Self) -> Result<(), String> {
        match new.grants.iter().find(|(_, it)| it.stream && !it.read) {
            Some((place, _)) => Err(format!(
                "stream in {place} shows every row, so it needs read there: grant or revoke read,stream together"
            )),
            None => Ok(()),
        }
    }
}

impl RecordValue {
    /// The record as tools may see it, with passwords and their hashes removed.
    #[must_use]
    pub fn without_secrets(self) -> Self {
        match self {
            RecordValue::User(user) => RecordValue::User(User {
                password: PasswordHashes::HIDDEN,
                ..user
            }),
            RecordValue::Follow(follow) => RecordValue::Follow(follow.without_password()),
            other => other,
        }
    }
}
