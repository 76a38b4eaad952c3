//! vtctl verifies a router's certificate against the cluster's CA, and refuses one that the given CA has not signed.

use anyhow::{Context as _, ensure};
use vt_tests::cluster::local::LocalCluster;

pub async fn vtctl_verifies_routers(cluster: &LocalCluster) -> anyhow::Result<()> {
    let other = tempfile::NamedTempFile::new()?;
    let foreign = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(&other, foreign.cert.pem())?;
    let other = other.path().to_str().context("a path of ASCII")?;
    let sql = ["sql", "-e", "SHOW STATUS LIKE 'Ssl_version'"];
    for (flags, is_encrypted) in [
        (&[][..], true),
        (&["--router-tls", "verify"], true),
        (&["--router-tls", "auto", "--router-ca", other], true),
        (&["--router-tls", "off"], false),
    ] {
        let shown = cluster.vtctl(&[&sql, flags].concat()).await?;
        ensure!(
            shown.contains("TLSv1.3") == is_encrypted,
            "{flags:?}: {shown}"
        );
    }
    for command in [&sql[..], &["session", "list"]] {
        let refused = cluster
            .vtctl(&[command, &["--router-ca", other]].concat())
            .await;
        let error = refused.err().context("another CA is accepted")?.to_string();
        ensure!(error.contains("no password was sent"), "{error}");
    }
    Ok(())
}
