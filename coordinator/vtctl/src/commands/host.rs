//! `vtctl host`: drains hosts for maintenance, and checks whether one can be stopped safely.

use std::time::{Duration, Instant};

use clap::Subcommand;
use serde::Serialize;
use vt_proto::wire::{MayStopRequest, SetDrainedRequest};

use crate::{
    client::{Client, request_id},
    failure::{Failure, Kind},
    fetch::{fetch_set, fetch_tablets},
    global::Global,
    output,
    progress::Progress,
    views::tablet::Tablet,
};

/// A switchover takes seconds; somebody may have to catch up before.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Move primaries off a host, and keep new ones away from it
    ///
    /// Each primary on the host switches over as soon as another tablet is eligible. Until then it stays primary, and
    /// `vtctl replica-set show` says what is missing. The host's tablets keep replicating and acknowledging writes. A
    /// failover promotes one of them only if there is no other candidate.
    #[command(after_help = "Example:\n  vtctl host drain db1.example --wait")]
    Drain {
        /// The host, as it appears in its tablets' addresses, or the alias of one tablet
        #[arg(value_name = "HOST|TABLET")]
        host: String,
        /// Wait until primaries on other hosts have taken over
        #[arg(long)]
        wait: bool,
    },
    /// Check whether a host can be stopped now without a failover and without stopping writes; exit code 4 if not
    ///
    /// The check reserves nothing, so check and stop one host at a time.
    MayStop {
        /// The host, as it appears in its tablets' addresses, or the alias of one tablet
        #[arg(value_name = "HOST|TABLET")]
        host: String,
    },
    /// Allow primaries on a host again
    Undrain {
        /// The host, as it appears in its tablets' addresses, or the alias of one tablet
        #[arg(value_name = "HOST|TABLET")]
        host: String,
    },
}

#[derive(Serialize)]
struct Drained {
    revision: u64,
    drained: bool,
    tablets: Vec<String>,
    /// Those of them that are still primary.
    primaries: Vec<String>,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let (host, drained, wait) = match command {
        Command::Drain { host, wait } => (host, true, wait),
        Command::MayStop { host } => return may_stop(&mut client, global, host).await,
        Command::Undrain { host } => (host, false, false),
    };
    let tablets = on_host(fetch_tablets(&mut client, String::new()).await?, &host);
    if tablets.is_empty() {
        let message = format!("{host} is neither the host nor the alias of any tablet");
        return Err(Failure::new(Kind::NotFound, message)
            .next("`vtctl tablet list -o json` shows the address of each tablet")
            .into());
    }
    let before = primaries(&mut client, &tablets).await?;
    let request = SetDrainedRequest {
        tablets: tablets.clone(),
        drained,
        request_id: request_id(),
    };
    let written = client
        .call(request, |mut admin, request| async move {
            admin.set_drained(request).await
        })
        .await?;
    let primaries = match wait {
        true => wait_until_moved(&mut client, global, &tablets, before).await?,
        false => primaries(&mut client, &tablets)
            .await?
            .into_iter()
            .map(|it| it.alias)
            .collect(),
    };
    let answer = Drained {
        revision: written.revision,
        drained,
        tablets,
        primaries,
    };
    output::print(global.output, &answer, text)
}

async fn may_stop(client: &mut Client, global: &Global, host: String) -> anyhow::Result<()> {
    let request = MayStopRequest { host: host.clone() };
    let objections = client
        .call_on_call(request, |mut api, it| async move { api.may_stop(it).await })
        .await?
        .objections;
    let may = objections.is_empty();
    let answer = serde_json::json!({ "host": host, "may_stop": may, "objections": objections });
    output::print(global.output, &answer, |_| match may {
        true => format!("yes: {host} may stop"),
        false => format!("no: {}", objections.join("\nno: ")),
    })?;
    anyhow::ensure!(
        may,
        Failure::new(Kind::Refused, format!("{host} must not stop now"))
    );
    Ok(())
}

fn text(answer: &Drained) -> String {
    let tablets = answer.tablets.join(", ");
    match (answer.drained, answer.primaries.is_empty()) {
        (false, _) => format!("{tablets}: no longer drained"),
        (true, true) => format!("{tablets}: drained, none is primary"),
        (true, false) => format!(
            "{tablets}: drained; still primary: {}, see `vtctl replica-set show`",
            answer.primaries.join(", ")
        ),
    }
}

/// The aliases of the tablets of a host, or the one that is named.
fn on_host(tablets: Vec<Tablet>, host: &str) -> Vec<String> {
    let is_there = |tablet: &Tablet| {
        let address = tablet.mysql.as_deref();
        let at = address.and_then(|address| address.rsplit_once(':'));
        tablet.alias == host || at.is_some_and(|(at, _)| at == host)
    };
    let there = tablets.into_iter().filter(is_there);
    there.map(|tablet| tablet.alias).collect()
}

async fn primaries(client: &mut Client, aliases: &[String]) -> Result<Vec<Tablet>, Failure> {
    let mut tablets = fetch_tablets(client, String::new()).await?;
    tablets.retain(|tablet| tablet.role == "primary" && aliases.contains(&tablet.alias));
    Ok(tablets)
}

/// Says who has not handed over yet, and why; nobody is left in the end.
async fn wait_until_moved(
    client: &mut Client,
    global: &Global,
    aliases: &[String],
    mut left: Vec<Tablet>,
) -> anyhow::Result<Vec<String>> {
    let deadline = Instant::now() + global.timeout_or(DRAIN_TIMEOUT);
    let mut progress = Progress::quietly();
    loop {
        if left.is_empty() {
            left = primaries(client, aliases).await?;
        }
        let Some(first) = left.last() else {
            return Ok(Vec::new());
        };
        let set = fetch_set(client, &first.replica_set).await?;
        if set.serving && set.primary.as_ref().is_some_and(|it| !aliases.contains(it)) {
            left.pop();
            continue;
        }
        let why = set.blocked.unwrap_or_else(|| set.phase.to_owned());
        let text = format!(
            "{} of {} tablets are still primary; {}: {why}",
            left.len(),
            aliases.len(),
            first.alias
        );
        if Instant::now() >= deadline {
            return Err(Failure::new(Kind::Failed, text)
                .next("the host stays drained, and its primaries switch over as soon as possible; `vtctl host undrain` cancels the drain")
                .into());
        }
        progress.step(&text);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::tablet::tests::replica;

    #[test]
    fn a_host_is_named_by_its_tablets_or_by_one_of_them() {
        let at = |alias: &str, host: &str| {
            let mut view = replica(alias);
            let mysql = view.tablet.as_mut().unwrap().mysql.as_mut().unwrap();
            mysql.host = host.to_owned();
            Tablet::from(view)
        };
        let tablets = || {
            vec![
                at("zone1-100", "db1"),
                at("zone1-101", "db1"),
                at("zone1-102", "db10"),
            ]
        };
        assert_eq!(on_host(tablets(), "db1"), ["zone1-100", "zone1-101"]);
        assert_eq!(on_host(tablets(), "zone1-102"), ["zone1-102"]);
        assert!(on_host(tablets(), "db").is_empty());
    }
}
