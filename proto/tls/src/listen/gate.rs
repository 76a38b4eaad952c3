//! Tracks handshakes and open connections against their limits. It only counts, and closes nothing itself.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use prometheus_client::metrics::gauge::Gauge;
use rustls::pki_types::CertificateDer;
use tokio_util::sync::CancellationToken;

use crate::{
    files::{Loaded, unix_now_s},
    role::Identity,
    trust::Revoked,
};

/// A listener's limits on connections and handshakes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of open connections. The few connections from coordinators are not counted.
    pub connections: usize,
    /// The maximum number of open connections from one address.
    pub connections_per_address: usize,
    /// The maximum number of handshakes in progress.
    pub handshakes: usize,
    pub handshakes_per_address: usize,
    /// How long a handshake may take.
    pub handshake_time: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            // Two connections for each of 10,000 agents, one for each of 10,000 routers, and some spare. This is within
            // the systemd unit's limit on open files.
            connections: 32_768,
            // A host runs only a few agents, but hundreds of programs may share one address behind NAT.
            connections_per_address: 1_024,
            // All agents reconnect at once when the leader changes. Each handshake takes a millisecond of CPU time.
            handshakes: 512,
            handshakes_per_address: 64,
            handshake_time: Duration::from_secs(5),
        }
    }
}

impl Limits {
    /// The limits for plaintext on loopback, where all clients share one address and there is no handshake.
    #[must_use]
    pub fn plaintext(self) -> Self {
        Self {
            connections_per_address: self.connections,
            handshakes: self.connections,
            handshakes_per_address: self.connections,
            ..self
        }
    }
}

/// An open connection with a certificate.
pub(super) struct Held {
    pub chain: Vec<CertificateDer<'static>>,
    pub identity: Identity,
    pub address: IpAddr,
    pub expires_unix_s: i64,
    /// Cancel this token to close the connection.
    pub ended: CancellationToken,
}

#[derive(Clone, Copy, Default)]
struct Tally {
    handshakes: usize,
    open: usize,
}

#[derive(Default)]
struct Inside {
    all: Tally,
    by_address: BTreeMap<IpAddr, Tally>,
    held: BTreeMap<u64, Held>,
    next: u64,
}

pub(super) struct Gate {
    limits: Limits,
    inside: Mutex<Inside>,
    open: Gauge,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Handshake,
    Open,
    /// An open connection from a coordinator, which does not count against the limits.
    Member,
}

/// A connection's slot in the listener's limits. Dropping it frees the slot.
pub(super) struct Slot {
    gate: Arc<Gate>,
    address: IpAddr,
    stage: Stage,
    number: u64,
}

impl Gate {
    pub(super) fn new(limits: Limits, open: Gauge) -> Arc<Self> {
        Arc::new(Self {
            limits,
            inside: Mutex::default(),
            open,
        })
    }

    pub(super) fn limits(&self) -> Limits {
        self.limits
    }

    /// Reserves a slot for a handshake, or returns the name of the limit that was reached.
    pub(super) fn enter(self: &Arc<Self>, address: IpAddr) -> Result<Slot, &'static str> {
        let address = network(address);
        let mut inside = self.inside();
        let mine = inside.by_address.get(&address).copied().unwrap_or_default();
        if inside.all.handshakes >= self.limits.handshakes {
            return Err("too_many_handshakes");
        }
        if mine.handshakes >= self.limits.handshakes_per_address {
            return Err("too_many_handshakes_of_address");
        }
        inside.all.handshakes += 1;
        inside.by_address.entry(address).or_default().handshakes += 1;
        inside.next += 1;
        Ok(Slot {
            gate: self.clone(),
            address,
            stage: Stage::Handshake,
            number: inside.next,
        })
    }

    /// The cancellation tokens of the connections whose certificate has expired or is revoked.
    pub(super) fn expired_or_in(&self, revoked: &Revoked) -> Vec<CancellationToken> {
        let now = unix_now_s();
        self.which(|held| held.expires_unix_s < now || revoked.contains(&held.identity.id))
    }

    /// The certificate and address of each open connection that has a certificate.
    pub(super) fn holders(&self) -> Vec<(Identity, IpAddr)> {
        let inside = self.inside();
        let open = inside.held.values().filter(|it| !it.ended.is_cancelled());
        open.map(|it| (it.identity.clone(), it.address)).collect()
    }

    /// The cancellation tokens of the connections whose certificate `loaded` no longer accepts.
    pub(super) fn no_longer_accepted(&self, loaded: &Loaded) -> Vec<CancellationToken> {
        self.which(|held| !loaded.accepts(&held.chain))
    }

    fn which(&self, bad: impl Fn(&Held) -> bool) -> Vec<CancellationToken> {
        let inside = self.inside();
        let bad = inside.held.values().filter(|held| bad(held));
        let open = bad.filter(|held| !held.ended.is_cancelled());
        open.map(|held| held.ended.clone()).collect()
    }

    fn inside(&self) -> MutexGuard<'_, Inside> {
        // No code panics while holding this lock.
        self.inside.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slot {
    /// Turns a handshake's slot into that of an open connection, or returns the name of the limit that was reached.
    pub(super) fn open(&mut self, member: bool) -> Result<(), &'static str> {
        let gate = self.gate.clone();
        let mut inside = gate.inside();
        let mine = inside.by_address.get(&self.address).copied();
        if !member {
            if inside.all.open >= gate.limits.connections {
                return Err("too_many_connections");
            }
            if mine.unwrap_or_default().open >= gate.limits.connections_per_address {
                return Err("too_many_connections_of_address");
            }
        }
        self.leave(&mut inside);
        self.stage = if member { Stage::Member } else { Stage::Open };
        if !member {
            inside.all.open += 1;
            inside.by_address.entry(self.address).or_default().open += 1;
        }
        gate.open.inc();
        Ok(())
    }

    /// Registers the connection, so that it is closed when its certificate becomes invalid.
    pub(super) fn hold(&self, held: Held) {
        self.gate.inside().held.insert(self.number, held);
    }

    /// Removes this slot from the counts.
    fn leave(&self, inside: &mut Inside) {
        let part = |tally: &mut Tally| match self.stage {
            Stage::Handshake => tally.handshakes -= 1,
            Stage::Open => tally.open -= 1,
            Stage::Member => {}
        };
        part(&mut inside.all);
        if let Some(mine) = inside.by_address.get_mut(&self.address) {
            part(mine);
            if mine.handshakes == 0 && mine.open == 0 {
                inside.by_address.remove(&self.address);
            }
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let gate = self.gate.clone();
        let mut inside = gate.inside();
        self.leave(&mut inside);
        inside.held.remove(&self.number);
        if self.stage != Stage::Handshake {
            gate.open.dec();
        }
    }
}

/// Maps an IPv6 address to its /64 network, because one client controls all 2^64 addresses in it.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from(u128::from(address) >> 64 << 64).into(),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        connections: 3,
        connections_per_address: 2,
        handshakes: 3,
        handshakes_per_address: 2,
        handshake_time: Duration::from_secs(1),
    };

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn connection_slots_are_limited_and_freed_on_drop() {
        let gate = Gate::new(LIMITS, Gauge::default());
        let (a, b) = (address("10.0.0.1"), address("10.0.0.2"));
        let mut first = gate.enter(a).ok().unwrap();
        let mut second = gate.enter(a).ok().unwrap();
        assert_eq!(gate.enter(a).err(), Some("too_many_handshakes_of_address"));
        let mut other = gate.enter(b).ok().unwrap();
        assert_eq!(gate.enter(b).err(), Some("too_many_handshakes"));
        assert_eq!(first.open(false), Ok(()));
        assert_eq!(second.open(false), Ok(()));
        let mut third = gate.enter(a).ok().unwrap();
        assert_eq!(third.open(false), Err("too_many_connections_of_address"));
        assert_eq!(other.open(false), Ok(()));
        let mut fourth = gate.enter(b).ok().unwrap();
        assert_eq!(fourth.open(false), Err("too_many_connections"));
        assert_eq!(fourth.open(true), Ok(()), "members come in on top");
        assert_eq!(gate.open.get(), 4);
        drop((first, second, third, other, fourth));
        assert_eq!(gate.open.get(), 0);
        let inside = gate.inside();
        assert!(inside.by_address.is_empty() && inside.held.is_empty());
    }

    #[test]
    fn an_ipv6_network_counts_as_one_address() {
        assert_eq!(
            network(address("2001:db8::1")),
            network(address("2001:db8::ffff:1"))
        );
        assert_ne!(
            network(address("2001:db8::1")),
            network(address("2001:db8:0:1::1"))
        );
        assert_eq!(network(address("::ffff:10.0.0.1")), address("10.0.0.1"));
    }
}
