//! The coordinator's order for a move, converted for the move's steps, and the trait for each kind of move.

use vt_proto::{
    epoch::Revision,
    gtid::GtidSet,
    moves::{Method, Move},
    wire::{WorkflowCheckResult as Checked, WorkflowOrder, WorkflowReport},
    workflow::{Mark, Phase, Workflow},
};
use vt_sql::ddl::NameCase;

use crate::error::{Error, Result};
use crate::frame::process::{Process, workflow_of};
use crate::frame::session::Session;
use crate::plan::table::list;

/// The steps that differ between moving shards and moving tables. `source` is a session on the source primary.
pub trait MoveKind {
    /// The comment on a switch's renames. Binary log streams continue if shards move, but must end if tables move.
    const SWITCH_MARK: Mark;

    /// Adds this server's findings to `checked` before the move begins. `present` lists the server's schemas.
    async fn check(
        &self,
        session: &mut Session,
        job: &Job,
        present: &[String],
        checked: &mut Checked,
    ) -> Result<()>;

    /// Removes the moving tables from the destination's schema, including any that an interrupted copy left.
    async fn make_room(
        &self,
        own: &mut Session,
        source: &mut Session,
        job: &Job,
        schema: &str,
    ) -> Result<()>;

    /// For each schema, the destination's tables that are kept under hidden names until traffic is switched.
    async fn parked_tables(&self, source: &mut Session, job: &Job) -> Result<Vec<Vec<String>>>;

    /// Blocks or allows applications' writes to the moving data on the source primary.
    async fn set_closed(&self, sessions: &mut [Session], job: &Job, is_closed: bool) -> Result<()>;

    /// Whether the source primary has blocked applications' writes to the moving data.
    async fn is_closed(&self, source: &mut Session, job: &Job) -> Result<bool>;

    /// Drops the destination's copy of the moving tables in this schema.
    async fn drop_copy(&self, session: &mut Session, job: &Job, schema: &str) -> Result<()>;
}

pub struct Job {
    pub workflow: Workflow,
    pub moved: Move,
    /// The schemas of the move on this server.
    pub schemas: Vec<String>,
    /// The corresponding schemas on the other server. They differ if tables move between keyspaces.
    pub peer_schemas: Vec<String>,
    pub is_giver: bool,
    pub case: NameCase,
    pub cluster_id: String,
    /// The revision of the attempt to switch. Zero without one, and from a coordinator of release 0.4.0.
    pub attempt: Revision,
}

impl Job {
    /// Builds the job from an order, with schema and table names spelled as the server stores and logs them.
    pub fn of(order: &WorkflowOrder, case: NameCase) -> Result<Self> {
        let workflow = workflow_of(order)?;
        let moved = workflow.as_move().cloned();
        let mut moved =
            moved.ok_or_else(|| Error::Stop("the workflow moves no shards".to_owned()))?;
        let new = moved.to_keyspace.as_ref().map(|it| vec![it.to_string()]);
        let mut both = [
            order.schemas.clone(),
            new.unwrap_or_else(|| order.schemas.clone()),
        ];
        if moved.to.as_str() == order.replica_set {
            both.reverse();
        }
        for name in both.iter_mut().flatten().chain(&mut moved.tables) {
            *name = case.key(name);
        }
        moved.tables.sort();
        moved.tables.dedup();
        let [schemas, peer_schemas] = both;
        Ok(Self {
            is_giver: moved.sides(workflow.switched).0.as_str() == order.replica_set,
            schemas,
            peer_schemas,
            workflow,
            moved,
            case,
            cluster_id: order.cluster_id.clone(),
            attempt: Revision(order.attempt),
        })
    }

    /// Pairs each local schema with its counterpart on the other server.
    pub fn pairs(&self) -> Vec<(String, String)> {
        self.schemas
            .iter()
            .cloned()
            .zip(self.peer_schemas.iter().cloned())
            .collect()
    }

    /// Whether the destination's tables must be renamed to hidden names, because something could write to them: a
    /// router that missed a switch of traffic, or a stored program in the keyspace to which tables move.
    pub fn parks(&self) -> bool {
        self.round() > 0 || self.tables().is_some()
    }

    /// The tables that move, or `None` if whole schemas move.
    pub fn tables(&self) -> Option<&[String]> {
        (!self.moved.is_of_shards()).then_some(&self.moved.tables)
    }

    /// An SQL condition that is true if `column` names a table that moves.
    pub fn has_table(&self, column: &str) -> String {
        match self.tables() {
            None | Some([]) => "TRUE".to_owned(),
            Some(tables) => format!("CAST({column} AS BINARY) IN ({})", list(tables)),
        }
    }

    /// How often the move has switched traffic so far. Each switch reverses the direction of copying.
    pub fn round(&self) -> usize {
        self.workflow.switches.len()
    }

    pub fn is_switching(&self) -> bool {
        self.workflow.phase == Phase::Switching
    }

    pub fn is_cleaning(&self) -> bool {
        self.workflow.phase == Phase::Cleaning
    }

    /// Whether the destination was made by CLONE and has never served traffic, so all its data came from the source.
    pub fn is_fresh_clone(&self) -> bool {
        self.moved.method == Method::Clone && self.round() == 0
    }

    /// The source's GTIDs that the destination already has from a clone or an earlier switch, so no rows need copying.
    pub fn inherited(&self) -> Option<GtidSet> {
        match self.workflow.switches.last() {
            Some(switch) => switch.opened_at.parse().ok(),
            None => self
                .is_fresh_clone()
                .then(|| self.moved.clone_gtids.clone()),
        }
    }

    /// Takes the coordinator's newest order, and clears the parts of the report that belonged to an earlier one.
    pub fn take(process: &mut Process, case: NameCase) -> Result<Self> {
        let (order, is_new) = process.take_order();
        if is_new {
            let old = &process.report;
            process.report = WorkflowReport {
                id: old.id,
                order: old.order,
                rows_done: old.rows_done,
                rows_total: old.rows_total,
                bytes_total: old.bytes_total,
                locked_ms: old.locked_ms,
                ..WorkflowReport::default()
            };
        }
        Self::of(&order, case)
    }

    /// Updates this job from the coordinator's newer order, if any. Returns false if the current work must stop.
    pub fn renew(&mut self, process: &mut Process) -> Result<bool> {
        if !process.has_new_order() {
            return Ok(true);
        }
        let essence = |it: &Self| {
            let cleaning = it.is_cleaning().then_some(it.workflow.force);
            (it.round(), cleaning, it.workflow.error.is_some())
        };
        let before = essence(self);
        *self = Self::take(process, self.case)?;
        Ok(essence(self) == before)
    }
}
