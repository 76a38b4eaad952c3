//! `vtctl tablet`: lists, shows and deletes tablets.

use clap::Subcommand;
use serde::Serialize;
use vt_proto::{audit::FindingId, wire::DeleteTabletRequest};

use super::status;
use crate::{
    client::{AdminClient, request_id},
    failure::{Failure, Kind},
    fetch::fetch_tablets,
    global::Global,
    output::{self, list, or_dash},
    views::{
        status::below,
        tablet::{Report, Tablet, table_across_sets},
    },
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List all tablets
    List,
    /// Show a tablet's reported and desired state
    Show {
        /// The tablet's alias, as in zone1-100
        alias: String,
    },
    /// Remove a tablet that is permanently gone
    ///
    /// Stop its agent first. If the tablet may hold acknowledged writes that no other tablet has, the command is
    /// refused and says what the tablet had. If a failover is waiting for the tablet, --accept-loss lets it continue
    /// without it; the replica set's sequences then skip a million ids.
    #[command(after_help = "Example:\n  vtctl tablet delete zone1-103")]
    Delete {
        /// The tablet's alias, as in zone1-100
        alias: String,
        /// Accept the loss of everything that only this tablet has, including acknowledged writes
        #[arg(long)]
        accept_loss: bool,
    },
}

#[derive(Serialize)]
struct Deleted {
    revision: u64,
    tablet: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    match command {
        Command::List => {
            let tablets = fetch_tablets(&mut client, String::new()).await?;
            let mut findings = status::beside(&mut client, None).await.unwrap_or_default();
            findings
                .retain(|it| it.subject.starts_with("tablet/") || it.id == FindingId::VersionMixed);
            output::print(global.output, &tablets, |tablets| {
                below(table_across_sets(tablets), &findings)
            })
        }
        Command::Show { alias } => {
            let tablets = fetch_tablets(&mut client, alias.clone()).await?;
            let tablet = tablets.into_iter().next().ok_or_else(|| {
                Failure::new(Kind::NotFound, format!("there is no tablet {alias}"))
                    .next("`vtctl tablet list` shows all tablets")
            })?;
            let findings = status::beside(&mut client, Some(alias)).await;
            output::print(global.output, &tablet, |it| {
                below(text(it), findings.iter().flatten())
            })
        }
        Command::Delete { alias, accept_loss } => {
            let request = DeleteTabletRequest {
                tablet: alias.clone(),
                accept_loss,
                request_id: request_id(),
            };
            let written = client.call(request, AdminClient::delete_tablet).await?;
            for warning in &written.warnings {
                output::note(&format!("warning: {warning}"));
            }
            let deleted = Deleted {
                revision: written.revision,
                tablet: alias,
                warnings: written.warnings,
            };
            output::print(global.output, &deleted, |deleted| {
                format!("{} is deleted", deleted.tablet)
            })
        }
    }
}

fn text(tablet: &Tablet) -> String {
    let report = tablet.report.as_ref();
    let of_report = |get: fn(&Report) -> Option<String>| or_dash(report.and_then(get));
    let desired = tablet.desired.as_ref().map(|it| {
        let source = it
            .source
            .as_ref()
            .map_or_else(String::new, |source| format!(" of {source}"));
        format!(
            "{}{source}, epoch {}, generation {}",
            it.goal, it.epoch, it.generation
        )
    });
    list(&[
        ("tablet", tablet.alias.clone()),
        ("replica set", tablet.replica_set.clone()),
        ("kind", tablet.kind.to_owned()),
        (
            "role",
            format!(
                "{}{}{}",
                tablet.role,
                if tablet.acker { " (acker)" } else { "" },
                if tablet.drained { ", drained" } else { "" }
            ),
        ),
        ("mysqld at", or_dash(tablet.mysql.as_ref())),
        ("router at", or_dash(tablet.router.as_ref())),
        (
            "connected",
            if tablet.connected { "yes" } else { "no" }.to_owned(),
        ),
        (
            "last report",
            or_dash(
                tablet
                    .report_age_ms
                    .map(|age| format!("{} ago", output::duration_text(age))),
            ),
        ),
        ("mysqld", of_report(|it| Some(it.mysqld.to_owned()))),
        ("MySQL", of_report(|it| it.mysql_version.clone())),
        ("desired", or_dash(desired)),
        (
            "acting on",
            of_report(|it| {
                Some(format!(
                    "epoch {}, generation {}",
                    it.promised_epoch, it.generation
                ))
            }),
        ),
        ("GTID executed", of_report(|it| it.gtid_executed.clone())),
        ("GTID received", of_report(|it| it.gtid_received.clone())),
        ("server uuid", of_report(|it| it.server_uuid.clone())),
        (
            "disk free",
            of_report(|it| {
                it.disk_free_bytes
                    .map(|bytes| format!("{} MiB", bytes >> 20))
            }),
        ),
        ("disk probe", of_report(disk_written)),
        ("heartbeat write", of_report(row_written)),
        ("blocked", or_dash(tablet.trouble())),
    ])
}

fn disk_written(report: &Report) -> Option<String> {
    let probe = report.disk_probe.as_ref()?;
    let ago = probe.success_age_ms.map(output::duration_text);
    Some(format!("{}, {} ago", probe.state, or_dash(ago)))
}

fn row_written(report: &Report) -> Option<String> {
    let ago = report.write_probe.as_ref()?.success_age_ms?;
    Some(format!("{} ago", output::duration_text(ago)))
}
