//! Reads the files that an agent needs at startup, other than its configuration.

use std::path::Path;

use anyhow::Context as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use vt_router::{
    net::tls::{ClientCa, Tls},
    users,
};
use vt_tls::{files::read, live::Live, role::Role};

use crate::{
    config::{Config, ConfigErrors, RouterConfig, TlsFiles},
    mysqld::my_cnf::check_include,
};

/// Reads the TLS, users and other files that the configuration names, as at startup, and reports every error.
pub fn check(config: &Config) -> Result<(), ConfigErrors> {
    let mut mistakes = Vec::new();
    if let Some(files) = &config.tls {
        let loaded = files.load().and_then(|it| it.require(files, Role::Agent));
        mistakes.extend(loaded.err().map(|error| format!("[tls]: {error}")));
    }
    if let Some(include) = config
        .tablet
        .as_ref()
        .and_then(|(_, it)| it.include.as_ref())
    {
        mistakes.extend(check_include(include).err().map(|error| error.to_string()));
    }
    if let Some(router) = &config.router {
        mistakes.extend(
            users::load(&router.users_file)
                .err()
                .map(|error| error.to_string()),
        );
        mistakes.extend(
            client_tls(router, None)
                .err()
                .map(|error| format!("[router] {error:#}")),
        );
    }
    if mistakes.is_empty() {
        Ok(())
    } else {
        Err(ConfigErrors(mistakes))
    }
}

/// The router's TLS for clients: with the certificate configured for them, or else with the agent's own.
pub(super) fn client_tls(router: &RouterConfig, own: Option<&Live>) -> anyhow::Result<Option<Tls>> {
    match (&router.tls, own) {
        _ if router.is_tls_off => Ok(None),
        (Some(files), _) => load_tls(files).map(Some),
        (None, Some(own)) => Ok(Some(Tls::of_agent(own.clone())?)),
        (None, None) => Ok(None),
    }
}

fn load_tls(files: &TlsFiles) -> anyhow::Result<Tls> {
    let chain = load_certificates("tls_certificate", &files.certificate)?;
    let key = PrivateKeyDer::from_pem_slice(&read(&files.key).context("tls_key")?)
        .with_context(|| format!("tls_key: {} cannot be used", files.key.display()))?;
    let mut clients = None;
    if let Some(path) = &files.client_ca {
        let ca = ClientCa::new(load_certificates("tls_client_ca", path)?);
        let unusable = || {
            format!(
                "tls_client_ca: {} contains no usable CA certificate",
                path.display()
            )
        };
        clients = Some(ca.with_context(unusable)?);
    }
    Tls::new(chain, key, clients).context("tls_certificate and tls_key do not match")
}

fn load_certificates(setting: &str, path: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(&read(path).context(setting.to_owned())?)
        .collect::<Result<_, _>>()
        .with_context(|| format!("{setting}: {} cannot be used", path.display()))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    #[test]
    fn the_configuration_check_reports_every_file_that_startup_would_refuse() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            path.display().to_string()
        };
        let passwords = "admin.password = 'a'\nreplication.password = 'r'\napp.password = 'p'";
        let text = format!(
            "plaintext = true\ncoordinators = ['127.0.0.1:1']\ndata_dir = '{}'\nhttp_listen = '127.0.0.1:2'\ncredentials_file = '{}'\n\
             [tablet]\nalias = 'zone1-100'\nreplica_set = 'main'\nkind = 'replica'\nhost = '127.0.0.1'\n[mysqld]\nport = 3\ninclude = '{}'\n\
             [router]\nlisten = '127.0.0.1:4'\nusers_file = '{}'\n",
            dir.path().display(),
            write("credentials.toml", passwords),
            write("own.cnf", "[mysqld]\nsync_binlog = 0\n"),
            write("users.toml", "[[user]]\nname = 'a'\npassword = 'hunter2'\n"),
        );
        let config = crate::config::load(write("agent.toml", &text).as_ref()).unwrap();
        let said = super::check(&config).unwrap_err().to_string();
        for words in ["own.cnf", "sync_binlog", "users.toml", "line 3"] {
            assert!(said.contains(words), "{words}: {said}");
        }
        assert!(!said.contains("hunter2"), "{said}");
    }
}
