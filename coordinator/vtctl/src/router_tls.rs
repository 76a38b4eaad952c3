//! TLS from vtctl to routers: which level of security is tried, and the warning when a weaker one is used.
//!
//! A router is verified during the TLS handshake, and so before the user's name or password is sent.

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    sync::{Mutex, PoisonError},
};

use mysql_async::{Conn, DriverError, Error, IoError, Opts, OptsBuilder, SslOpts};

use crate::{
    failure::{Failure, Kind},
    output,
};

/// For each router address that this process has connected to, whether its certificate was verified.
static REACHED: Mutex<BTreeMap<String, bool>> = Mutex::new(BTreeMap::new());

/// The TLS mode for connections to routers. The CAs are the contents of a PEM file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RouterTls {
    #[default]
    Off,
    Encrypt,
    /// Uses the strongest TLS mode that works with the router.
    Auto(Option<Vec<u8>>),
    Verify(Vec<u8>),
}

/// Why a connection could not use the TLS mode that was tried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    NoTls,
    NoCa,
    Handshake(String),
}

impl Obstacle {
    /// Classifies a connection error. Returns `None` if it is unrelated to TLS.
    pub fn of(error: &Error) -> Option<Self> {
        match error {
            Error::Driver(DriverError::NoClientSslFlagFromServer) => Some(Self::NoTls),
            Error::Io(IoError::Tls(error)) => Some(Self::Handshake(error.to_string())),
            Error::Io(IoError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
                // Strip control characters, because the message can quote names from the router's certificate.
                Some(Self::Handshake(
                    error.to_string().replace(char::is_control, " "),
                ))
            }
            _ => None,
        }
    }

    /// The error for a command that may not fall back to a weaker TLS mode.
    pub fn refusal(&self, address: &str) -> Failure {
        let message = format!(
            "the router at {address} {}; no password was sent",
            self.text()
        );
        Failure::new(Kind::Refused, message).next(self.advice())
    }

    fn text(&self) -> String {
        match self {
            Self::NoTls => "offers no TLS".to_owned(),
            Self::NoCa => "cannot be verified, because no CA is known".to_owned(),
            Self::Handshake(why) => format!("cannot be verified ({why})"),
        }
    }

    fn advice(&self) -> &'static str {
        match self {
            Self::NoTls => "turn on TLS at the router, or accept this with --router-tls off",
            Self::NoCa | Self::Handshake(_) => {
                "name its CA with --router-ca FILE and use a host name of its certificate, or accept this with --router-tls encrypt"
            }
        }
    }

    /// The warning about a weaker TLS mode. On loopback, which cannot be intercepted, only a failed handshake warns.
    fn warning(&self, host: &str, port: u16, is_encrypted: bool) -> Option<String> {
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
        if is_loopback && !matches!(self, Self::Handshake(_)) {
            return None;
        }
        let state = if is_encrypted {
            "encrypted, but whoever answers there gets the password"
        } else {
            "neither encrypted nor verified"
        };
        Some(format!(
            "warning: the router at {host}:{port} {}; the connection is {state}\n  next: {}",
            self.text(),
            self.advice()
        ))
    }
}

fn verifying(ca: &[u8]) -> SslOpts {
    SslOpts::default()
        .with_disable_built_in_roots(true)
        .with_root_certs(vec![ca.to_vec().into()])
}

fn encrypting() -> SslOpts {
    SslOpts::default()
        .with_danger_accept_invalid_certs(true)
        .with_danger_skip_domain_validation(true)
}

async fn attempt(options: &Opts, tls: Option<SslOpts>) -> Result<Conn, Error> {
    Conn::new(OptsBuilder::from_opts(options.clone()).ssl_opts(tls)).await
}

impl RouterTls {
    /// Connects and logs in. The caller sets the timeout.
    pub async fn connect(&self, options: &Opts) -> Result<Conn, Error> {
        match self {
            Self::Off => attempt(options, None).await,
            Self::Encrypt => attempt(options, Some(encrypting())).await,
            Self::Verify(ca) => attempt(options, Some(verifying(ca))).await,
            Self::Auto(ca) => best_possible(options, ca.as_deref()).await,
        }
    }
}

/// Connects with the strongest TLS mode that works. A router that was verified once must be verified on every
/// reconnect, because a command may run for hours.
async fn best_possible(options: &Opts, ca: Option<&[u8]>) -> Result<Conn, Error> {
    let (host, port) = (options.ip_or_hostname(), options.tcp_port());
    let address = format!("{host}:{port}");
    let reached = || REACHED.lock().unwrap_or_else(PoisonError::into_inner);
    let mut obstacle = Obstacle::NoCa;
    if let Some(ca) = ca {
        let error = match attempt(options, Some(verifying(ca))).await {
            Ok(connection) => {
                reached().insert(address, true);
                return Ok(connection);
            }
            Err(error) => error,
        };
        let was_verified = reached().get(&address) == Some(&true);
        obstacle = Obstacle::of(&error)
            .filter(|_| !was_verified)
            .ok_or(error)?;
    }
    let mut encrypted = None;
    if obstacle != Obstacle::NoTls {
        let result = attempt(options, Some(encrypting())).await;
        match result.as_ref().err().and_then(Obstacle::of) {
            Some(worse) => obstacle = worse,
            None => encrypted = Some(result),
        }
    }
    let is_encrypted = encrypted.is_some();
    let result = match encrypted {
        Some(result) => result,
        None => attempt(options, None).await,
    };
    if matches!(result, Ok(_) | Err(Error::Server(_)))
        && reached().insert(address, false).is_none()
        && let Some(warning) = obstacle.warning(host, port, is_encrypted)
    {
        output::note(&warning);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_warnings_say_why_the_connection_to_a_router_is_not_verified() {
        let unknown = Obstacle::Handshake("UnknownIssuer".to_owned());
        for (obstacle, host, is_encrypted, words) in [
            (&Obstacle::NoTls, "db1", false, "neither encrypted nor"),
            (&Obstacle::NoCa, "10.0.0.1", true, "no CA is known"),
            (&unknown, "127.0.0.1", true, "(UnknownIssuer); the"),
            (&Obstacle::NoTls, "127.0.0.1", false, ""),
            (&Obstacle::NoCa, "localhost", true, ""),
        ] {
            let warning = obstacle.warning(host, 1, is_encrypted).unwrap_or_default();
            assert!(warning.contains(words), "{warning}");
            assert_eq!(warning.is_empty(), words.is_empty(), "{warning}");
        }
    }
}
