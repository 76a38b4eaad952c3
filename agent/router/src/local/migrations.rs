//! Starts and steers online schema changes: for ALTER TABLE, and for Vitess's SHOW VITESS_MIGRATIONS,
//! ALTER VITESS_MIGRATION and REVERT VITESS_MIGRATION. The leading coordinator does the work.

use std::time::{Duration, SystemTime};

use chrono::DateTime;
use tokio::time::{Instant, sleep};
use vt_interpreter::Changes;
use vt_planner::vitess::{Like, MigrationVerb, Rows};
use vt_proto::wire::{
    AgentRequest, AlterTable, ChangeWorkflowRequest, ListWorkflowsRequest, PlanSchemaChangeRequest,
    StartWorkflowRequest, SwitchVerification, Workflow, WorkflowAction as Action, WorkflowAnswer,
    WorkflowCheckResult, WorkflowQuestion, WorkflowView, agent_request, start_workflow_request,
    workflow::Kind, workflow_question::What,
};
use vt_proto::workflow::{DUPLICATE_MARK, UNVERIFIED, WorkflowState};
use vt_sql::ddl::AlterSettings;
use vt_wire::error_code::UNKNOWN_ERROR;
use vt_wire::result_set::Column;

use super::LocalReply;
use crate::Shared;
use crate::admission::Admission;
use crate::backend::Worker;
use crate::error::{RouterError, WorkflowError};
use crate::execute::{Executor, warning};
use crate::state::State;
use crate::users::Needs;

/// The timeout for the leader's answer. It is longer than primaries and routers may take to check an ALTER.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(180);
/// How long to wait for the primaries' first reports after a workflow has switched to the new table.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The session stops waiting after this many unanswered status requests in a row. The workflow continues.
const UNANSWERED_MAX: u32 = 300;
const COLUMNS: &str = "id migration_uuid keyspace shard mysql_table migration_statement strategy added_timestamp \
    migration_status progress eta_seconds rows_copied table_rows ready_to_complete postpone_completion message";

pub(super) fn refused(reason: impl ToString) -> RouterError {
    WorkflowError::Refused(reason.to_string()).into()
}

/// Formats a workflow id like a Vitess migration UUID, because tools check that format.
fn uuid(id: u64) -> String {
    format!("00000000_0000_0000_0000_{id:012x}")
}

pub(super) fn uuid_row(id: u64) -> LocalReply {
    LocalReply::value(Column::text(b"uuid"), uuid(id))
}

fn record(view: &WorkflowView) -> Workflow {
    view.workflow.clone().unwrap_or_default()
}

fn is_being_verified(view: &WorkflowView, since_switch: Duration) -> bool {
    match &view.progress {
        Some(report) if report.order > 0 => report.verification() >= SwitchVerification::Running,
        _ => since_switch < REPORT_WAIT_MAX,
    }
}

fn awaits_verification(view: &WorkflowView, record: &Workflow) -> bool {
    let switched_ms = record.switches.last().map_or(0, |it| it.time_ms);
    let since = (SystemTime::UNIX_EPOCH + Duration::from_millis(switched_ms)).elapsed();
    record.error.is_empty() && is_being_verified(view, since.unwrap_or_default())
}

/// The Vitess migration status for a workflow's state.
fn status(view: &WorkflowView) -> &'static str {
    let record = record(view);
    match view.state() {
        // A tool would send its next DDL at once, which would prevent the verification.
        _ if record.switched && awaits_verification(view, &record) => "running",
        _ if record.switched => "complete",
        WorkflowState::Stopped => "failed",
        WorkflowState::Cancelling | WorkflowState::Cancelled => "cancelled",
        _ if !record.switches.is_empty() && !record.switch_wanted => "cancelled",
        _ => "running",
    }
}

fn cells(view: &WorkflowView, change: AlterTable) -> Vec<Option<Vec<u8>>> {
    let (record, report) = (record(view), view.progress.clone().unwrap_or_default());
    let is_copied = record.switched
        || matches!(
            view.state(),
            WorkflowState::Ready | WorkflowState::Switching
        );
    let percent = if is_copied {
        100
    } else {
        (report.rows_done * 100 / report.rows_total.max(1)).min(99)
    };
    let added =
        DateTime::from_timestamp((record.created_ms / 1_000).cast_signed(), 0).unwrap_or_default();
    let notes = [record.error, report.waits_for, record.switch_failure];
    let texts = [
        record.id.to_string(),
        uuid(record.id),
        record.keyspace,
        "-".to_owned(),
        change.table,
        AlterSettings::detach(&change.statement).1.to_owned(),
        "vitess".to_owned(),
        added.naive_utc().to_string(),
        status(view).to_owned(),
        percent.to_string(),
        report
            .remaining_ms
            .map_or(-1, |it| (it / 1_000).cast_signed())
            .to_string(),
        report.rows_done.to_string(),
        report.rows_total.to_string(),
        u8::from(is_copied).to_string(),
        u8::from(!record.switched && !record.switch_wanted).to_string(),
        notes
            .into_iter()
            .find(|it| !it.is_empty())
            .unwrap_or_default(),
    ];
    texts.into_iter().map(|it| Some(it.into_bytes())).collect()
}

/// The error for a stopped workflow. It keeps MySQL's original error number, which migration tools check.
fn stopped(error: &str) -> RouterError {
    let code = error
        .rsplit_once("(error ")
        .and_then(|it| it.1.split_once(')')?.0.parse().ok());
    let cause = error.rsplit_once("; ").map_or(error, |it| it.0);
    let cause = cause.trim_start_matches("vitrail: ");
    RouterError::OfServer {
        code: code.unwrap_or(UNKNOWN_ERROR),
        sql_state: *vt_wire::error_code::sql_state(code.unwrap_or(UNKNOWN_ERROR)),
        message: format!("vitrail: the table was not altered: {cause}"),
    }
}

/// The error for a statement that cannot run online. If MySQL itself refuses the statement, it has MySQL's number.
pub(super) fn cannot_copy(problems: &[String]) -> RouterError {
    match problems
        .iter()
        .find(|it| it.ends_with(')') && it.contains("(error "))
    {
        Some(refusal) => stopped(&format!("{refusal}; ")),
        None => refused(format!(
            "{}; after SET ddl_strategy = 'direct', MySQL alters the table and may block writes",
            problems.join("; ")
        )),
    }
}

/// A session's requests to the leading coordinator about online schema changes.
#[derive(Clone, Copy)]
pub(super) struct Migrations<'a> {
    worker: &'a Worker,
    shared: &'a Shared,
    state: &'a State,
}

impl<'a> Migrations<'a> {
    pub(super) fn of(executor: &'a Executor<'_>) -> Self {
        Self {
            worker: executor.worker,
            shared: executor.shared,
            state: executor.state,
        }
    }

    pub(super) fn check_ddl_right(&self, keyspace: &String) -> Result<(), RouterError> {
        let named = std::slice::from_ref(keyspace);
        Admission::new(self.worker, self.state).check_rights(Needs::DDL, named, b"")
    }

    async fn ask_about_workflows(&self, what: What) -> Result<WorkflowAnswer, RouterError> {
        let leader = self.shared.elsewhere.as_ref();
        let leader = leader.ok_or_else(|| refused("this router has no coordinator"))?;
        let question = AgentRequest {
            user: self.state.user.clone(),
            what: Some(agent_request::What::Workflow(WorkflowQuestion {
                what: Some(what),
            })),
            ..AgentRequest::default()
        };
        let answers = leader
            .ask_within(question, ANSWER_TIME_MAX)
            .await
            .map_err(refused)?;
        answers
            .workflow
            .ok_or_else(|| refused("the answer of the leading coordinator is empty"))
    }

    async fn workflows(&self, name: String) -> Result<Vec<WorkflowView>, RouterError> {
        let list = What::List(ListWorkflowsRequest { name });
        Ok(self.ask_about_workflows(list).await?.workflows)
    }

    async fn change_workflow(
        &self,
        id: u64,
        action: Action,
        force: bool,
    ) -> Result<(), RouterError> {
        let request = ChangeWorkflowRequest {
            name: format!("#{id}"),
            action: action.into(),
            force,
            ..ChangeWorkflowRequest::default()
        };
        self.ask_about_workflows(What::Change(request))
            .await
            .map(drop)
    }

    pub(super) async fn plan(
        &self,
        keyspace: &str,
        statement: &str,
    ) -> Result<WorkflowCheckResult, RouterError> {
        let request = PlanSchemaChangeRequest {
            keyspace: keyspace.to_owned(),
            statements: vec![statement.to_owned()],
        };
        let answer = self.ask_about_workflows(What::Plan(request)).await?;
        Ok(answer.check.unwrap_or_default())
    }

    pub(super) async fn start_workflow(
        &self,
        keyspace: String,
        statement: String,
        switch_wanted: bool,
    ) -> Result<(u64, Changes), RouterError> {
        let request = StartWorkflowRequest {
            label: String::new(),
            keyspace,
            kind: Some(start_workflow_request::Kind::AlterTable(AlterTable::of(
                statement,
            ))),
            switch_wanted,
            ..StartWorkflowRequest::default()
        };
        let answer = match self.ask_about_workflows(What::Start(request)).await {
            Err(error) if error.to_string().contains(DUPLICATE_MARK) => {
                return Err(stopped(&error.to_string()));
            }
            other => other?,
        };
        let (check, mut warnings) = (answer.check.unwrap_or_default(), Changes::default());
        check
            .warnings
            .iter()
            .for_each(|it| warnings.add(warning(it)));
        match answer.id {
            0 => Err(cannot_copy(&check.problems)),
            id => Ok((id, warnings)),
        }
    }

    /// Waits for the workflow. As in MySQL, an error or KILL leaves the table unchanged; the workflow is cancelled.
    pub(super) async fn wait_for_workflow(&self, id: u64) -> Result<(), RouterError> {
        let (mut failure, mut unanswered, mut switched_at) = (None, 0, None);
        loop {
            tokio::select! {
                () = sleep(POLL_INTERVAL) => {}
                () = self.state.process.interrupted(), if failure.is_none() => failure = Some(RouterError::Interrupted),
            }
            let view = match self.workflows(format!("#{id}")).await {
                Ok(mut views) => views.pop().unwrap_or_default(),
                Err(error) if unanswered >= UNANSWERED_MAX => return Err(error),
                Err(_) => {
                    unanswered += 1;
                    continue;
                }
            };
            unanswered = 0;
            let record = record(&view);
            if record.error.starts_with(UNVERIFIED) {
                return Err(RouterError::of_server(
                    UNKNOWN_ERROR,
                    vt_wire::error_code::sql_state(UNKNOWN_ERROR),
                    format!(
                        "vitrail: the table was altered, but its rows may differ from the old table's; see `vtctl workflow show {id}`"
                    ),
                ));
            }
            if record.switched {
                // Wait until the old and new table are compared: the client's next statement could prevent that.
                let since = *switched_at.get_or_insert_with(Instant::now);
                if failure.is_none() && is_being_verified(&view, since.elapsed()) {
                    continue;
                }
                return Ok(());
            }
            if view.state() == WorkflowState::Cancelled {
                return Err(failure.unwrap_or_else(|| refused("it was cancelled")));
            }
            if !record.error.is_empty() {
                failure.get_or_insert_with(|| stopped(&record.error));
            }
            if failure.is_some() && view.state() != WorkflowState::Cancelling {
                // Cancelling is refused while the workflow switches tables. If that fails, this loop cancels again.
                let _ = self.change_workflow(id, Action::Cancel, false).await;
            }
        }
    }

    /// The schema changes of the session's keyspace.
    async fn migrations(&self) -> Result<Vec<(WorkflowView, AlterTable)>, RouterError> {
        let database = self.state.database();
        let keyspace = database.ok_or(RouterError::NoDatabase)?.name().to_owned();
        // Listing needs the ddl right, because the workflows' errors may quote rows.
        self.check_ddl_right(&keyspace)?;
        let views = self.workflows(String::new()).await?.into_iter();
        let own = views.filter_map(|view| match record(&view) {
            Workflow {
                kind: Some(Kind::AlterTable(change)),
                keyspace: of,
                ..
            } if of == keyspace => Some((view, change)),
            _ => None,
        });
        Ok(own.collect())
    }

    pub(super) async fn show_migrations(&self, like: Option<&Like>) -> Result<Rows, RouterError> {
        let is_wanted = |view: &WorkflowView| {
            like.is_none_or(|it| {
                it.matches(uuid(record(view).id).as_bytes()) || it.matches(status(view).as_bytes())
            })
        };
        let all = self.migrations().await?;
        let all = all.into_iter().filter(|it| is_wanted(&it.0));
        Ok(Rows {
            columns: COLUMNS.split_whitespace().map(str::to_owned).collect(),
            rows: all.map(|(view, change)| cells(&view, change)).collect(),
        })
    }

    pub(super) async fn steer_migration(
        &self,
        name: &str,
        verb: Option<MigrationVerb>,
    ) -> Result<LocalReply, RouterError> {
        let (action, force) = match verb {
            Some(MigrationVerb::Cancel) => (Action::Cancel, false),
            Some(MigrationVerb::Complete) => (Action::Switch, false),
            Some(MigrationVerb::ForceCutover) => (Action::Switch, true),
            Some(MigrationVerb::Retry) => (Action::Resume, false),
            Some(MigrationVerb::Cleanup) => (Action::Complete, false),
            Some(MigrationVerb::Revert) => (Action::Back, false),
            None => {
                return Err(refused(
                    "ALTER VITESS_MIGRATION takes one uuid, and CANCEL, COMPLETE, FORCE_CUTOVER, RETRY or CLEANUP",
                ));
            }
        };
        let all = self.migrations().await?;
        let mut ids = all.iter().map(|it| record(&it.0).id);
        let id = ids
            .find(|id| uuid(*id) == name)
            .ok_or_else(|| refused(format!("this keyspace has no migration {name}")))?;
        self.change_workflow(id, action, force).await?;
        Ok(match action {
            Action::Back => uuid_row(id),
            _ => LocalReply::Changed(Changes {
                affected_rows: 1,
                ..Changes::default()
            }),
        })
    }
}
