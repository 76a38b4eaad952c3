//! `vtctl certificate`: revokes a certificate, and lists those that are connected or revoked.

use std::path::Path;

use clap::Subcommand;
use serde::Serialize;
use vt_proto::{
    revocation::RevokedId,
    wire::{
        self, ConnectedCertificate, ListCertificatesRequest, ListCertificatesResponse,
        ReinstateRequest, Revocation, RevokeRequest,
    },
};
use vt_tls::role::Leaf;

use super::Written;
use crate::{
    client::{CertificatesClient, request_id},
    failure::{Failure, Kind},
    global::Global,
    output::{self, or_dash, table},
    when,
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Refuse a certificate from now on, and close its connections
    ///
    /// The console links that it has signed end too. Your own certificate cannot be revoked, nor one without which the
    /// coordinators would lose their majority.
    Revoke {
        /// A certificate's file, a folder such as pki/issued/operator-ann, or an ID from `vtctl pki show`
        certificate: String,
        /// Why it is revoked; operators and viewers see this text
        #[arg(long)]
        reason: Option<String>,
        /// Revoke it although a coordinator still presents it, which cuts that coordinator off
        #[arg(long)]
        force: bool,
    },
    /// List the certificates that are connected to the leading coordinator, and the revoked ones
    List,
    /// Accept a revoked certificate or console link again
    Reinstate {
        /// Its ID
        id: RevokedId,
    },
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    match command {
        Command::Revoke {
            certificate,
            reason,
            force,
        } => {
            let (id, holder) = identify(&certificate)?;
            let request = RevokeRequest {
                id,
                is_link: false,
                holder,
                reason: reason.unwrap_or_default(),
                force,
                request_id: request_id(),
            };
            revoke(request, global).await
        }
        Command::List => {
            let mut all = fetch(global).await?;
            all.revoked.retain(|it| it.link_ends_unix_ms.is_none());
            output::print(global.output, &all, list_text)
        }
        Command::Reinstate { id } => {
            let request = ReinstateRequest {
                id: id.to_string(),
                request_id: request_id(),
            };
            let mut client = global.client()?;
            let call = client.call(request, CertificatesClient::reinstate);
            let revision = call.await?.revision;
            output::print(global.output, &Written { revision }, |_| {
                format!("{id} is accepted again")
            })
        }
    }
}

/// Resolves an ID, file or folder to a certificate's ID and holder. The holder is empty if only an ID was given.
fn identify(given: &str) -> Result<(String, String), Failure> {
    if let Ok(id) = given.parse::<RevokedId>() {
        return Ok((id.to_string(), String::new()));
    }
    let refuse = |what: String| {
        Failure::new(Kind::Usage, what)
            .next("name a certificate's file or folder, or its ID of 32 hex digits from `vtctl pki show` or `vtctl certificate list`")
    };
    let path = match Path::new(given) {
        folder if folder.is_dir() => folder.join("certificate.pem"),
        file => file.to_owned(),
    };
    let pem = vt_tls::files::read(&path).map_err(|error| refuse(error.to_string()))?;
    let leaf = Leaf::read_pem(&pem).map_err(|what| refuse(format!("{} {what}", path.display())))?;
    if leaf.is_authority {
        let what = format!("{} is a CA, which cannot be revoked", path.display());
        return Err(Failure::new(Kind::Usage, what).next("replace it with `vtctl pki rotate ca`"));
    }
    Ok((leaf.identity.id.to_string(), leaf.identity.to_string()))
}

#[derive(Serialize)]
struct Revoked {
    id: String,
    revision: u64,
}

pub(super) async fn revoke(request: RevokeRequest, global: &Global) -> anyhow::Result<()> {
    let what = if request.is_link {
        "console link"
    } else {
        "certificate"
    };
    let (id, mut client) = (request.id.clone(), global.client()?);
    let call = client.call(request, CertificatesClient::revoke);
    let wire::RevokeResponse { revision, warnings } = call.await?;
    for warning in warnings {
        output::note(&format!("warning: {warning}"));
    }
    output::print(global.output, &Revoked { id, revision }, |it| {
        format!("{what} {} is revoked", it.id)
    })
}

pub(super) async fn fetch(global: &Global) -> anyhow::Result<ListCertificatesResponse> {
    let mut client = global.client()?;
    let request = ListCertificatesRequest {};
    let call = client.call(request, CertificatesClient::list_certificates);
    Ok(call.await?)
}

fn list_text(all: &ListCertificatesResponse) -> String {
    let row =
        |it: &ConnectedCertificate| [it.id.clone(), it.holder.clone(), it.addresses.join(" ")];
    let connected = table(
        ["ID", "HOLDER", "CONNECTED FROM"],
        all.connected.iter().map(row),
    );
    format!(
        "{connected}\n\n{}",
        revoked_text(&all.revoked, "certificate")
    )
}

pub(super) fn revoked_text(all: &[Revocation], what: &str) -> String {
    if all.is_empty() {
        return format!("no {what} is revoked");
    }
    let row = |it: &Revocation| {
        [
            it.id.clone(),
            or_dash(Some(&it.holder)),
            when::text(it.revoked_unix_ms),
            or_dash(Some(&it.reason)),
        ]
    };
    table(["ID", "HOLDER", "REVOKED", "REASON"], all.iter().map(row))
}
