//! A model of the process that moves data, on one primary. It runs one statement at a time and reads new orders only
//! between steps, so writes, faults and coordinator decisions can come between any two statements.

use std::collections::VecDeque;

use vt_proto::{
    gtid::GtidSet,
    moves::Method,
    wire::{WorkflowReport, WorkflowStep as Step},
    workflow::{Phase, Workflow},
};

use super::server::{Access, Rows, Server};
use crate::{check::Violation, workflow::Sabotage};

const DRAIN_MS_MAX: u64 = 600;
const TRANSACTIONS_PER_STATEMENT: usize = 4;

#[derive(Debug)]
enum Statement {
    Close { since_ms: u64, closed: Access },
    ReportClosed,
    SetAccess(Access),
    StoreCopy(Rows, GtidSet, Access),
    CatchUp(GtidSet),
    ReportFollowing { is_switching: bool, diff: u32 },
    DropCopy,
    RemoveControl,
    Begin(Step),
}

#[derive(Debug, Default)]
pub struct Process {
    pub report: WorkflowReport,
    statements: VecDeque<Statement>,
    round: usize,
    /// When the process finished its current order and began to wait for the next one.
    idle_since_ms: Option<u64>,
    /// The index of the next transaction to apply from the source server's binary log.
    cursor: usize,
    sabotage: Option<Sabotage>,
}

/// The server that a move's process runs on, and the other replica set's primary if that is up.
pub struct Servers<'a> {
    pub own: &'a mut Server,
    pub other: Option<&'a Server>,
}

impl Process {
    pub fn new(sabotage: Option<Sabotage>) -> Self {
        Self {
            sabotage,
            ..Self::default()
        }
    }

    pub fn step(
        &mut self,
        set: usize,
        servers: Servers<'_>,
        order: &Workflow,
        now_ms: u64,
    ) -> Result<(), Violation> {
        let Some(statement) = self.statements.pop_front() else {
            self.take_order(order);
            if set == usize::from(order.switched) {
                self.give(servers.own, order, now_ms);
            } else {
                self.take(servers, order, now_ms);
            }
            return Ok(());
        };
        let Servers { own, other } = servers;
        match statement {
            Statement::Close { since_ms, closed } => {
                if own.waiting.is_none() && now_ms >= own.blocked_until_ms {
                    if self.sabotage != Some(Sabotage::StaysOpen) {
                        own.set_access(closed);
                    }
                    self.statements.push_front(Statement::ReportClosed);
                } else if now_ms < since_ms + DRAIN_MS_MAX {
                    self.statements.push_front(statement);
                } else {
                    "the tables are in use".clone_into(&mut self.report.switch_failure);
                }
            }
            Statement::ReportClosed => self.report.closed_at = own.executed.to_string(),
            Statement::SetAccess(access) => own.set_access(access),
            Statement::StoreCopy(rows, position, access) => {
                (own.copy, own.access) = (Some(rows), access);
                own.positions.insert(self.round, position);
            }
            Statement::CatchUp(wanted) => match other {
                Some(giver) if self.apply(own, giver, &wanted)? => {}
                Some(_) => self.statements.push_front(Statement::CatchUp(wanted)),
                None => self.statements.clear(),
            },
            Statement::ReportFollowing { is_switching, diff } => {
                if is_switching {
                    self.report.applied = own.positions[&self.round].to_string();
                }
                let is_early = self.sabotage == Some(Sabotage::ReportsEarlyOpening);
                if !is_early || self.report.opened_at.is_empty() {
                    self.report.opened_at = own.executed.to_string();
                }
                self.report.diff = diff;
                self.report.set_step(Step::Following);
            }
            Statement::DropCopy => own.copy = None,
            Statement::RemoveControl if self.sabotage == Some(Sabotage::KeepsControlSchema) => {}
            Statement::RemoveControl => own.positions.clear(),
            Statement::Begin(step) => self.report.set_step(step),
        }
        Ok(())
    }

    fn take_order(&mut self, order: &Workflow) {
        if order.order != self.report.order {
            self.report = WorkflowReport {
                id: order.id,
                order: order.order,
                ..WorkflowReport::default()
            };
            (self.round, self.idle_since_ms) = (order.switches.len(), None);
        }
    }

    fn give(&mut self, own: &Server, order: &Workflow, now_ms: u64) {
        let closed = if moves_tables(order) {
            Access::Parked
        } else {
            Access::ReadOnly
        };
        let queue = &mut self.statements;
        if let Some(since_ms) = self.idle_since_ms {
            if self.sabotage == Some(Sabotage::ReopensByItself) && now_ms > since_ms + 1_000 {
                queue.push_back(Statement::SetAccess(Access::Open));
            }
            return;
        }
        (self.idle_since_ms, self.report.diff) = (Some(now_ms), order.diff);
        if order.phase == Phase::Switching {
            queue.push_back(Statement::Close {
                since_ms: now_ms,
                closed,
            });
        } else if own.access == closed && self.sabotage != Some(Sabotage::StaysClosed) {
            queue.push_back(Statement::SetAccess(Access::Open));
        }
        if order.phase == Phase::Cleaning {
            queue.extend([Statement::RemoveControl, Statement::Begin(Step::Cleaned)]);
        } else {
            queue.push_back(Statement::Begin(Step::Following));
        }
    }

    fn take(&mut self, Servers { own, other }: Servers<'_>, order: &Workflow, now_ms: u64) {
        let (queue, round) = (&mut self.statements, self.round);
        if order.phase == Phase::Cleaning {
            if self.idle_since_ms.replace(now_ms).is_none() {
                queue.extend([
                    Statement::DropCopy,
                    Statement::RemoveControl,
                    Statement::Begin(Step::Cleaned),
                ]);
            }
            return;
        }
        let is_switching = order.phase == Phase::Switching;
        let resting = if round > 0 || moves_tables(order) {
            Access::Parked
        } else {
            Access::Open
        };
        if !is_switching && own.access != resting {
            return queue.push_back(Statement::SetAccess(resting));
        }
        let Some(giver) = other else {
            return;
        };
        if !own.positions.contains_key(&round) {
            let cloned = order.as_move().filter(|it| it.method == Method::Clone);
            let (rows, position) = match (order.switches.last(), cloned) {
                (Some(_), _) if !order.switch_wanted => return,
                (Some(switch), _) => (&own.copy, switch.opened_at.parse().expect("a GTID set")),
                (None, Some(moved)) => (&own.copy, moved.clone_gtids.clone()),
                (None, None) => (&giver.copy, giver.executed.clone()),
            };
            return queue.extend(
                rows.clone()
                    .map(|it| Statement::StoreCopy(it, position, resting)),
            );
        }
        queue.push_back(Statement::CatchUp(giver.executed.clone()));
        if !is_switching || own.access == Access::Open {
            queue.push_back(Statement::ReportFollowing {
                is_switching,
                diff: order.diff,
            });
        } else if giver.access != Access::Open {
            queue.push_back(Statement::SetAccess(Access::Open));
        }
    }

    /// Applies a few of the source's transactions and saves the position. True once the copy has all of `wanted`.
    fn apply(
        &mut self,
        own: &mut Server,
        giver: &Server,
        wanted: &GtidSet,
    ) -> Result<bool, Violation> {
        let mut position = own.positions[&self.round].clone();
        let reads_ahead = self.sabotage == Some(Sabotage::ReadsUnacknowledged);
        let skips =
            self.sabotage == Some(Sabotage::SkipsLastCatchUp) && giver.access != Access::Open;
        let mut applied = 0;
        while applied < TRANSACTIONS_PER_STATEMENT
            && (reads_ahead || self.cursor < giver.log.len())
            && let Some(next) = giver.logged(self.cursor)
        {
            self.cursor += 1;
            if position.has(&giver.source, next.number) {
                continue;
            }
            if next.change.is_some() && !skips && !own.run(next.change) {
                return Err(format!("1: {next:?} does not fit the copy"));
            }
            position.add(giver.source.clone(), next.number, next.number);
            applied += 1;
        }
        // Compare only the source's own GTIDs: if it began as a clone, it also has others that are not in its log.
        let is_done = position.contains(&wanted.of_server(giver.source.uuid()));
        own.positions.insert(
            self.round,
            if is_done {
                position.union(wanted)
            } else {
                position
            },
        );
        Ok(is_done)
    }
}

fn moves_tables(order: &Workflow) -> bool {
    order.as_move().is_some_and(|it| !it.is_of_shards())
}
