//! Decides which of MySQL's scheduled events an open primary runs.
//!
//! A replica marks every replicated event as disabled on the replica, which loses whether it was enabled. So the
//! primary records each event's status in a replicated table, and the next primary restores that status.

use std::collections::BTreeMap;

/// The schema of an event, and its own name.
pub type Name = (String, String);

/// A scheduled event's status in the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Enabled,
    /// Enabled in data cloned from another server, which may have disabled it since without writing to the binary log.
    EnabledInCopy,
    Disabled,
    /// The event arrived by replication, so it is disabled on the replica.
    Received,
    /// It has that status, but was created here, with DISABLE ON REPLICA.
    Dormant,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Enable or disable the event.
    Switch(Name, bool),
    /// Record in the replicated table whether the event is enabled.
    Note(Name, bool),
    Forget(Name),
}

/// The changes that make the events match their recorded statuses. An event without a record is new, and is enabled.
pub fn changes(events: &BTreeMap<Name, Status>, notes: &BTreeMap<Name, bool>) -> Vec<Change> {
    let change = |(name, status): (&Name, &Status)| {
        let (noted, is_enabled) = (notes.get(name).copied(), *status != Status::Disabled);
        match (status, noted) {
            (Status::Received, _) => Some(Change::Switch(name.clone(), noted.unwrap_or(true))),
            (Status::Dormant, _) => Some(Change::Switch(name.clone(), noted.unwrap_or(false))),
            (Status::EnabledInCopy, Some(false)) => Some(Change::Switch(name.clone(), false)),
            _ => (noted != Some(is_enabled)).then(|| Change::Note(name.clone(), is_enabled)),
        }
    };
    let gone = notes.keys().filter(|name| !events.contains_key(*name));
    let changed = events.iter().filter_map(change);
    changed.chain(gone.cloned().map(Change::Forget)).collect()
}

#[cfg(test)]
mod tests {
    use super::{Change::*, Status::*, *};

    #[test]
    fn a_new_primary_enables_the_events_that_were_enabled_on_the_old_one() {
        let name = || ("shop".to_owned(), "purge".to_owned());
        for (status, noted, expected) in [
            (Some(Enabled), None, Some(Note(name(), true))),
            (Some(Enabled), Some(true), None),
            (Some(Enabled), Some(false), Some(Note(name(), true))),
            (Some(Disabled), Some(true), Some(Note(name(), false))),
            (Some(Disabled), Some(false), None),
            (Some(Received), Some(true), Some(Switch(name(), true))),
            (Some(Received), Some(false), Some(Switch(name(), false))),
            (Some(Received), None, Some(Switch(name(), true))),
            (Some(Dormant), None, Some(Switch(name(), false))),
            (
                Some(EnabledInCopy),
                Some(false),
                Some(Switch(name(), false)),
            ),
            (Some(EnabledInCopy), Some(true), None),
            (None, Some(true), Some(Forget(name()))),
        ] {
            let events = BTreeMap::from_iter(status.map(|it| (name(), it)));
            let notes = BTreeMap::from_iter(noted.map(|it| (name(), it)));
            assert_eq!(
                changes(&events, &notes),
                Vec::from_iter(expected),
                "{status:?} {noted:?}"
            );
        }
    }
}
