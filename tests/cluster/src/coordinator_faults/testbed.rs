//! Three members with their network and disks, in namespaces that this process owns. However the process ends, the
//! kernel removes them and everything that runs in them.

use std::path::Path;

use anyhow::Context;

use super::{MEMBERS, member::Member};
use crate::testbed::{namespaces, network};

pub struct Testbed {
    pub members: Vec<Member>,
}

impl Testbed {
    /// Creates the network and disks, and starts the members. Must run in its own [`namespaces`].
    pub fn make(program: &Path, directory: &Path) -> anyhow::Result<Self> {
        namespaces::hide_names()?;
        network::make(MEMBERS).context("make a network between namespaces")?;
        let members = (0..MEMBERS).map(|number| Member::make(number, program, directory));
        let mut bed = Self {
            members: members.collect::<anyhow::Result<_>>()?,
        };
        for member in &mut bed.members {
            member.start()?;
        }
        Ok(bed)
    }

    /// Repairs all faults, and restarts stopped members.
    pub fn heal(&mut self) -> anyhow::Result<()> {
        network::heal(MEMBERS)?;
        self.members.iter_mut().try_for_each(Member::heal)
    }

    /// Describes each member that has exited unexpectedly.
    pub fn ended_by_themselves(&mut self) -> anyhow::Result<Vec<String>> {
        let mut found = Vec::new();
        for member in &mut self.members {
            if let Some(status) = member.ended_by_itself()? {
                let last = last_words(&member.said());
                let name = member.number + 1;
                found.push(format!("member {name} ended by itself: {status}: {last}"));
            }
        }
        Ok(found)
    }
}

fn last_words(log: &str) -> String {
    let lines: Vec<_> = log.lines().rev().take(3).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join(" / ")
}
