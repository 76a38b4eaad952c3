//! Health probes that distinguish a healthy mysqld from one that hangs, refuses connections, or has a full or stalled
//! disk: an SQL query, a block written to the disk, and a check of free space. The coordinator draws the conclusions.

use std::{
    fs, io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
    time::Duration,
};

use nix::fcntl::OFlag;
use tokio::time::Instant;

use super::admin_conn::{AdminConn, AdminError};

/// The result of an SQL probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// mysqld answered.
    Alive { took: Duration },
    /// mysqld answered that it accepts no more connections. It is saturated, not dead.
    Saturated { why: String },
    /// mysqld accepts the connection but does not answer in time.
    Unresponsive { why: String },
    /// Nothing listens on the socket, or mysqld is starting or shutting down.
    Absent { why: String },
}

/// Probes on the existing connection, because a login could hang. Connects only if there is none.
pub async fn probe(held: &mut Option<AdminConn>, socket: &Path, password: &str) -> Liveness {
    let started = Instant::now();
    if held.as_ref().is_none_or(|conn| !conn.is_open()) {
        *held = None;
        match AdminConn::connect(socket, password).await {
            Ok(conn) => *held = Some(conn),
            Err(error) => return classify(&error),
        }
    }
    let Some(conn) = held.as_mut() else {
        return Liveness::Absent {
            why: "no connection".to_owned(),
        };
    };
    match conn.execute("DO 1").await {
        Ok(()) => Liveness::Alive {
            took: started.elapsed(),
        },
        Err(error) => {
            if error.ends_connection() {
                *held = None;
            }
            classify(&error)
        }
    }
}

/// Derives mysqld's liveness from an error on the administrative connection.
pub fn classify(error: &AdminError) -> Liveness {
    let why = error.to_string();
    match error {
        AdminError::Late { .. } => Liveness::Unresponsive { why },
        // 1040 and 1203: all connections are taken.
        AdminError::Refused {
            code: 1040 | 1203, ..
        } => Liveness::Saturated { why },
        // mysqld is answering, so it is not dead. The error, such as a wrong password, is left to the operator.
        AdminError::Refused { code, .. } if *code != 1053 => Liveness::Saturated { why },
        AdminError::Refused { .. } | AdminError::Unreachable(_) | AdminError::Broken { .. } => {
            Liveness::Absent { why }
        }
    }
}

/// The result of a test write to the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Written {
    Good,
    Full,
    Failed(String),
}

/// The buffer of a test write, aligned for direct I/O on any device.
#[repr(align(4096))]
struct Block([u8; 4096]);

static BLOCK: Block = Block([0x5a; 4096]);

/// Writes one block to this file synchronously, bypassing the page cache if the file system allows it. The call hangs
/// if the device does, so run it on a thread that nothing waits for.
pub fn write_block(path: &Path) -> Written {
    let through = match write_with(path, OFlag::O_DIRECT | OFlag::O_DSYNC) {
        // Some file systems do not support O_DIRECT.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            write_with(path, OFlag::O_DSYNC)
        }
        other => other,
    };
    match through {
        Ok(()) => Written::Good,
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
            ) =>
        {
            Written::Full
        }
        Err(error) => Written::Failed(error.to_string()),
    }
}

fn write_with(path: &Path, flags: OFlag) -> io::Result<()> {
    let file = fs::File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .custom_flags(flags.bits())
        .open(path)?;
    // Truncate first: overwriting an allocated block would succeed even on a full disk.
    file.set_len(0)?;
    file.write_all_at(&BLOCK.0, 0)
}

/// The free space that unprivileged users have on the directory's file system.
pub fn disk_free_bytes(directory: &Path) -> io::Result<u64> {
    let found = nix::sys::statvfs::statvfs(directory)?;
    Ok(found.blocks_available() * found.fragment_size())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_probe_succeeds_on_a_working_disk_and_fails_in_a_missing_directory() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("disk-probe");
        for _ in 0..3 {
            assert_eq!(write_block(&path), Written::Good);
        }
        assert_eq!(fs::metadata(&path).unwrap().len(), 4096);
        assert!(disk_free_bytes(directory.path()).unwrap() > 0);
        let absent = write_block(&directory.path().join("absent").join("disk-probe"));
        assert!(matches!(absent, Written::Failed(_)), "{absent:?}");
    }

    #[test]
    fn connection_errors_are_classified_as_saturated_absent_or_unresponsive() {
        let refused = |code| AdminError::Refused {
            what: "the login".to_owned(),
            code,
            message: "words".to_owned(),
        };
        assert!(matches!(
            classify(&refused(1040)),
            Liveness::Saturated { .. }
        ));
        assert!(matches!(classify(&refused(1053)), Liveness::Absent { .. }));
        let late = AdminError::Late {
            what: "DO 1".to_owned(),
            limit_ms: 1000,
        };
        assert!(matches!(classify(&late), Liveness::Unresponsive { .. }));
        let unreachable = AdminError::Unreachable("no such file".to_owned());
        assert!(matches!(classify(&unreachable), Liveness::Absent { .. }));
    }
}
