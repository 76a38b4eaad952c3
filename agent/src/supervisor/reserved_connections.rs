//! Keeps connection slots free for agents and replicas when clients use up `max_connections`.
//!
//! mysqld accepts one connection beyond the limit from a privileged account. So the limit is raised by one for each
//! internal connection: clients never get more than was configured, and the next replica can still connect.

use crate::mysqld::{
    IS_CLIENT,
    admin_conn::{AdminConn, AdminError},
};

/// Counts connections, including the one that asks. The caller adds a condition that leaves out applications.
const OWN: &str = "SELECT COUNT(*) FROM performance_schema.threads WHERE type = 'FOREGROUND' AND processlist_id IS NOT NULL";
/// The configured `max_connections` is restored once more than this many of its connections are free.
const CALM: u32 = 8;

/// The configured `max_connections`, and the raised value that mysqld has now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RaisedLimit {
    configured: u32,
    now: u32,
}

/// How to change `max_connections`, given the current number of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LimitChange {
    Nothing,
    /// No slot is free: raise the limit to the configured value plus the number of internal connections.
    Widen {
        configured: u32,
    },
    Narrow {
        configured: u32,
    },
}

fn limit_change(widened: Option<RaisedLimit>, connected: u32, max: u32) -> LimitChange {
    // If somebody else has changed `max_connections` since the agent raised it, their value counts as configured.
    let widened = widened.filter(|it| it.now == max);
    let configured = widened.map_or(max, |it| it.configured);
    match widened {
        _ if connected >= max => LimitChange::Widen { configured },
        Some(_) if connected.saturating_add(CALM) < configured => {
            LimitChange::Narrow { configured }
        }
        _ => LimitChange::Nothing,
    }
}

/// Adjusts `max_connections` so that an internal connection can log in. `max` is its current value.
pub(super) async fn keep(
    conn: &mut AdminConn,
    widened: &mut Option<RaisedLimit>,
    (connected, max): (u32, u32),
) -> Result<(), AdminError> {
    let (configured, now) = match limit_change(*widened, connected, max) {
        LimitChange::Nothing => return Ok(()),
        LimitChange::Narrow { configured } => (configured, configured),
        LimitChange::Widen { configured } => {
            let own: Vec<u32> = conn.rows(&format!("{OWN} AND NOT ({IS_CLIENT})")).await?;
            let own = own.first().copied().unwrap_or_default();
            (configured, configured.saturating_add(own))
        }
    };
    if now != max {
        conn.execute(&format!("SET GLOBAL max_connections = {now}"))
            .await?;
    }
    *widened = (now != configured).then_some(RaisedLimit { configured, now });
    Ok(())
}

#[cfg(test)]
mod tests {
    use mysql_async::Conn;
    use vt_kit::eventually;

    use super::*;
    use crate::mysqld::{
        APP_USER,
        testing::{TestTablet, value},
    };

    #[test]
    fn max_connections_is_raised_when_full_and_restored_when_load_drops() {
        let wide = Some(RaisedLimit {
            configured: 100,
            now: 105,
        });
        for (widened, connected, max, expected) in [
            (None, 50, 100, LimitChange::Nothing),
            (None, 100, 100, LimitChange::Widen { configured: 100 }),
            (wide, 106, 105, LimitChange::Widen { configured: 100 }),
            (wide, 99, 105, LimitChange::Nothing),
            (wide, 80, 105, LimitChange::Narrow { configured: 100 }),
            // An operator has raised the limit.
            (wide, 80, 500, LimitChange::Nothing),
            (wide, 500, 500, LimitChange::Widen { configured: 500 }),
        ] {
            assert_eq!(
                limit_change(widened, connected, max),
                expected,
                "{widened:?} {connected}"
            );
        }
    }

    #[tokio::test]
    async fn replicas_can_connect_while_clients_use_up_max_connections() {
        let tablet = TestTablet::up("zone1-100").await;
        let mut admin = tablet.admin().await;
        admin
            .carry_out(&["SET GLOBAL max_connections = 20, GLOBAL max_user_connections = 0"])
            .await;
        let mut widened = None;
        let mut count = async |widened: &mut Option<RaisedLimit>| {
            let now = "SELECT CONCAT(variable_value, ' ', @@max_connections) FROM performance_schema.global_status \
                 WHERE variable_name = 'Threads_connected'";
            let text = value(&mut admin, now).await;
            let (connected, max) = text.split_once(' ').unwrap();
            let connections = (connected.parse().unwrap(), max.parse().unwrap());
            keep(&mut admin, widened, connections).await.unwrap();
            connections
        };
        let options = mysql_async::OptsBuilder::default()
            .ip_or_hostname("127.0.0.1")
            .tcp_port(tablet.settings.port)
            .user(Some(APP_USER))
            .pass(Some(&tablet.passwords.app))
            .prefer_socket(false);
        let mut clients = Vec::new();
        let mut replicas = Vec::new();
        for _ in 0..4 {
            // After each replica connects, clients take every free slot.
            while let Ok(client) = Conn::new(options.clone()).await {
                clients.push(client);
            }
            count(&mut widened).await;
            while let Ok(client) = Conn::new(options.clone()).await {
                clients.push(client);
            }
            replicas.push(tablet.admin().await);
        }
        assert!(clients.len() <= 20, "{} clients", clients.len());
        drop(clients);
        eventually("the end of the crowd", async || {
            (count(&mut widened).await.1 == 20).then_some(())
        })
        .await
        .unwrap();
    }
}
