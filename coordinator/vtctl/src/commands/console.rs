//! `vtctl console`.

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
            own.ticket().context("the certificate's key cannot sign")?
        );
        output::note(&format!(
            "Whoever opens this link is {} for 12 hours. Keep it to yourself.",
            own.leaf.identity
        ));
    }
    output::print(global.output, &serde_json::json!({ "url": url }), |_| {
        url.clone()
    })
}
