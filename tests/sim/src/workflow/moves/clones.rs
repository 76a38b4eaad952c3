//! A model of a tablet that clones the old primary and replicates from it, without acknowledging anything.

use vt_proto::{gtid::GtidSet, moves::CloneStage};

use super::server::{Rows, Server};
use crate::random::Random;

#[derive(Debug, Default)]
pub struct CloningTablet {
    /// The last order that this tablet received from the coordinator, with its generation.
    pub order: Option<(CloneStage, u64)>,
    pub rows: Rows,
    pub executed: GtidSet,
    /// The index of the next transaction in the old primary's log.
    cursor: usize,
}

impl CloningTablet {
    pub fn is_replicating(&self) -> bool {
        self.order.is_some_and(|it| it.0 == CloneStage::Replicating)
    }

    pub fn step(&mut self, donor: &Server, random: &mut Random) {
        if !self.is_replicating() {
            return;
        }
        if self.executed.is_empty() || donor.has_lost_some_of(&self.executed) {
            if random.chance(10) {
                self.rows = donor.copy.clone().unwrap_or_default();
                (self.executed, self.cursor) = (donor.executed.clone(), donor.log.len());
            }
        } else if let Some(next) = donor.logged(self.cursor).filter(|_| random.chance(60)) {
            let fits = next.change.is_none_or(|it| it.apply(&mut self.rows));
            assert!(fits, "{next:?} does not fit a clone");
            self.executed
                .add(donor.source.clone(), next.number, next.number);
            self.cursor += 1;
        }
    }
}
