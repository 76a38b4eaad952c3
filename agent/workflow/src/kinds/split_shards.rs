//! Splits or merges some shards of a keyspace. No row gets another keyspace id, and the other shards stay in use.

use vt_planner::sharding::{COUNTER_COLUMNS, COUNTER_TABLE};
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

pub struct SplitShards;

impl CopyKind for SplitShards {
    async fn problems(&self, session: &mut Session, job: &Job) -> Result<Checked> {
        layouts::problems(session, job, Extent::SomeShards).await
    }

    async fn create_copies(&self, session: &mut Session, job: &Job) -> Result<Ties> {
        layouts::create_shards(session, job, Extent::SomeShards).await
    }

    async fn plan_tables(
        &self,
        session: &mut Session,
        job: &Job,
        side: Side,
        _: &Ties,
    ) -> Result<Plan> {
        layouts::plan_tables(session, job, side, Extent::SomeShards).await
    }

    fn mark(&self, _: &Job, _: Side, _: &Plan) -> Result<Mark> {
        Ok(Mark::Split)
    }

    /// If a split replaces the last shard: the routers' counter table, and the dummy that replaces it at the switch.
    /// The other shards stay writable, so a router that has missed the switch must get an error instead of an id.
    async fn counters(
        &self,
        session: &mut Session,
        places: &Places,
        side: Side,
    ) -> Result<Counters> {
        let lasts = places.old_homes.last().zip(places.new_homes.last());
        let is_last = |old: &str| old.ends_with('_') || !old.contains('$');
        let (serving, other) = match lasts.filter(|it| is_last(it.0)) {
            None => return Ok(Counters::default()),
            Some((old, new)) if side == Side::New => (new, old),
            Some(lasts) => lasts,
        };
        // A single shard needs no counters, and would list their table to clients. No other shard stays writable then.
        // A workflow that an earlier release has switched has the table there.
        if let Some(single) = [serving, other].into_iter().find(|it| !it.contains('$'))
            && !session.exists(&Name::new(single, COUNTER_TABLE)).await?
        {
            return Ok(Counters::default());
        }
        for (schema, columns) in [
            (serving, COUNTER_COLUMNS),
            (other, "(moved INT PRIMARY KEY)"),
        ] {
            session
                .create_counter_table(places.id, schema, columns)
                .await?;
        }
        let swapped = Some([serving, other].map(|it| Name::new(it, COUNTER_TABLE)));
        Ok(Counters {
            raised: None,
            swapped,
        })
    }
}
