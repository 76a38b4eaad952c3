//! The record of a replica set that replicates from an external server during a migration. It blocks the deletion of
//! that set and of the keyspaces that it fills.

use vt_proto::{
    follow::{Follow, PASSWORD_BYTES_MAX},
    ids::ReplicaSetName,
    wire,
};

use super::{Concerns, Record, RecordKey};

impl Record for Follow {
    type Key = ReplicaSetName;
    type Wire = wire::Follow;
    const NOUN: &'static str = "followed server";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl replica-set create --follow`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::Set(&self.set)
    }

    fn validate(_old: Option<&Self>, new: &Self) -> Result<(), String> {
        let password = &new.password.0;
        if password.len() > PASSWORD_BYTES_MAX || password.chars().any(char::is_control) {
            return Err(format!(
                "MySQL replicates with passwords of at most {PASSWORD_BYTES_MAX} bytes and no control characters: give {} another",
                new.user
            ));
        }
        if new.user.is_empty() || new.databases.is_empty() {
            Err("name an account and a database of the old server".to_owned())
        } else {
            Ok(())
        }
    }

    fn holds(&self, _format: u32) -> Vec<RecordKey> {
        let keyspaces = self.databases.iter().cloned().map(RecordKey::Keyspace);
        keyspaces
            .chain([RecordKey::ReplicaSet(self.set.clone())])
            .collect()
    }
}
