//! The limits in `[router]`: clients, connections, timeouts and threads. A key that is not set has the router's
//! default.

use std::{num::NonZeroU32, time::Duration};

use vt_process::config::Section;

/// The router's limits and timeouts that an operator can configure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouterLimits {
    pub threads: Option<NonZeroU32>,
    /// The most concurrent client connections.
    pub clients_max: Option<NonZeroU32>,
    /// The longest command, in MiB.
    pub packet_max_mb: Option<NonZeroU32>,
    /// The memory that the commands of all clients may use together, in MiB.
    pub memory_max_mb: Option<NonZeroU32>,
    /// The most row data that one statement may copy between replica sets, in MiB.
    pub shipped_max_mb: Option<NonZeroU32>,
    /// The most connections to one server, over all router threads.
    pub server_connections_max: Option<NonZeroU32>,
    /// How long a statement waits for a free server connection.
    pub server_connection_wait: Option<Duration>,
    /// How long an idle server connection is kept.
    pub server_connection_idle: Option<Duration>,
    /// The maximum lifetime of a server connection.
    pub server_connection_life: Option<Duration>,
    /// How long statements wait for a primary.
    pub hold_time: Option<Duration>,
}

impl RouterLimits {
    pub(super) fn resolve(section: &mut Section<'_>) -> Self {
        Self {
            threads: section.positive("threads"),
            clients_max: section.positive("clients_max"),
            packet_max_mb: section.positive("packet_max_mb"),
            memory_max_mb: section.positive("memory_max_mb"),
            shipped_max_mb: section.positive("shipped_max_mb"),
            server_connections_max: section.positive("server_connections_max"),
            server_connection_wait: section.milliseconds("server_connection_wait_ms"),
            server_connection_idle: section.seconds("server_connection_idle_s"),
            server_connection_life: section.seconds("server_connection_life_s"),
            hold_time: section.milliseconds("hold_time_ms"),
        }
    }

    /// Overrides the router's defaults with the limits that the operator configured.
    pub(crate) fn apply(&self, routing: &mut vt_router::Config) {
        let number =
            |chosen: Option<NonZeroU32>, own: usize| chosen.map_or(own, |it| it.get() as usize);
        let mebibytes = |chosen: Option<NonZeroU32>, own: usize| number(chosen, own >> 20) << 20;
        routing.threads = number(self.threads, routing.threads);
        routing.connections_max = number(self.clients_max, routing.connections_max);
        routing.packet_length_max = mebibytes(self.packet_max_mb, routing.packet_length_max);
        routing.memory_max = mebibytes(self.memory_max_mb, routing.memory_max);
        routing.shipped_bytes_max = mebibytes(self.shipped_max_mb, routing.shipped_bytes_max);
        let pool = &mut routing.pool;
        if let Some(all) = self.server_connections_max {
            pool.connections = (all.get() as usize).div_ceil(routing.threads);
        }
        pool.wait = self.server_connection_wait.unwrap_or(pool.wait);
        pool.idle = self.server_connection_idle.unwrap_or(pool.idle);
        pool.life = self.server_connection_life.unwrap_or(pool.life);
        routing.hold.time = self.hold_time.unwrap_or(routing.hold.time);
    }
}
