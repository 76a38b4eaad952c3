//! Which peers are load balancers that send a PROXY header, and the reading of that header.
//!
//! Such a peer must send one. If the header were optional, a client behind a load balancer that sends none could name
//! any address itself.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use ipnet::IpNet;
use tokio::time::timeout;
use vt_wire::proxy::{LENGTH_MAX, parse};

use super::socket::Channel;

/// A load balancer sends the header with its first packet.
const HEADER_TIME_MAX: Duration = Duration::from_secs(5);

/// An address, or a range such as `10.1.0.0/16`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network(IpNet);

impl Network {
    /// An IPv4 address is the same as its mapping into IPv6.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        match address.to_canonical() {
            IpAddr::V4(four) if self.0.addr().is_ipv6() => {
                self.0.contains(&IpAddr::V6(four.to_ipv6_mapped()))
            }
            address => self.0.contains(&address),
        }
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("'{text}' is not an IP address or a network such as 10.1.0.0/16");
        let one_host = |_| text.parse::<IpAddr>().map(IpNet::from);
        let network = text.parse().or_else(one_host).map_err(|_| wrong())?;
        if network.prefix_len() == 0 {
            return Err(format!(
                "'{text}' would let every client claim any address: name only the load balancers"
            ));
        }
        if network != network.trunc() {
            return Err(format!(
                "'{text}' is not the first address of its network: leave out the prefix length to name one host"
            ));
        }
        Ok(Self(network))
    }
}

/// Why no PROXY header could be read from a load balancer's connection.
#[derive(Debug)]
pub enum NoHeader {
    /// The load balancer closed the connection, as a simple health check does.
    Gone,
    Wrong(&'static str),
}

/// Reads the PROXY header and nothing after it, and returns the client address that it names.
pub async fn read_header(channel: &mut Channel) -> Result<Option<SocketAddr>, NoHeader> {
    let reading = async {
        loop {
            if let Some(header) = parse(channel.input()).map_err(|it| NoHeader::Wrong(it.0))? {
                channel.consume(header.length);
                return Ok(header.client);
            }
            // Reading past the header is safe: a client sends nothing, not even TLS, before the server's greeting.
            if !matches!(channel.fill_at_most(LENGTH_MAX).await, Ok(1..)) {
                return Err(NoHeader::Gone);
            }
        }
    };
    let read = timeout(HEADER_TIME_MAX, reading).await;
    read.unwrap_or(Err(NoHeader::Wrong("none came within 5 s")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cidr_range_matches_only_the_ip_addresses_inside_it() {
        for (network, address, expected) in [
            ("10.0.0.5", "10.0.0.5", true),
            ("10.0.0.5", "10.0.0.6", false),
            ("10.1.0.0/16", "10.1.255.3", true),
            ("10.1.0.0/16", "::ffff:10.1.0.1", true),
            ("10.1.0.0/16", "10.2.0.0", false),
            ("10.1.0.0/16", "::10.1.0.1", false),
            ("fd00::/8", "fd12::1", true),
            ("fd00::/8", "127.0.0.1", false),
        ] {
            let found = network.parse::<Network>().unwrap();
            let found = found.contains(address.parse().unwrap());
            assert_eq!(found, expected, "{address} in {network}");
        }
        for wrong in ["", "lb1", "10.0.0.0/33", "10.0.0.5/8", "0.0.0.0/0", "::/0"] {
            assert!(wrong.parse::<Network>().is_err(), "{wrong}");
        }
    }
}
