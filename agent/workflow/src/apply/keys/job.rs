//! `Job`, a coordinator's order parsed for the copy engine, and `CopyKind`, which each kind of workflow implements.

use vt_proto::{
    wire::{WorkflowCheckResult as Checked, WorkflowOrder},
    workflow::{Mark, Workflow},
};
use vt_sql::ddl::AlterSettings;

use crate::error::{Error, Result};
use crate::frame::{process::workflow_of, session::Session};
use crate::plan::{
    flow::Flow,
    places::{Places, Side},
    table::Name,
};

/// What differs between the kinds of workflows that copy within one server.
pub trait CopyKind {
    /// Lists the problems that prevent the copy. Called before the start, and again before anything is created.
    async fn problems(&self, session: &mut Session, job: &Job) -> Result<Checked>;

    /// Creates the new tables, empty. The schemas that hold tables while they are not in use already exist.
    async fn create_copies(&self, session: &mut Session, job: &Job) -> Result<()>;

    /// Plans the flows from the old tables to the new ones.
    async fn plan_tables(&self, session: &mut Session, job: &Job, side: Side) -> Result<Plan>;

    /// The answer to the coordinator's check before the start.
    async fn check(&self, session: &mut Session, job: &Job) -> Result<Checked> {
        job.problems(self, session).await
    }

    /// The session variables with which rows are converted.
    fn settings(&self) -> AlterSettings {
        AlterSettings::default()
    }

    /// The marker that tells readers of the binary log about a switch away from `side`.
    fn mark(&self, _: &Places, _: Side) -> Result<Mark> {
        Ok(Mark::Switch)
    }

    /// How a switch away from the given side must update the routers' AUTO_INCREMENT counter tables.
    async fn counters(&self, _: &mut Session, _: &Places, _: Side) -> Result<Counters> {
        Ok(Counters::default())
    }
}

#[derive(Default)]
pub struct Counters {
    /// A counter table whose values the switch raises to the AUTO_INCREMENT values of the tables in use.
    pub raised: Option<Name>,
    /// Two AUTO_INCREMENT counter tables that the workflow's switch swaps.
    pub swapped: Option<[Name; 2]>,
}

pub struct Job {
    pub workflow: Workflow,
    pub places: Places,
    /// The vschemas of the old and the new layout.
    pub vschemas: [String; 2],
}

/// The tables to copy in the current direction: old to new before a workflow's switch, new to old after it.
#[derive(Default)]
pub struct Plan {
    pub flows: Vec<Flow>,
    /// For each entry of `flows`, the copy of the same table in the reverse direction.
    pub opposite: Vec<Flow>,
    /// For each schema, the tables that a switch moves. They include the lookup tables.
    pub old_tables: Vec<Vec<String>>,
    pub new_tables: Vec<Vec<String>>,
}

impl Job {
    pub fn of(order: &WorkflowOrder) -> Result<Self> {
        let workflow = workflow_of(order)?;
        if order.schemas.is_empty() {
            return Err(Error::Stop(
                "the keyspace has no shard on this replica set".to_owned(),
            ));
        }
        Ok(Self {
            places: Places::of(&workflow, &order.schemas),
            workflow,
            vschemas: [order.vschema_before.clone(), order.vschema.clone()],
        })
    }

    /// Whether the old or new tables are in use, judged by the schemas they are in. One atomic RENAME moves them.
    pub async fn side(&self, session: &mut Session) -> Result<Side> {
        let (old, new) = (self.places.parked_old(), self.places.parked_new());
        Ok(if !session.tables(&old[0]).await?.is_empty() {
            Side::New
        } else if self.places.is_sharding() && session.tables(&new[0]).await?.is_empty() {
            Side::OldBesideShards
        } else {
            Side::Old
        })
    }

    pub async fn plan(
        &self,
        kind: &impl CopyKind,
        session: &mut Session,
        side: Side,
    ) -> Result<Plan> {
        let mut plan = kind.plan_tables(session, self, side).await?;
        let environment = session.environment(&kind.settings()).await?;
        if side == Side::New {
            std::mem::swap(&mut plan.flows, &mut plan.opposite);
        }
        for flow in plan.flows.iter_mut().chain(&mut plan.opposite) {
            flow.environment = environment.clone();
        }
        Ok(plan)
    }

    /// Finds the problems in the existing tables and the server's settings that prevent the copy.
    pub async fn problems(
        &self,
        kind: &(impl CopyKind + ?Sized),
        session: &mut Session,
    ) -> Result<Checked> {
        let sql = "SELECT @@GLOBAL.binlog_format <> 'ROW', @@GLOBAL.binlog_row_image <> 'FULL', @@GLOBAL.binlog_row_value_options <> '', @@GLOBAL.binlog_transaction_compression";
        let names = [
            "binlog_format",
            "binlog_row_image",
            "binlog_row_value_options",
            "binlog_transaction_compression",
        ];
        let values = session.texts::<4>(sql).await?.concat();
        let changed = values.into_iter().zip(names).filter(|it| it.0 == "1");
        let problems = changed.map(|(_, name)| {
            format!(
                "the setting {name} must have its default, because the copy reads the binary log"
            )
        });
        let mut checked = kind.problems(session, self).await?;
        checked.problems.splice(..0, problems);
        Ok(checked)
    }
}
