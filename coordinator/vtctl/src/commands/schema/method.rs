//! Asks the primaries how a statement can run without blocking writes, and shows the answer.

use serde::Serialize;
use vt_proto::{
    text::bytes_text,
    wire::{PlanSchemaChangeRequest, SchemaChangeMethod as Method, WorkflowCheckResult as Checked},
    workflow::SMALL_ROWS_MAX,
};
use vt_sql::{
    LexOptions,
    ddl::{AlterSettings, TableChange},
};

use crate::{
    client::WorkflowsClient,
    commands::workflow::CHECK_PATIENCE,
    failure::{Failure, Kind},
    global::Global,
    output,
    progress::Progress,
};

/// How one statement would run.
#[derive(Debug, Serialize)]
pub struct Plan {
    pub statement: String,
    #[serde(rename = "method")]
    word: String,
    #[serde(skip)]
    pub method: Method,
    /// The statement with the settings that a workflow needs.
    #[serde(skip)]
    pub for_workflow: String,
    rows: u64,
    bytes: u64,
    /// Why the table cannot be copied.
    pub reason: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// Whether the statement alters a table, so that the primaries must be asked how it can run.
pub fn alters_table(statement: &str) -> bool {
    TableChange::parse(statement, &LexOptions::default()).is_some()
}

pub fn unknown_setting(name: &str) -> String {
    format!(
        "a copy cannot take over this value of {name}; use constants in SET, and do not set timestamp"
    )
}

/// Plans how `statement` would run on the current tables, with the variables that the statements in `before` set.
pub async fn plan(
    global: &Global,
    keyspace: &str,
    before: &[String],
    statement: &str,
    assumed_rows: Option<u64>,
) -> anyhow::Result<Plan> {
    let mut checked = Checked::default();
    let (mut for_workflow, mut unknown) = (statement.to_owned(), None);
    if alters_table(statement) {
        match AlterSettings::after(before) {
            Ok(settings) => for_workflow = settings.attach(statement),
            Err(name) => unknown = Some(name),
        }
        let request = PlanSchemaChangeRequest {
            keyspace: keyspace.to_owned(),
            statements: vec![for_workflow.clone()],
        };
        let mut client = global.client()?.patient(CHECK_PATIENCE);
        let call = client.call(request, WorkflowsClient::plan_schema_change);
        checked = Progress::during("checking the table", call)
            .await?
            .plans
            .pop()
            .unwrap_or_default();
    }
    if let Some(rows) = assumed_rows.filter(|_| alters_table(statement)) {
        assume(&mut checked, rows)?;
    }
    if let Some(name) = unknown.filter(|_| checked.method() == Method::Online) {
        checked.set_method(Method::Blocking);
        checked.problems.push(unknown_setting(name));
    }
    let method = checked.method();
    Ok(Plan {
        statement: statement.to_owned(),
        word: format!("{method:?}").to_lowercase(),
        method,
        for_workflow,
        rows: checked.rows,
        bytes: checked.bytes,
        warnings: checked.warnings,
        reason: (method == Method::Blocking).then(|| checked.problems.join("; ")),
    })
}

/// Turns the primaries' answer into the one for a table with this many rows.
fn assume(checked: &mut Checked, rows: u64) -> Result<(), Failure> {
    if checked.method_if_large.is_none() {
        let why = checked
            .problems
            .first()
            .map_or("no primary has checked the table", String::as_str);
        return Err(Failure::new(
            Kind::Failed,
            format!("--rows cannot be applied: {why}"),
        ));
    }
    let row_bytes = checked.bytes.checked_div(checked.rows).unwrap_or(0);
    (checked.rows, checked.bytes) = (rows, rows.saturating_mul(row_bytes));
    if rows > SMALL_ROWS_MAX {
        checked.set_method(checked.method_if_large());
    }
    if checked.method() == Method::Online && (1..rows).contains(&checked.rows_max) {
        checked.set_method(Method::Blocking);
        checked.problems.push(format!(
            "a table without a usable index can be copied only up to {} rows; add an index first",
            checked.rows_max
        ));
    }
    Ok(())
}

impl Plan {
    /// Warns if the statement may block writes, or fails if it must not.
    pub fn check_blocking(&self, must_be_online: bool) -> Result<(), Failure> {
        let (statement, Some(reason)) = (&self.statement, &self.reason) else {
            return Ok(());
        };
        if must_be_online {
            let failure = Failure::new(
                Kind::Failed,
                format!("`{statement}` cannot run online: {reason}"),
            );
            return Err(failure.next(
                "the statements before it have run; --strategy direct runs it as MySQL does",
            ));
        }
        output::note(&format!(
            "warning: `{statement}` may block writes, because it cannot run online: {reason}"
        ));
        Ok(())
    }

    pub fn warn_without_waiting(&self) {
        let reason = match (&self.reason, self.method) {
            (Some(reason), _) => reason.as_str(),
            (None, Method::Online) => {
                "--no-wait copies a table only together with --strategy online"
            }
            _ => return,
        };
        output::note(&format!(
            "warning: `{}` may block writes: {reason}",
            self.statement
        ));
    }

    /// The statement with its algorithm, so that MySQL fails rather than rebuilds the table.
    pub fn statement_for_mysql(&self) -> String {
        let change = TableChange::parse(&self.statement, &LexOptions::default());
        match (change.filter(|it| it.schema.is_none()), self.method) {
            (Some(change), Method::Instant) => change.statement("ALGORITHM=INSTANT"),
            (Some(change), Method::Inplace) => change.statement("ALGORITHM=INPLACE, LOCK=NONE"),
            _ => self.statement.clone(),
        }
    }

    fn explanation(&self) -> String {
        let size = format!("about {} rows, {}", self.rows, bytes_text(self.bytes));
        match self.method {
            Method::Direct => {
                "runs as it is, because it rebuilds no large table under a lock".to_owned()
            }
            Method::Instant | Method::Inplace => "changes only metadata".to_owned(),
            Method::Online => {
                let copies = format!("copies the table ({size}) while it is in use");
                [vec![copies], self.warnings.clone()].concat().join("; ")
            }
            Method::Blocking => format!(
                "may block writes to the table ({size}): {}",
                self.reason.as_deref().unwrap_or_default()
            ),
        }
    }
}

pub fn table(plans: &[Plan]) -> String {
    let summary = |it: &Plan| {
        let words = Vec::from_iter(it.statement.split_whitespace()).join(" ");
        let short = &words[..words.floor_char_boundary(60)];
        format!(
            "{short}{}",
            if short.len() < words.len() { "..." } else { "" }
        )
    };
    let rows = plans
        .iter()
        .map(|it| [summary(it), it.word.clone(), it.explanation()]);
    output::table(["STATEMENT", "METHOD", "EFFECT"], rows)
}
