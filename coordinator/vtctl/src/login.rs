//! Finds the address and credentials for a router, and logs in as any application would.

use std::{
    env, fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use mysql_async::{Conn, prelude::Queryable as _};

use crate::{
    failure::{Failure, Kind},
    global::Global,
    local::{
        cluster::{Cluster, HOST, MemberKind},
        login::Login,
    },
    router_tls::{Obstacle, RouterTls},
};

mod tls;

/// The environment variable with the password, for use without an option file.
const PASSWORD_ENV: &str = "VT_PASSWORD";
/// The timeout for connecting and logging in to a router.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The flags that give the credentials for a router.
#[derive(Clone, Debug, clap::Args)]
pub struct LoginArguments {
    /// The user to log in as [default: the user in the option file]
    #[arg(long)]
    user: Option<String>,
    /// A MySQL option file with user, password, host and port in its [client] section
    #[arg(long, value_name = "FILE")]
    defaults_file: Option<PathBuf>,
    #[command(flatten)]
    tls: tls::RouterTlsArguments,
}

/// The credentials and address for a login. The address is `router` if given, or else that in the option file.
pub fn login(
    arguments: &LoginArguments,
    router: Option<&str>,
    global: &Global,
) -> anyhow::Result<Login> {
    let mut login = credentials(
        arguments,
        router.is_some_and(|it| !is_local_router(it, global)),
        global,
    )?;
    if let Some(address) = router {
        (login.host, login.port) = host_and_port(address)?;
    }
    if login.user.is_empty() || login.host.is_empty() || login.port == 0 {
        return Err(Failure::new(
            Kind::Usage,
            "the user, or the router's host or port, is missing",
        )
        .next("give --router host:port and --user, or --defaults-file FILE with all of them")
        .into());
    }
    Ok(login)
}

/// Whether `address` is a router of the local cluster. That cluster's password is sent to no other router.
fn is_local_router(address: &str, global: &Global) -> bool {
    let cluster = global
        .local_dir()
        .and_then(|dir| Cluster::load(&dir))
        .ok()
        .flatten();
    let is_there = |kind| matches!(kind, MemberKind::Agent { router, .. } if address == format!("{HOST}:{router}"));
    cluster.is_some_and(|it| it.agents().any(|agent| is_there(agent.kind)))
}

/// The parts of host:port.
pub fn host_and_port(address: &str) -> Result<(String, u16), Failure> {
    let parts = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
    parts.ok_or_else(|| {
        Failure::new(
            Kind::Usage,
            format!("'{address}' is not of the form host:port"),
        )
    })
}

/// Finds the user and password. With `is_elsewhere` (a router was given that is not the local cluster's), the local
/// cluster's option file is not used.
pub fn credentials(
    arguments: &LoginArguments,
    is_elsewhere: bool,
    global: &Global,
) -> anyhow::Result<Login> {
    let mut login = match (&arguments.defaults_file, is_elsewhere) {
        (Some(file), _) => read_client_file(file)?,
        (None, true) => Login::default(),
        (None, false) => {
            let dir = global.local_dir()?;
            let cluster = Cluster::load(&dir)?.ok_or_else(|| {
                Failure::new(
                    Kind::Usage,
                    format!(
                        "no router was given, and there is no local cluster in {}",
                        dir.display()
                    ),
                )
                .next(
                    "give --router host:port with --user and VT_PASSWORD, or --defaults-file FILE",
                )
            })?;
            read_client_file(&cluster.client_file())?
        }
    };
    if let Some(user) = &arguments.user {
        user.clone_into(&mut login.user);
    }
    if let Ok(password) = env::var(PASSWORD_ENV)
        && !password.is_empty()
        // The user of a local cluster has its own password.
        && (is_elsewhere || arguments.defaults_file.is_some() || arguments.user.is_some())
    {
        login.password = password;
    }
    login.tls = arguments.tls.resolve(global)?;
    Ok(login)
}

/// The login of a local cluster's user `app`, at its first router.
pub fn of_local_cluster(cluster: &Cluster) -> anyhow::Result<Login> {
    let ca = cluster.operator_tls().map(|it| vt_tls::files::read(&it.ca));
    Ok(Login {
        tls: ca
            .transpose()?
            .map_or(RouterTls::Auto(None), RouterTls::Verify),
        ..read_client_file(&cluster.client_file())?
    })
}

/// Reads a MySQL option file. Refuses one that other users can access, because it holds a password.
fn read_client_file(path: &Path) -> anyhow::Result<Login> {
    let read = || format!("cannot read {}", path.display());
    let mode = fs::metadata(path).with_context(read)?.permissions().mode();
    if mode & 0o077 != 0 {
        return Err(Failure::new(
            Kind::Refused,
            format!(
                "{} holds a password and is accessible to other users",
                path.display()
            ),
        )
        .next(format!("chmod 600 {}", path.display()))
        .into());
    }
    Ok(Login::parse(&fs::read_to_string(path).with_context(read)?))
}

/// Connects to a router, with `keyspace` as the default database unless it is empty.
pub async fn connect(login: &Login, keyspace: &str, limit: Duration) -> anyhow::Result<Conn> {
    let options = login.options((!keyspace.is_empty()).then_some(keyspace));
    let address = format!("{}:{}", login.host, login.port);
    let connected = tokio::time::timeout(limit, Box::pin(login.tls.connect(&options))).await;
    match connected {
        Ok(Ok(connection)) => Ok(connection),
        Ok(Err(mysql_async::Error::Server(error))) => Err(Failure::new(
            refusal_kind(error.code),
            format!("the router at {address} refused the connection: {error}"),
        )
        .into()),
        Ok(Err(error)) if let Some(obstacle) = Obstacle::of(&error) => {
            Err(obstacle.refusal(&address).into())
        }
        Ok(Err(error)) => Err(Failure::new(
            Kind::Unreachable,
            format!("cannot connect to a router at {address}: {error}"),
        )
        .next("`vtctl tablet list -o json` shows the routers' addresses")
        .into()),
        Err(_) => Err(Failure::new(
            Kind::Unreachable,
            format!("timed out connecting to the router at {address}"),
        )
        .into()),
    }
}

/// Classifies MySQL's error for a login, so that an unknown keyspace has another exit code than denied access.
fn refusal_kind(code: u16) -> Kind {
    const ER_BAD_DB_ERROR: u16 = 1049;
    if code == ER_BAD_DB_ERROR {
        return Kind::NotFound;
    }
    Kind::Refused
}

/// Whether the local cluster's first router serves a keyspace. Also true if no local cluster is in use.
pub async fn local_router_serves(global: &Global, keyspace: &str) -> anyhow::Result<bool> {
    if !global.is_local() {
        return Ok(true);
    }
    let Some(cluster) = Cluster::load(&global.local_dir()?)? else {
        return Ok(true);
    };
    let login = of_local_cluster(&cluster)?;
    let asked = async {
        let mut connection = connect(&login, keyspace, CONNECT_TIMEOUT).await.ok()?;
        connection.query_drop("SELECT 1").await.ok()
    };
    Ok(tokio::time::timeout(CONNECT_TIMEOUT, asked)
        .await
        .is_ok_and(|served| served.is_some()))
}
