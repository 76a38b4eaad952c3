//! Asks the primaries how a statement can run without blocking writes, and shows the answer.

use serde::Serialize;
use vt_proto::{
    text::bytes_text,
    wire::{PlanSchemaChangeRequest, SchemaChangeMethod as Method},
};
use vt_sql::{LexOptions, ddl::TableChange};

use crate::{commands::workflow::CHECK_PATIENCE, global::Global, output, progress::Progress};

/// How one statement would run.
#[derive(Debug, Serialize)]
pub struct Plan {
    pub statement: String,
    #[serde(rename = "method")]
    word: String,
    #[serde(skip)]
    pub method: Method,
    rows: u64,
    bytes: u64,
    /// Why the table cannot be copied.
    pub reason: Option<String>,
}

/// Whether only the tables can tell how the statement runs.
pub fn alters_table(statement: &str) -> bool {
    TableChange::parse(statement, &LexOptions::default()).is_some()
}

/// The plan for the tables as they are now.
pub async fn plan(global: &Global, keyspace: &str, statement: &str) -> anyhow::Result<Plan> {
    let mut checked = Default::default();
    if alters_table(statement) {
        let request = PlanSchemaChangeRequest {
            keyspace: keyspace.to_owned(),
            statements: vec![statement.to_owned()],
        };
        let mut client = global.client()?.patient(CHECK_PATIENCE);
        let call = client.call_workflows(request, |mut api, it| async move {
            match api.plan_schema_change(it).await {
                // Older coordinators run every statement directly.
                Err(status) if status.code() == tonic::Code::Unimplemented => {
                    Ok(tonic::Response::new(Default::default()))
                }
                other => other,
            }
        });
        checked = Progress::during("checking the table", call)
            .await?
            .plans
            .pop()
            .unwrap_or_default();
    }
    let method = vt_proto::wire::WorkflowCheckResult::method(&checked);
    Ok(Plan {
        statement: statement.to_owned(),
        word: format!("{method:?}").to_lowercase(),
        method,
        rows: checked.rows,
        bytes: checked.bytes,
        reason: (method == Method::Blocking).then(|| checked.problems.join("; ")),
    })
}

impl Plan {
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
            Method::Direct => "runs as it is, because it alters no large table".to_owned(),
            Method::Instant | Method::Inplace => "changes only metadata".to_owned(),
            Method::Online => format!("copies the table ({size}) while it is in use"),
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
