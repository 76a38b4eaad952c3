//! Gives a keyspace new shards: every row goes where the new vschema puts it, and the lookups are filled anew.

use vt_planner::sharding::COUNTER_TABLE;
use vt_proto::{wire::WorkflowCheckResult as Checked, workflow::Mark};

use crate::apply::keys::job::{CopyKind, Counters, Job};
use crate::apply::keys::layouts;
use crate::error::Result;
use crate::frame::session::Session;
use crate::plan::{
    layout::Extent,
    places::{Places, Side},
    table::Name,
    ties::Ties,
    work::Plan,
};

pub struct ShardKeyspace;

impl CopyKind for ShardKeyspace {
    async fn problems(&self, session: &mut Session, job: &Job) -> Result<Checked> {
        layouts::problems(session, job, Extent::Keyspace).await
    }

    async fn create_copies(&self, session: &mut Session, job: &Job) -> Result<Ties> {
        layouts::create_shards(session, job, Extent::Keyspace).await
    }

    async fn plan_tables(
        &self,
        session: &mut Session,
        job: &Job,
        side: Side,
        _: &Ties,
    ) -> Result<Plan> {
        layouts::plan_tables(session, job, side, Extent::Keyspace).await
    }

    /// The log of a keyspace hides its shards, so it can go on unless its readers must learn of other lookup rows.
    fn mark(&self, job: &Job, _: Side, plan: &Plan) -> Result<Mark> {
        let mut flows = plan.flows.iter().chain(&plan.opposite);
        let keeps_lookups =
            flows.all(|it| it.lookups.is_empty()) || job.vschemas[0] == job.vschemas[1];
        Ok(if keeps_lookups {
            Mark::Split
        } else {
            Mark::Switch
        })
    }

    /// Finds the routers' AUTO_INCREMENT counter table in the shards being switched to, if earlier use left one.
    async fn counters(
        &self,
        session: &mut Session,
        places: &Places,
        side: Side,
    ) -> Result<Counters> {
        let homes = match side {
            Side::New => &places.old_homes,
            Side::Old | Side::OldBesideShards => &places.new_homes,
        };
        let raised = match homes.last().map(|it| Name::new(it, COUNTER_TABLE)) {
            Some(table) if session.exists(&table).await? => Some(table),
            _ => None,
        };
        Ok(Counters {
            raised,
            swapped: None,
        })
    }
}
