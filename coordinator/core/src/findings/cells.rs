//! What each cell holds and what its loss would stop, and the findings about that.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    audit::{FindingId, Severity},
    ids::{CellName, ReplicaSetName},
    wire::CellView,
};

use super::{About, ClusterView, Finding};
use crate::{
    consensus::member::Part,
    failover::placement::{self, Outage},
    log::{checks::list, command::RecordKey},
};

const SETS_NAMED_MAX: usize = 3;

#[derive(Default)]
struct Content<'a> {
    view: CellView,
    outages: BTreeMap<Outage, Vec<&'a ReplicaSetName>>,
    /// What to do about each item of `view.if_lost`.
    remedies: Vec<&'static str>,
}

fn contents(sight: ClusterView<'_>) -> BTreeMap<&CellName, Content<'_>> {
    let (state, members) = (sight.core.state(), sight.core.members());
    let mut all = BTreeMap::<_, Content<'_>>::new();
    for (name, set) in &state.replica_sets {
        let (set, mut cells) = (&set.value, BTreeSet::new());
        for alias in members.of_set(name) {
            let view = &mut all.entry(alias.cell()).or_default().view;
            view.tablets += 1;
            view.primaries += u32::from(set.primary.as_ref() == Some(alias));
            view.ackers += u32::from(set.ackers.contains(alias));
            cells.insert(alias.cell());
        }
        let eligible = Vec::from_iter(placement::eligible(state, members, name));
        for cell in cells {
            if let Some(outage) = placement::outage(set, &eligible, cell) {
                let outages = &mut all.entry(cell).or_default().outages;
                outages.entry(outage).or_default().push(name);
            }
        }
    }
    let voters = || {
        sight
            .status
            .members
            .iter()
            .filter(|it| it.part == Part::Voter)
    };
    for member in voters() {
        if let Some(cell) = placement::cell_of_coordinator(state, &member.address) {
            all.entry(cell)
                .or_default()
                .view
                .coordinators
                .push(member.id);
        }
    }
    for (cell, policy) in &state.cell_policies {
        let view = &mut all.entry(cell).or_default().view;
        (view.is_drained, view.is_excluded) = (policy.value.is_drained, policy.value.is_excluded);
        (view.region, view.is_lost) = (policy.value.region.clone(), policy.value.is_lost);
    }
    for (cell, content) in &mut all {
        content.view.name = cell.to_string();
        content.describe_loss(voters().count());
    }
    all
}

impl Content<'_> {
    fn describe_loss(&mut self, voters: usize) {
        for (outage, sets) in &self.outages {
            let mut named = list(sets.iter().take(SETS_NAMED_MAX));
            if sets.len() > SETS_NAMED_MAX {
                named += &format!(" and {} more", sets.len() - SETS_NAMED_MAX);
            }
            self.view.if_lost.push(match outage {
                Outage::NoFailover => format!("{named} could not fail over, and might lose writes"),
                Outage::WritesWait => format!("writes to {named} would wait for acknowledgements"),
            });
        }
        if !self.outages.is_empty() {
            self.remedies
                .push("Give each of these replica sets tablets in three cells");
        }
        let inside = self.view.coordinators.len();
        if inside > 0 && voters - inside <= voters / 2 {
            self.view
                .if_lost
                .push("the coordinators would lose their majority".to_owned());
            self.remedies
                .push("Spread the coordinators over three cells");
        }
    }
}

/// The cells that have tablets, coordinators or a policy.
pub fn cell_views(sight: ClusterView<'_>) -> Vec<CellView> {
    contents(sight).into_values().map(|it| it.view).collect()
}

pub(super) fn look(sight: ClusterView<'_>, all: &mut Vec<Finding>) {
    // Whoever runs everything in one cell knows that it cannot be lost.
    if sight.core.state().cells.len() < 2 {
        return;
    }
    let contents = contents(sight);
    let has_several = contents.len() > 1;
    for (cell, content) in contents {
        let mut about = About {
            subject: RecordKey::Cell(cell.clone()),
            set: None,
            all,
        };
        if content.view.is_drained {
            about.add(
                Severity::Note,
                FindingId::Drained,
                format!("cell {cell} is drained"),
                format!("When it is well again: `vtctl cell undrain {cell}`, and then `vtctl cluster balance`"),
            );
        }
        if has_several && !content.view.if_lost.is_empty() {
            about.add(
                Severity::Note,
                FindingId::CellCannotBeLost,
                format!(
                    "cell {cell} cannot be lost: {}",
                    content.view.if_lost.join("; ")
                ),
                content.remedies.join(". "),
            );
        }
    }
}
