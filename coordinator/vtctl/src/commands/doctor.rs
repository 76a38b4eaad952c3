//! `vtctl doctor`: checks the hosts and lists every finding, or explains one kind of finding.

use vt_proto::{
    audit::{FindingId, Severity},
    wire::Finding,
};

use super::status;
use crate::{
    failure::{Failure, Kind},
    global::Global,
    output::{self, duration_text},
    views::status::{finding_lines, wrapped},
};

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Only the findings about this replica set, tablet or host
    #[arg(value_name = "SET|TABLET|HOST")]
    about: Option<String>,
    /// Print the manual's explanation of a finding
    #[arg(long, value_name = "ID", value_parser = finding_id, conflicts_with = "about")]
    explain: Option<FindingId>,
}

fn finding_id(text: &str) -> Result<FindingId, String> {
    let all = || FindingId::ALL.iter().copied();
    all().find(|id| text == *id).ok_or_else(|| {
        format!(
            "the finding ids are: {}",
            Vec::from_iter(all().map(FindingId::word)).join(", ")
        )
    })
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    if let Some(id) = arguments.explain {
        return output::print(global.output, &vt_manual::explanation(id), |text| {
            wrapped("", text).join("\n")
        });
    }
    let status = status::ask(&mut global.client()?, arguments.about, true).await?;
    let text = |it: &Finding| {
        format!(
            "{} ({}, for {})  {}\n{}",
            it.id,
            it.severity,
            duration_text(it.age_ms),
            it.subject,
            finding_lines(it).join("\n")
        )
    };
    output::print(global.output, &status.findings, |all| {
        if all.is_empty() {
            status.headline.clone()
        } else {
            output::paragraphs(all, text)
        }
    })?;
    match status.count(Severity::Severe) {
        0 => Ok(()),
        _ => Err(Failure::new(Kind::Failed, status.headline)
            .next("`vtctl doctor --explain ID` explains a finding")
            .into()),
    }
}
