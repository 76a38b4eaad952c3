//! Reserves ports for the servers that a test starts, until the test's process ends. A port that was only seen to be
//! free could go to another test, or to an outgoing connection, before the server listens on it.

use std::{
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr},
};

use anyhow::{Context as _, bail};
use tokio::net::TcpSocket;

/// All ports of a local cluster lie within this distance above its base port.
const CLUSTER_SPAN: u16 = 400;
/// Ports for test clusters: above the defaults of `vtctl local`, and below the kernel's ephemeral ports.
const CLUSTER_PORTS: std::ops::Range<u16> = 16_000..22_800;

/// Reserves a free loopback port by binding it with SO_REUSEADDR without listening; Linux still lets a server listen on
/// it. Until a server does, connections to the address are refused.
pub fn address() -> SocketAddr {
    let socket = bind(0).expect("a free port on the loopback interface");
    let address = Box::leak(Box::new(socket)).local_addr();
    address.expect("a bound socket has an address")
}

pub fn addresses(count: usize) -> Vec<SocketAddr> {
    (0..count).map(|_| address()).collect()
}

/// Reserves a base port for `vtctl local up`. Other test processes cannot get it until this process exits.
pub fn cluster_base() -> anyhow::Result<u16> {
    let locks = crate::cache::cache()?.join("test-ports");
    fs::create_dir_all(&locks)?;
    for base in CLUSTER_PORTS.step_by(CLUSTER_SPAN.into()) {
        let path = locks.join(base.to_string());
        let lock = File::create(&path).with_context(|| format!("create {}", path.display()))?;
        // A free lock does not prove that the ports are free: a cluster can outlive the test that started it.
        let is_unused = || (base..base + CLUSTER_SPAN).all(|port| bind(port).is_ok());
        if lock.try_lock().is_ok() && is_unused() {
            std::mem::forget(lock);
            return Ok(base);
        }
    }
    bail!("no {CLUSTER_SPAN} ports in a row are free in {CLUSTER_PORTS:?}")
}

fn bind(port: u16) -> std::io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_reserved_port_refuses_connections_until_a_server_listens() {
        let address = address();
        assert!(TcpStream::connect(address).is_err());
        let _server = TcpListener::bind(address).unwrap();
        assert!(TcpStream::connect(address).is_ok());
    }

    #[test]
    fn two_clusters_get_different_ports() {
        let [first, second] = [cluster_base().unwrap(), cluster_base().unwrap()];
        assert!(first.abs_diff(second) >= CLUSTER_SPAN);
    }
}
