//! An online schema change: every primary of the keyspace copies one table. Its switch changes no other record.

use vt_proto::{
    backups::DAY_MS,
    ids::KeyspaceName,
    wire::{self, WorkflowReport, WorkflowRoute},
    workflow::{Kind, Phase, Workflow},
};
use vt_sql::{
    LexOptions,
    ddl::{AlterSettings, TableChange},
};

use super::WorkflowKind;
use crate::log::checks::{TEXT_BYTES_MAX, refuse};
use crate::log::{refusal::Refusal, state::State};
use crate::workflow::situation::{Decision, Situation, is_in_doubt};

/// The workflow kind for an online schema change.
pub struct AlterTable<'a>(pub &'a wire::AlterTable);

/// The tables that a schema change copies.
pub fn altered_tables(change: &wire::AlterTable) -> Vec<String> {
    let further = change.further_statements.iter();
    let further = further.filter_map(|it| TableChange::parse(it, &LexOptions::default()));
    Vec::from_iter(
        [change.table.clone()]
            .into_iter()
            .chain(further.map(|it| it.table)),
    )
}

impl WorkflowKind for AlterTable<'_> {
    fn accept(&self, _: &State, keyspace: &KeyspaceName) -> Result<Kind, Refusal> {
        let statement = &self.0.statement;
        if statement.len() > TEXT_BYTES_MAX {
            return refuse(format!(
                "the statement has {} bytes, but the limit for an online schema change is {TEXT_BYTES_MAX}",
                statement.len()
            ));
        }
        let (_, statement) = AlterSettings::detach(statement);
        let change = TableChange::parse(statement, &LexOptions::default());
        let is_own = |it: &TableChange| it.schema.as_ref().is_none_or(|it| it == keyspace.as_str());
        let Some(change) = change.filter(is_own) else {
            return refuse(format!(
                "the statement is not one ALTER TABLE, CREATE INDEX or DROP INDEX for a table of {keyspace}"
            ));
        };
        vt_sql::check_change([statement], keyspace.as_str())
            .map_err(|error| Refusal::invalid(error.to_string()))?;
        Ok(Kind::AlterTable(wire::AlterTable {
            table: change.table,
            ..self.0.clone()
        }))
    }

    fn decide(&self, situation: Situation<'_>) -> Option<Decision> {
        let mut decision = situation.decide_rename(|reports| ends_way_back(situation, reports))?;
        // Only the newest switch of a schema change is kept, because restores do not need the earlier ones.
        let switches = &mut decision.0.switches;
        switches.drain(..switches.len().saturating_sub(1));
        Some(decision)
    }

    /// Routers refuse DDL on the table until the workflow has switched. Later DDL completes the workflow.
    fn routes(&self, _: &State, workflow: &Workflow) -> Vec<WorkflowRoute> {
        let holds = workflow.phase == Phase::Switching;
        let in_doubt = self.0.hides_tables && is_in_doubt(workflow);
        if !holds && !in_doubt && (workflow.switched || workflow.phase == Phase::Cleaning) {
            return Vec::new();
        }
        let route = |table| WorkflowRoute {
            name: workflow.name(),
            table,
            holds,
            in_doubt,
            related_tables: self.0.related_tables.clone(),
            hides_table: self.0.hides_tables,
            ..WorkflowRoute::default()
        };
        altered_tables(self.0).into_iter().map(route).collect()
    }
}

/// Why a schema change can no longer be reverted.
fn ends_way_back(situation: Situation<'_>, reports: &[&WorkflowReport]) -> Option<&'static str> {
    let workflow = situation.workflow;
    if !workflow.switched || workflow.phase != Phase::Running || workflow.is_unverified() {
        return None;
    }
    if reports.iter().any(|it| it.table_changed) {
        return Some(
            "its table, or one that a foreign key connects with it, has been changed again",
        );
    }
    let switched_ms = workflow.switches.last()?.time_ms;
    let is_old = situation.now.unix_ms.saturating_sub(switched_ms) >= DAY_MS;
    (is_old && !workflow.switch_wanted).then_some("its switch is a day old")
}
