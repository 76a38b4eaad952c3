//! Ports for the coordinators of a test.

use std::net::SocketAddr;

use tokio::net::TcpSocket;

/// Ports that stay reserved until the process ends. A port that was merely seen free can go to another test's connection before the
/// coordinator listens on it. Linux lets a listener share the port of a socket that is bound with SO_REUSEADDR and does not listen.
pub fn free_ports(count: usize) -> Vec<SocketAddr> {
    let reserve = |_| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Box::leak(Box::new(socket)).local_addr().unwrap()
    };
    (0..count).map(reserve).collect()
}
