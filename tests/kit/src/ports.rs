//! Reserves ports for the servers that a test starts, until the test's process ends. A port that was only seen to be
//! free could go to another test, or to an outgoing connection, before the server listens on it.

use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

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

/// Reserves the port of a server that has just ended, for its restart.
pub(crate) fn keep(port: u16) {
    std::mem::forget(bind(port));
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
}
