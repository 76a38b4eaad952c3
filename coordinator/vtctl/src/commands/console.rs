//! `vtctl console`: prints the console's URL, with a sign-in ticket if the cluster uses TLS.

use anyhow::Context as _;

use super::status;
use crate::{global::Global, output};

pub async fn run(global: &Global) -> anyhow::Result<()> {
    let mut url = status::fetch(&mut global.client()?, None)
        .await?
        .console_url;
    if let Some(files) = global.tls()? {
        let own = files.load()?;
        url += &format!(
            "sign-in?ticket={}",
            own.ticket()
                .context("cannot sign a ticket with the certificate's key")?
        );
        output::note(&format!(
            "Anyone who opens this link is signed in as {} for 12 hours. Do not share it.",
            own.leaf.identity
        ));
    }
    output::print(global.output, &serde_json::json!({ "url": url }), |_| {
        url.clone()
    })
}
