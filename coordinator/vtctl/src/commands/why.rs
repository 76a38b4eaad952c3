//! `vtctl why`: fetches a replica set and its events, and explains a change of its primary.

use vt_proto::wire::ListEventsRequest;

use crate::{
    client::AdminClient,
    failure::{Failure, Kind},
    fetch::fetch_set,
    global::Global,
    output,
    views::why::{Why, explain},
};

/// High enough to fetch all events of a replica set: the coordinators keep fewer events than this in total.
const EVENTS_MAX: u32 = 10_000;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  vtctl why main --epoch 7")]
pub struct Arguments {
    /// The replica set
    name: String,
    /// Explain the change that started this epoch [default: the last change]
    #[arg(long)]
    epoch: Option<u64>,
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let set = fetch_set(&mut client, &arguments.name).await?;
    if let Some(epoch) = arguments.epoch.filter(|epoch| *epoch > set.epoch) {
        let message = format!(
            "replica set {} has not reached epoch {epoch}: its current epoch is {}",
            set.name, set.epoch
        );
        return Err(Failure::new(Kind::NotFound, message).into());
    }
    let request = ListEventsRequest {
        after: 0,
        limit: EVENTS_MAX,
        subject: format!("replica-set/{}", set.name),
    };
    let answer = client.call(request, AdminClient::list_events).await?;
    let why = explain(&set, &answer.events, answer.oldest, arguments.epoch);
    output::print(global.output, &why, Why::text)
}
