//! `vtctl hold`: pauses or resumes the automatic failovers of a replica set.

use vt_proto::wire::SetHoldRequest;

use super::Written;
use crate::{client::OnCallClient, client::request_id, global::Global, output, when};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
If the primary's mysqld exits, it is restarted in place. If its host fails, writes stop until the hold ends. Switchovers and drains still work.

Example:
  vtctl hold main --for 1h --reason 'new switches in zone1'")]
pub struct Arguments {
    /// The replica set
    replica_set: String,
    /// How long to pause failovers, as in 15m or 2h; at most a day
    #[arg(long = "for", value_name = "TIME", value_parser = when::period, required_unless_present = "end", requires = "reason")]
    duration_ms: Option<u64>,
    /// Why failovers are paused; other operators see this text
    #[arg(long)]
    reason: Option<String>,
    /// End the hold now
    #[arg(long, conflicts_with = "duration_ms")]
    end: bool,
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    let (set, duration_ms) = (arguments.replica_set, arguments.duration_ms.unwrap_or(0));
    let request = SetHoldRequest {
        replica_set: set.clone(),
        duration_ms,
        reason: arguments.reason.unwrap_or_default(),
        request_id: request_id(),
    };
    let mut client = global.client()?;
    let revision = client.call(request, OnCallClient::set_hold).await?.revision;
    output::print(
        global.output,
        &Written { revision },
        |_| match duration_ms {
            0 => format!("{set} may fail over again"),
            ms => format!("{set} will not fail over for {}", when::period_text(ms)),
        },
    )
}
