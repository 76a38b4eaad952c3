//! The options that every command takes, and how they select the coordinators and the TLS certificate.

use std::{env, path::PathBuf, time::Duration};

use vt_tls::files::TlsFiles;

use crate::{
    client::Client,
    failure::{Failure, Kind},
    local::{cluster::Cluster, user_dir},
    output::Format,
    pki::files_in,
};

/// The environment variable with the coordinators' addresses.
const COORDINATORS_ENV: &str = "VT_COORDINATORS";
/// The default timeout, which is long enough for a leader election and a retry.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// Flags of every command.
#[derive(Clone, Debug, clap::Args)]
pub struct Global {
    /// The coordinators, as host:port,host:port [env: VT_COORDINATORS] [default: those of the local cluster]. For
    /// `local up`: the number of coordinators (1, 3 or 5)
    #[arg(
        long,
        global = true,
        value_name = "ADDRESSES",
        help_heading = "Global options"
    )]
    pub coordinators: Option<String>,

    /// The directory of the local cluster [env: VT_LOCAL_DIR] [default: ${XDG_STATE_HOME:-~/.local/state}/vitrail/local]
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        help_heading = "Global options"
    )]
    pub dir: Option<PathBuf>,

    /// The directory with certificate.pem, key.pem and ca.pem for connecting to the coordinators [env: VT_TLS_DIR]
    /// [default: those of the local cluster]
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        help_heading = "Global options"
    )]
    pub tls_dir: Option<PathBuf>,

    /// The output format
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        default_value_t,
        help_heading = "Global options"
    )]
    pub output: Format,

    /// The timeout in seconds [default: 30; 120 or more for commands that wait for a result]
    #[arg(long, global = true, value_name = "SECONDS", value_parser = seconds, help_heading = "Global options")]
    pub timeout: Option<Duration>,
}

/// The directory from a flag, or else from an environment variable. An empty variable counts as unset.
pub fn named(flag: Option<&PathBuf>, variable: &str) -> Option<PathBuf> {
    flag.cloned().or_else(|| {
        env::var_os(variable)
            .filter(|it| !it.is_empty())
            .map(PathBuf::from)
    })
}

impl Global {
    /// Creates a client for the coordinators given by the flag, the environment or the local cluster.
    pub fn client(&self) -> anyhow::Result<Client> {
        let (addresses, tls) = self.reach()?;
        Ok(Client::new(
            addresses,
            tls,
            self.timeout_or(TIMEOUT_DEFAULT),
        ))
    }

    /// The value of `--timeout`, or else the command's default.
    pub fn timeout_or(&self, default: Duration) -> Duration {
        self.timeout.unwrap_or(default)
    }

    /// The directory of the local cluster.
    pub fn local_dir(&self) -> anyhow::Result<PathBuf> {
        if let Some(dir) = named(self.dir.as_ref(), "VT_LOCAL_DIR") {
            return Ok(std::path::absolute(dir)?);
        }
        let state = user_dir("XDG_STATE_HOME", ".local/state").ok_or_else(|| {
            Failure::new(Kind::Usage, "neither HOME nor XDG_STATE_HOME is set")
                .next("name a directory with --dir")
        })?;
        Ok(state.join("vitrail/local"))
    }

    /// The coordinators' addresses (from the flag, the environment or the local cluster), and the TLS files to use.
    pub fn reach(&self) -> anyhow::Result<(Vec<String>, Option<TlsFiles>)> {
        if let Some(text) = self.given() {
            return Ok((addresses(&text)?, self.tls()?));
        }
        let dir = self.local_dir()?;
        let cluster = Cluster::load(&dir)?.ok_or_else(|| {
            let message = format!("no coordinators were given, and there is no local cluster in {}", dir.display());
            Failure::new(Kind::Usage, message)
                .next("give --coordinators host:port,... or set VT_COORDINATORS, or start a cluster with `vtctl local up`")
        })?;
        Ok((cluster.coordinator_addresses(), self.tls()?))
    }

    /// The TLS files from `--tls-dir` or VT_TLS_DIR, or else those of the local cluster. `None` means plaintext.
    pub fn tls(&self) -> anyhow::Result<Option<TlsFiles>> {
        if let Some(dir) = named(self.tls_dir.as_ref(), "VT_TLS_DIR") {
            let files = files_in(&dir);
            files.read().map_err(|error| {
                Failure::new(Kind::Usage, error)
                    .next("set --tls-dir or VT_TLS_DIR to a directory created by `vtctl pki issue`")
            })?;
            return Ok(Some(files));
        }
        if !self.is_local() {
            return Ok(None);
        }
        let cluster = Cluster::load(&self.local_dir()?)?;
        Ok(cluster.and_then(|cluster| cluster.operator_tls()))
    }

    /// Whether to use the local cluster: `--dir` is given (even together with coordinators), or no coordinators are.
    pub fn is_local(&self) -> bool {
        self.dir.is_some() || self.given().is_none()
    }

    fn given(&self) -> Option<String> {
        let given = self.coordinators.clone();
        let given = given.or_else(|| env::var(COORDINATORS_ENV).ok());
        given.filter(|text| !text.is_empty())
    }
}

fn addresses(text: &str) -> Result<Vec<String>, Failure> {
    let mut all = Vec::new();
    for part in text
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
    {
        let port = part.rsplit_once(':').and_then(|(host, port)| {
            let port = port.parse::<u16>().ok().filter(|port| *port > 0)?;
            (!host.is_empty()).then_some(port)
        });
        if port.is_none() {
            let message = format!("'{part}' is not a valid coordinator address");
            return Err(Failure::new(Kind::Usage, message)
                .next("use host:port, and separate several addresses with commas"));
        }
        all.push(part.to_owned());
    }
    Ok(all)
}

fn seconds(text: &str) -> Result<Duration, String> {
    let value: f64 = text
        .trim_end_matches('s')
        .parse()
        .map_err(|_| "write seconds, as in 30 or 0.5")?;
    let duration = Duration::try_from_secs_f64(value).map_err(|error| error.to_string())?;
    if duration.is_zero() || duration > Duration::from_secs(86_400) {
        return Err("use more than 0 and at most 86400 seconds".to_owned());
    }
    Ok(duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coordinator_addresses_need_a_host_and_a_valid_port() {
        assert_eq!(addresses("a:1, b:2,").unwrap(), ["a:1", "b:2"]);
        for bad in ["a", "a:", ":1", "a:0", "a:b", "a:70000"] {
            assert_eq!(addresses(bad).unwrap_err().kind, Kind::Usage, "{bad}");
        }
    }

    #[test]
    fn timeouts_are_parsed_and_invalid_ones_are_rejected() {
        assert_eq!(seconds("0.5").unwrap(), Duration::from_millis(500));
        assert_eq!(seconds("30s").unwrap(), Duration::from_secs(30));
        for bad in ["", "0", "-1", "x", "1e30", "86401"] {
            assert!(seconds(bad).is_err(), "{bad}");
        }
    }
}
