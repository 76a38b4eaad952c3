//! The options and the output of the commands that move, split or merge shards and tables.

use serde::Serialize;
use vt_proto::{
    text::bytes_text,
    wire::{MoveMethod, StartWorkflowRequest, start_workflow_request::Kind},
};

use crate::{client::request_id, global::Global, output, views::workflow::Workflow};

#[derive(Debug, clap::Args)]
pub struct Start {
    /// Only check it, and say how it would run
    #[arg(long)]
    dry_run: bool,
    /// Do not switch until `vtctl workflow switch`
    #[arg(long)]
    postpone: bool,
    /// Return once the workflow has started
    #[arg(long)]
    no_wait: bool,
    /// A name for the workflow [default: that of the keyspace]
    #[arg(long)]
    name: Option<String>,
}

#[derive(Serialize)]
struct Checked {
    method: &'static str,
    rows: u64,
    bytes: u64,
    /// What each tablet receives.
    transferred_bytes: u64,
    warnings: Vec<String>,
}

impl Start {
    pub async fn run(&self, keyspace: String, kind: Kind, global: &Global) -> anyhow::Result<()> {
        let request = StartWorkflowRequest {
            keyspace,
            kind: Some(kind),
            switch_wanted: !self.postpone,
            dry_run: self.dry_run,
            label: self.name.clone().unwrap_or_default(),
            request_id: request_id(),
        };
        let answer = super::start(global, request).await?;
        if !self.dry_run {
            let is_done = |it: &Workflow| {
                self.no_wait || it.record.switched || self.postpone && it.is_ready()
            };
            let workflow = super::wait_settled(
                &mut global.client()?,
                global,
                &answer.id.to_string(),
                is_done,
            )
            .await?;
            return super::print(global, &workflow);
        }
        let check = answer.check.unwrap_or_default();
        let (method, transferred_bytes) = match check.move_method() {
            MoveMethod::Clone => ("clone", check.server_bytes),
            _ => ("copy", check.bytes),
        };
        let checked = Checked {
            method,
            rows: check.rows,
            bytes: check.bytes,
            transferred_bytes,
            warnings: check.warnings,
        };
        output::print(global.output, &checked, |it| {
            let (size, transferred) = (bytes_text(it.bytes), bytes_text(transferred_bytes));
            format!(
                "no problem was found; about {} rows and {size} would move, by a {method} of {transferred}",
                it.rows
            )
        })
    }
}
