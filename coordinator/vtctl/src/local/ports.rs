//! Checks whether ports are free. It does not reserve them: if another process takes one later, the daemon reports the error.

use std::{io, net::TcpListener, time::Duration};

use tokio::time::{Instant, sleep};

use super::cluster::HOST;

/// How long a killed process may still hold its ports: its main thread exits before its last thread does.
const CLOSING_MAX: Duration = Duration::from_secs(3);
/// The interval between checks of the ports.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the ports that cannot be bound, because they are in use or not permitted.
pub fn taken(ports: impl IntoIterator<Item = u16>) -> Vec<(u16, io::Error)> {
    let try_port = |port| {
        TcpListener::bind((HOST, port))
            .err()
            .map(|error| (port, error))
    };
    ports.into_iter().filter_map(try_port).collect()
}

/// Returns the ports that are still in use after exiting processes have had time to close theirs.
pub async fn still_taken(ports: &[u16]) -> Vec<(u16, io::Error)> {
    let end = Instant::now() + CLOSING_MAX;
    loop {
        let taken = taken(ports.iter().copied());
        if taken.is_empty() || Instant::now() >= end {
            return taken;
        }
        sleep(LOOK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_that_is_being_closed_is_waited_for() {
        let holder = TcpListener::bind((HOST, 0)).unwrap();
        let ports = [holder.local_addr().unwrap().port()];
        // The first check runs before the port is closed.
        let (still, ()) = tokio::join!(still_taken(&ports), async move { drop(holder) });
        assert!(still.is_empty(), "{still:?}");
    }

    #[test]
    fn a_port_in_use_is_reported_as_taken() {
        let holder = TcpListener::bind((HOST, 0)).unwrap();
        let port = holder.local_addr().unwrap().port();
        assert_eq!(taken([port]).len(), 1);
    }
}
