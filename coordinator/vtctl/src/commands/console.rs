//! `vtctl console`: prints the console's URL, with a sign-in ticket if the cluster uses TLS, and revokes such links.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _};

use anyhow::Context as _;
use clap::Subcommand;
use vt_proto::{
    revocation::RevokedId,
    wire::{GetStatusRequest, RevokeRequest},
};
use vt_tls::ticket::describe;

use super::certificate;
use crate::{
    client::{OnCallClient, request_id},
    failure::{Failure, Kind},
    global::Global,
    output,
};

/// The most bytes of a sign-in link that are read from standard input. A valid link fits into a cookie.
const LINK_BYTES_MAX: u64 = 8 << 10;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Sign out everybody who has opened a link, and refuse it from now on
    Revoke {
        /// The link's ID, from `vtctl console` or the audit log [default: read the link from standard input]
        id: Option<String>,
        /// Why it is revoked; operators and viewers see this text
        #[arg(long)]
        reason: Option<String>,
    },
    /// List the revoked links
    Revoked,
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    match arguments.command {
        None => print_link(global).await,
        Some(Command::Revoke { id, reason }) => {
            let (id, holder) = identify(id)?;
            let request = RevokeRequest {
                id,
                is_link: true,
                holder,
                reason: reason.unwrap_or_default(),
                force: false,
                request_id: request_id(),
            };
            certificate::revoke(request, global).await
        }
        Some(Command::Revoked) => {
            let mut all = certificate::fetch(global).await?.revoked;
            all.retain(|it| it.link_ends_unix_ms.is_some());
            output::print(global.output, &all, |all| {
                certificate::revoked_text(all, "console link")
            })
        }
    }
}

async fn print_link(global: &Global) -> anyhow::Result<()> {
    // Every coordinator serves the console, also without a leader.
    let request = GetStatusRequest {
        stale: true,
        ..GetStatusRequest::default()
    };
    let mut client = global.client()?;
    let mut url = client
        .call(request, OnCallClient::get_status)
        .await?
        .console_url;
    let mut id = None;
    if let Some(files) = global.tls()? {
        let own = files.load()?;
        let ticket = own
            .ticket()
            .context("cannot sign a ticket with the certificate's key")?;
        let link = describe(&ticket)
            .and_then(|it| it.link)
            .context("cannot read the new ticket")?;
        url += &format!("sign-in?ticket={ticket}");
        output::note(&format!(
            "Anyone who opens this link is signed in as {} for 12 hours. Do not share it.\nTo end it sooner: vtctl console revoke {link}",
            own.leaf.identity
        ));
        id = Some(link.to_string());
    }
    output::print(
        global.output,
        &serde_json::json!({ "url": url, "id": id }),
        |_| url.clone(),
    )
}

/// The ID of the link to revoke and, if the link is read from standard input, its holder. Errors never quote the input,
/// because it may be a valid sign-in link.
fn identify(id: Option<String>) -> anyhow::Result<(String, String)> {
    let refuse = |what: &str| {
        Failure::new(Kind::Usage, what)
            .next("give the ID that `vtctl console` has printed, or pass the whole link on standard input")
    };
    if let Some(id) = id {
        return Ok((
            id.parse::<RevokedId>().map_err(refuse)?.to_string(),
            String::new(),
        ));
    }
    if io::stdin().is_terminal() {
        output::note("Paste the link:");
    }
    let mut line = String::new();
    let read = io::stdin().lock().take(LINK_BYTES_MAX).read_line(&mut line);
    read.context("cannot read standard input")?;
    let ticket = line.trim().rsplit("ticket=").next().unwrap_or_default();
    let found =
        describe(ticket).and_then(|it| Some((it.link.as_ref()?.to_string(), it.to_string())));
    Ok(found.ok_or_else(|| refuse("standard input has no console link"))?)
}
