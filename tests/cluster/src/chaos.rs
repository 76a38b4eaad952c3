//! Real clusters on failing hosts. Each host is a network namespace with a coordinator, an agent, a mysqld and its own
//! disk. Writers use the router on one more host, and record which writes were acknowledged. Needs root; leaves nothing
//! behind.

pub mod backups;
pub mod bench;
pub mod fault;
pub mod files;
pub mod host;
pub mod matrix;
pub mod play;
pub mod prepared;
pub mod reader;
pub mod row;
pub mod rows;
pub mod sharded;
pub mod soak;
pub mod stage;
pub mod starve;
pub mod step;
pub mod testbed;
pub mod timeline;
pub mod trial;
pub mod verdict;

/// The number of hosts that run both a coordinator and a tablet.
pub const HOSTS: usize = 3;
/// The number of the application's host, which runs only a router.
pub const FRONT: usize = HOSTS;
/// The upper limit of host numbers. Hosts after [`FRONT`] run only in a test cluster with a second replica set.
pub const HOSTS_MAX: usize = FRONT + 1 + HOSTS;
/// The replica set of the hosts with a coordinator.
pub const REPLICA_SET: &str = "main";
/// The keyspace that the writers use.
pub const KEYSPACE: &str = "commerce";

/// The replica sets of a test cluster. Only a sharded keyspace needs the second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Set {
    Main,
    Second,
}

impl Set {
    pub const BOTH: [Self; 2] = [Self::Main, Self::Second];

    pub fn name(self) -> &'static str {
        match self {
            Self::Main => REPLICA_SET,
            Self::Second => "second",
        }
    }

    /// The hosts of this replica set's tablets.
    pub fn hosts(self) -> std::ops::Range<usize> {
        match self {
            Self::Main => 0..HOSTS,
            Self::Second => FRONT + 1..HOSTS_MAX,
        }
    }
}

/// The alias of a host's tablet.
pub fn alias(host: usize) -> String {
    format!("zone1-{}", 100 + host)
}
