//! The record of a coordinator: its address, the id of its data directory, and whether it is leaving. It refers to no
//! other record.

use std::{collections::BTreeMap, num::NonZeroU16};

use vt_proto::{
    topology::{Coordinator, Standing},
    wire,
};

use super::{Concerns, Record};

/// The most members of a group, including leaving ones. More would slow each write without adding safety.
pub const COORDINATORS_MAX: usize = 7;

/// Checks the rules that apply to all coordinator records together, as they are after a command.
pub(crate) fn check_group<'a>(group: impl Iterator<Item = &'a Coordinator>) -> Result<(), String> {
    let mut at: BTreeMap<&str, u64> = BTreeMap::new();
    let (mut count, mut stay) = (0, false);
    for record in group {
        count += 1;
        stay |= record.standing == Standing::Voter;
        if let Some(other) = at.insert(&record.address, record.id) {
            return Err(format!(
                "the address {} is that of coordinator {other} and cannot be that of {} too",
                record.address, record.id
            ));
        }
    }
    if !stay {
        return Err("at least one coordinator must stay: add another one first".to_owned());
    }
    if count > COORDINATORS_MAX {
        return Err(format!(
            "a group has at most {COORDINATORS_MAX} coordinators, those that leave included: remove one first"
        ));
    }
    Ok(())
}

impl Record for Coordinator {
    type Key = u64;
    type Wire = wire::Coordinator;
    const NOUN: &'static str = "coordinator";
    const WRITTEN_BY: Option<&'static str> =
        Some("`vtctl coordinator add` and `vtctl coordinator remove`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }

    fn validate(old: Option<&Self>, new: &Self) -> Result<(), String> {
        let refuse = |reason: &str| Err(format!("coordinator {}: {reason}", new.id));
        if new.id == 0 {
            return refuse("ids start at 1");
        }
        let address = new.address.rsplit_once(':');
        let address = address.filter(|(host, _)| !host.is_empty());
        if address.is_none_or(|(_, port)| port.parse::<NonZeroU16>().is_err()) {
            return refuse("its address must be host:port");
        }
        let Some(old) = old else {
            return Ok(());
        };
        // A coordinator's data directory cannot change, because its Raft votes are stored there and would be lost.
        if !old.directory_id.is_empty() && old.directory_id != new.directory_id {
            return refuse("it lives in another directory for good: add a new coordinator instead");
        }
        if old.standing == Standing::Leaving && new.standing != Standing::Leaving {
            return refuse("it is leaving and may be gone already: add a new coordinator instead");
        }
        if new.standing != Standing::Leaving && new.standing != old.standing {
            return refuse("it cannot gain or lose its vote: add a new coordinator instead");
        }
        Ok(())
    }
}
