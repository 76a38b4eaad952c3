//! Runs each action that the core chooses. It makes no decisions.

use std::time::Duration;

use mysql_async::{Conn, prelude::Queryable as _};
use tokio::time::timeout;
use vt_agent_core::{Action, Record};
use vt_proto::{
    epoch::{Epoch, Incarnation},
    follow::Follow,
    gtid::GtidSet,
    topology::Endpoint,
};

use super::host::{Host, fence_text};
use crate::{
    guard::{marker::Marker, remove_durably},
    mysqld::{
        APP_USER,
        admin_conn::{AdminConn, QUERY_TIMEOUT},
        clone::{CloneError, STALLED_LIMIT, clone_beside, clone_from, trust, verify},
        init::Passwords,
        orphans,
        rewind::{Rewind, forget_identity, forget_start, rewind},
        undone_renames::SchemaDirectories,
        version::Version,
    },
    replication::{accounts, control, definers, fence, old_server, semisync, source},
};

/// How long mysqld may take to exit and restart with the cloned data.
const CLONE_RESTART_LIMIT: Duration = Duration::from_secs(600);
/// How many times mysqld may exit after a clone before the clone counts as failed.
const COPY_LIVES_MAX: u64 = 5;
/// The interval between checks of a restarting mysqld.
const RESTART_PAUSE: Duration = Duration::from_millis(100);

/// The result of an action. The error text is passed to `vt-agent-core`.
type ActionResult = Result<(), String>;
/// Like `ActionResult`, but a success may carry a record to persist instead of the action's usual one.
pub(super) type Settled = Result<Option<Record>, String>;

/// Whether a newer epoch may cancel the action half-way. Actions that change data files always run to their end.
pub(super) fn is_interruptible(action: &Action) -> bool {
    !matches!(
        action,
        Action::InitialiseDataDirectory
            | Action::CutTail { .. }
            | Action::Clone { .. }
            | Action::CloneOldServer(_)
            | Action::KillMysqld
            | Action::Persist(_)
            | Action::KeepOrder { .. }
    )
}

fn said<E: std::fmt::Display>(error: E) -> String {
    error.to_string()
}

pub(super) async fn carry_out(host: &mut Host, action: &Action) -> Settled {
    host.passwords = Passwords::from(&*host.credentials.file());
    match action {
        Action::CutTail { kept, epoch } => cut_tail(host, kept, *epoch).await,
        other => simply(host, other).await.map(|()| None),
    }
}

/// Truncates unacknowledged transactions. Requests a clone, which destroys them, only if truncation is impossible.
async fn cut_tail(host: &Host, kept: &GtidSet, epoch: Epoch) -> Settled {
    let done = rewind(&host.layout, &host.binaries, kept, epoch).await;
    host.probes.lost.scan_now().await;
    match done.map_err(said)? {
        Rewind::Nothing => Ok(None),
        Rewind::Cut(tail) => {
            tracing::warn!(gtids = %tail.gtids, bytes = tail.length_bytes, kept_in = %tail.directory.display(),
                "unacknowledged transactions were removed from the binary log and saved");
            Ok(None)
        }
        Rewind::NeedsClone { why } => Ok(Some(Record::CloneNeeded {
            reason: format!(
                "cannot remove the unacknowledged transactions of epoch {epoch} from the binary log: {why}"
            ),
        })),
    }
}

async fn simply(host: &mut Host, action: &Action) -> ActionResult {
    match action {
        Action::Persist(_) | Action::KeepOrder { .. } | Action::StartWork(_) => {
            Err("internal error: only the supervisor's loop runs this action".to_owned())
        }
        Action::InitialiseDataDirectory => host.init().prepare().await.map(drop).map_err(said),
        Action::StartMysqld => start(host).await,
        Action::KillMysqld => kill(host).await,
        Action::WriteFenceMarker { epoch } => {
            mark(host, Marker::Fence, Some(fence_text(*epoch))).await
        }
        Action::RemoveFenceMarker => mark(host, Marker::Fence, None).await,
        Action::WriteRoleMarker => {
            mark(
                host,
                Marker::PrimaryOpen,
                Some("open as primary\n".to_owned()),
            )
            .await
        }
        Action::RemoveRoleMarker => mark(host, Marker::PrimaryOpen, None).await,
        Action::Clone {
            donor,
            may_lose,
            followed,
        } => clone(host, donor, may_lose, followed.as_deref()).await,
        Action::CloneOldServer(follow) => Box::pin(clone_old_server(host, follow)).await,
        other => on_connection(host, other).await,
    }
}

/// Runs the actions that need only one or two administrative connections.
async fn on_connection(host: &mut Host, action: &Action) -> ActionResult {
    match action {
        Action::StopIoThread => {
            let (conn, spare) = host.pool.both().await.map_err(said)?;
            return control::stop_io_thread(conn, spare).await.map_err(said);
        }
        Action::ResetReplication => {
            let (conn, spare) = host.pool.both().await.map_err(said)?;
            return control::reset(conn, spare).await.map_err(said);
        }
        Action::CloseServer => {
            let (conn, spare) = host.pool.both().await.map_err(said)?;
            return fence::close(conn, spare).await.map_err(said);
        }
        Action::SettleAccounts { open } => return settle_accounts(host, open).await,
        Action::FollowOldServer(follow) => {
            let ca = old_server::write_ca(&host.layout, follow).map_err(said)?;
            let conn = host.pool.main().await.map_err(said)?;
            return old_server::follow(conn, follow, ca.as_deref())
                .await
                .map_err(said);
        }
        Action::StartSqlThread => return start_applier(host).await,
        Action::SettleUsers => return settle_users(host).await,
        Action::LockOut { accounts } => return lock_out(host, accounts).await,
        Action::CloseForDemotion => {
            let (conn, spare) = host.pool.both().await.map_err(said)?;
            return fence::close_for_demotion(conn, spare).await.map_err(said);
        }
        _ => {}
    }
    let password = host.credentials.replication.expose().to_owned();
    let (user, ca) = (host.replication_user.clone(), host.server_ca.clone());
    let link = control::Link {
        ca: ca.as_deref(),
        is_compressed: host.region.is_standby(),
    };
    let conn = host.pool.main().await.map_err(said)?;
    let done = match action {
        Action::CutSessions => fence::cut_sessions(conn).await,
        Action::RestoreSessions => fence::restore_sessions(conn).await,
        Action::OpenForAgent => fence::open_for_agent(conn).await,
        Action::OpenForAll => fence::open_for_all(conn).await,
        Action::StartIoThread => control::start_io_thread(conn).await,
        Action::ConfigureChannel { source } | Action::RepointChannel { source } => {
            let is_new = matches!(action, Action::ConfigureChannel { .. });
            control::configure(conn, source, (&user, &password), link, is_new).await
        }
        Action::SetReplicaSemiSync { enabled } => semisync::set_replica(conn, *enabled).await,
        Action::EnableSourceSemiSync { acks } => semisync::enable_source(conn, *acks).await,
        Action::DisableSourceSemiSync => semisync::disable_source(conn).await,
        other => return Err(format!("{} needs no connection", other.name())),
    };
    if let Action::ConfigureChannel { .. } | Action::RepointChannel { .. } = action {
        host.channel_login = done
            .is_ok()
            .then(|| (host.incarnation(), password, link.is_compressed));
    }
    done.map_err(said)
}

async fn start_applier(host: &mut Host) -> ActionResult {
    let conn = host.pool.main().await.map_err(said)?;
    let removed = orphans::remove(conn, &host.layout.mysql_dir).await;
    removed.map_err(said)?;
    if !definers::lack_rights(conn).await.map_err(said)? {
        return control::start_sql_thread(conn).await.map_err(said);
    }
    let own = AdminConn::connect(&host.layout.socket(), host.credentials.admin.expose()).await;
    let (_, spare) = host.pool.both().await.map_err(said)?;
    let started = definers::start_with_loan(own.map_err(said)?, spare);
    started.await.map_err(said)
}

async fn settle_accounts(host: &mut Host, open: &[String]) -> ActionResult {
    let (socket, admin) = (host.layout.socket(), host.credentials.admin.clone());
    let own = AdminConn::connect(&socket, admin.expose());
    let own = own.await.map_err(said)?;
    let password = host.credentials.replication.clone();
    let (_, spare) = host.pool.both().await.map_err(said)?;
    let settled = accounts::settle(own, spare, open, password.expose());
    settled.await.map_err(said)?;
    let users = open.iter().map(|user| (user.clone(), password.expose()));
    let app = (APP_USER.to_owned(), host.credentials.app.expose());
    accounts::introduce(&socket, users.chain([app])).await;
    Ok(())
}

async fn settle_users(host: &mut Host) -> ActionResult {
    let (life, socket) = (Incarnation(host.incarnation()), host.layout.socket());
    let settling = host
        .users
        .settle(life, &socket, &host.credentials, &mut host.pool);
    settling.await
}

async fn lock_out(host: &Host, users: &[String]) -> ActionResult {
    let (socket, admin) = (host.layout.socket(), host.credentials.admin.clone());
    let own = AdminConn::connect(&socket, admin.expose());
    let own = own.await.map_err(said)?;
    accounts::lock_out(own, users).await.map_err(said)
}

async fn mark(host: &Host, marker: Marker, text: Option<String>) -> ActionResult {
    let dir = host.layout.data_dir.clone();
    let writing = host.marks.run(move || match text {
        Some(text) => marker.set(&dir, &text),
        None => marker.clear(&dir),
    });
    writing.await.map_err(said)
}

async fn start(host: &mut Host) -> ActionResult {
    // This also renders my.cnf again, because the agent may have been upgraded.
    host.init().find().map_err(said)?;
    remove_durably(&host.layout.given_up()).map_err(said)?;
    host.pool.clear();
    host.before_start = Some(SchemaDirectories::read(&host.layout.mysql_dir));
    host.service.start(&host.binaries).await.map_err(said)?;
    host.heard(|status| status.pid().is_some()).await;
    Ok(())
}

async fn kill(host: &mut Host) -> ActionResult {
    host.service.kill().await.map_err(said)?;
    host.heard(|status| status.pid().is_none()).await;
    host.pool.clear();
    Ok(())
}

/// Clones the donor, after checking that it has all of this tablet's transactions except those in `may_lose`.
async fn clone(
    host: &mut Host,
    donor: &Endpoint,
    may_lose: &GtidSet,
    followed: Option<&str>,
) -> ActionResult {
    let ca = host.server_ca.as_deref();
    let ((donor_uuid, donor_has), mut donors) =
        source::ask(donor, host.credentials.replication.expose(), ca)
            .await
            .map_err(|error| format!("the donor {error}"))?;
    let conn = host.pool.main().await.map_err(said)?;
    clones_from(conn, &mut donors).await?;
    trust(conn, ca).await.map_err(said)?;
    let left_empty = source::not_copied(donor, host.credentials.app.expose(), ca).await;
    let left_empty = left_empty.unwrap_or_else(|reason| {
        // Clone anyway: the donor may be in `offline_mode`, and a second copy matters more than such tables.
        tracing::info!(%reason, "cannot check the donor for tables that CLONE would leave empty");
        Vec::new()
    });
    if !left_empty.is_empty() {
        return Err(format!(
            "a copy of the donor would lack the rows of {}: change them to InnoDB (ALTER TABLE ... ENGINE = InnoDB), or drop them",
            left_empty.join(", ")
        ));
    }
    let own: Vec<String> = conn
        .rows("SELECT @@global.gtid_executed")
        .await
        .map_err(said)?;
    let own: GtidSet = own
        .first()
        .map_or("", String::as_str)
        .parse()
        .map_err(said)?;
    let mut missing = own.subtract(may_lose).subtract(&donor_has);
    // The donor's uuid changes when its binary log is truncated or its data replaced. Ignore GTIDs of its old uuid.
    if let Some(former) = followed.filter(|uuid| *uuid != donor_uuid) {
        missing = missing.subtract(&own.of_server(former));
    }
    if !missing.is_empty() {
        return Err(format!(
            "the donor lacks transactions that this tablet has: {missing}; no data was replaced"
        ));
    }
    let must_have = own.subtract(may_lose).subtract(&own.subtract(&donor_has));
    let login = (host.credentials.replication.expose(), ca);
    let near = host
        .region
        .near_donor((donor, &mut donors), login, &must_have);
    let (donor, donors) = near.await.unwrap_or((donor.clone(), donors));
    replace_data(host, &donor, donors).await?;
    host.region.note_cloned();
    Ok(())
}

async fn replace_data(host: &mut Host, donor: &Endpoint, donors: Conn) -> ActionResult {
    // CLONE drops all tables, and would wait forever for the locks of an applier inside a partly received transaction.
    let (conn, spare) = host.pool.both().await.map_err(said)?;
    control::stop_threads(conn, spare).await.map_err(said)?;
    forget_start(&host.layout).map_err(said)?;
    // CLONE fails under `super_read_only`. It is set again by mysqld's restart or, after a failure, by the supervisor.
    fence::open_for_agent(conn).await.map_err(said)?;
    let socket = host.layout.socket();
    let admin = host.credentials.admin.clone();
    let conn = AdminConn::connect(&socket, admin.expose()).await;
    let conn = conn.map_err(said)?;
    let life = host.incarnation();
    let password = host.credentials.replication.clone();
    host.pool.clear();
    let cloned = clone_from(
        (conn, donors),
        (&socket, admin.expose()),
        donor,
        password.expose(),
        STALLED_LIMIT,
    )
    .await;
    if cloned.as_ref().is_err_and(CloneError::may_go_on) {
        kill(host).await?;
    }
    cloned.map_err(said)?;
    comes_back(host, life).await?;
    become_another(host).await
}

/// Clones a server outside the cluster. The tablet's data stays until the clone is ready. The core then starts mysqld.
async fn clone_old_server(host: &mut Host, follow: &Follow) -> ActionResult {
    let into = host.init().make_room(follow).await.map_err(said)?;
    let (socket, admin) = (host.layout.socket(), host.credentials.admin.clone());
    let conn = AdminConn::connect(&socket, admin.expose()).await;
    let mut conn = conn.map_err(said)?;
    let ca = old_server::write_ca(&host.layout, follow).map_err(said)?;
    trust(&mut conn, ca.as_deref()).await.map_err(said)?;
    // CLONE fails under `super_read_only`.
    fence::open_for_agent(&mut conn).await.map_err(said)?;
    let cloned = clone_beside(conn, (&socket, admin.expose()), follow, &into).await;
    if let Err(CloneError::Admin(error)) = &cloned {
        // Restore read-only here. As a separate action, its success would reset the backoff before the next clone.
        let (conn, spare) = host.pool.both().await.map_err(said)?;
        fence::close(conn, spare).await.map_err(said)?;
        return Err(error.to_string());
    }
    kill(host).await?;
    cloned.map_err(said)?;
    forget_start(&host.layout).map_err(said)?;
    host.init().adopt(follow).await.map_err(said)
}

/// Checks that CLONE supports the donor's version, because MySQL's own error does not say how to fix it.
async fn clones_from(conn: &mut AdminConn, donors: &mut Conn) -> ActionResult {
    const VERSION: &str = "SELECT VERSION()";
    let own: Vec<String> = conn.rows(VERSION).await.map_err(said)?;
    let asked = timeout(QUERY_TIMEOUT, donors.query_first(VERSION)).await;
    let theirs: Option<String> = asked.map_err(said)?.map_err(said)?;
    let parse = |text: Option<&String>| text.map_or("", String::as_str).parse::<Version>();
    let (own, theirs) = (
        parse(own.first()).map_err(said)?,
        parse(theirs.as_ref()).map_err(said)?,
    );
    if own.clones_from(theirs) {
        return Ok(());
    }
    Err(format!(
        "MySQL {own} cannot clone from MySQL {theirs}: install {theirs} on this host, and upgrade it once it has its data"
    ))
}

/// After a clone, gives mysqld a new uuid, so that it does not reuse GTIDs of its former data. Also resets replication,
/// because CLONE leaves the old relay logs in place and mysqld would treat their contents as received.
async fn become_another(host: &mut Host) -> ActionResult {
    let deadline = tokio::time::Instant::now() + CLONE_RESTART_LIMIT;
    let mut is_reset = false;
    while let Err(error) = end_former(host, &mut is_reset).await {
        if tokio::time::Instant::now() >= deadline {
            return Err(error);
        }
        // Retry, because giving up would waste a complete clone.
        tracing::warn!(%error, "the setup after a copy failed; retrying");
        tokio::time::sleep(10 * RESTART_PAUSE).await;
    }
    let life = host.incarnation();
    comes_back(host, life).await
}

async fn end_former(host: &mut Host, is_reset: &mut bool) -> ActionResult {
    if !*is_reset {
        let (conn, spare) = host.pool.both().await.map_err(said)?;
        control::reset(conn, spare).await.map_err(said)?;
        *is_reset = true;
    }
    kill(host).await?;
    forget_identity(&host.layout).map_err(said)
}

/// Waits for mysqld to restart after a clone. The guard restarts only its own child. Crash recovery has no time limit.
async fn comes_back(host: &mut Host, life: u64) -> ActionResult {
    let mut deadline = tokio::time::Instant::now() + CLONE_RESTART_LIMIT;
    loop {
        tokio::time::sleep(RESTART_PAUSE).await;
        if tokio::time::Instant::now() >= deadline {
            return Err("mysqld did not restart with the copied data".to_owned());
        }
        let status = host.service.status().await.map_err(said)?;
        if status.pid().is_none() {
            if let Err(error) = host.service.start(&host.binaries).await {
                tracing::warn!(%error, "mysqld has not started with the copied data yet");
                tokio::time::sleep(10 * RESTART_PAUSE).await;
            }
            continue;
        }
        if status.incarnation == life {
            continue;
        }
        if status.incarnation > life + COPY_LIVES_MAX {
            return Err("mysqld keeps exiting with the copied data".to_owned());
        }
        deadline = tokio::time::Instant::now() + CLONE_RESTART_LIMIT;
        if let Ok(conn) = host.pool.main().await {
            return match verify(conn).await {
                Ok(verdict) => verdict,
                Err(_) => continue,
            };
        }
    }
}
