//! The header of HAProxy's PROXY protocol, versions 1 and 2, in which a load balancer names the client that it has
//! connected for.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::Malformed;

const TEXT_SIGNATURE: &[u8] = b"PROXY ";
const BINARY_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The maximum length of a version 1 header, including the line ending, as the protocol defines it.
const TEXT_LENGTH_MAX: usize = 107;
/// The signature, the command, the address family, and the length of the rest.
const BINARY_HEAD_LENGTH: usize = 16;
/// The longest PROXY header accepted. Version 2 allows 64 KiB, but its extensions take a few hundred bytes at most.
pub const LENGTH_MAX: usize = 4_096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The client's address. `None` if it has no IP address, or for the proxy's own connections, such as health checks.
    pub client: Option<SocketAddr>,
    pub length: usize,
}

/// Reads the header at the start of a connection. None: it is not complete yet.
pub fn parse(bytes: &[u8]) -> Result<Option<Header>, Malformed> {
    let begins_with = |signature: &[u8]| bytes.iter().zip(signature).all(|(a, b)| a == b);
    if begins_with(TEXT_SIGNATURE) {
        text(bytes)
    } else if begins_with(BINARY_SIGNATURE) {
        binary(bytes)
    } else {
        Err(Malformed("the connection begins with other data"))
    }
}

fn text(bytes: &[u8]) -> Result<Option<Header>, Malformed> {
    let allowed = &bytes[..bytes.len().min(TEXT_LENGTH_MAX)];
    let Some(end) = allowed.windows(2).position(|it| it == b"\r\n") else {
        return if allowed.len() < TEXT_LENGTH_MAX {
            Ok(None)
        } else {
            Err(Malformed("the header is too long"))
        };
    };
    let line = String::from_utf8_lossy(&bytes[..end]);
    let client = match line.split(' ').collect::<Vec<_>>()[..] {
        [_, "UNKNOWN", ..] => None,
        [_, family, source, destination, port, destination_port] => {
            let source = text_address(family, source, port);
            let valid = text_address(family, destination, destination_port).and(source);
            Some(valid.ok_or(Malformed("the header has an invalid address"))?)
        }
        _ => return Err(Malformed("the header has the wrong number of fields")),
    };
    let length = end + 2;
    Ok(Some(Header { client, length }))
}

fn text_address(family: &str, address: &str, port: &str) -> Option<SocketAddr> {
    let address = match family {
        "TCP4" => IpAddr::V4(address.parse().ok()?),
        "TCP6" => IpAddr::V6(address.parse().ok()?),
        _ => return None,
    };
    Some(SocketAddr::new(address.to_canonical(), port.parse().ok()?))
}

fn binary(bytes: &[u8]) -> Result<Option<Header>, Malformed> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    let Some(&[.., command, family, high, low]) = bytes.first_chunk::<BINARY_HEAD_LENGTH>() else {
        return Ok(None);
    };
    if command != LOCAL && command != PROXY {
        return Err(Malformed("the header has an unknown version or command"));
    }
    let length = BINARY_HEAD_LENGTH + usize::from(u16::from_be_bytes([high, low]));
    if length > LENGTH_MAX {
        return Err(Malformed("the header is too long"));
    }
    let Some(body) = bytes.get(BINARY_HEAD_LENGTH..length) else {
        return Ok(None);
    };
    let short = Malformed("the header is too short for its addresses");
    let client = match (command, family) {
        // The address family is unspecified, or is a Unix socket.
        (LOCAL, _) | (_, 0x00 | 0x31) => None,
        (_, 0x11) => Some(source::<4, Ipv4Addr>(body).ok_or(short)?),
        (_, 0x21) => Some(source::<16, Ipv6Addr>(body).ok_or(short)?),
        _ => return Err(Malformed("the header names a protocol other than TCP")),
    };
    Ok(Some(Header { client, length }))
}

/// Reads the source address. The body has both addresses first, then both ports.
fn source<const N: usize, A: From<[u8; N]> + Into<IpAddr>>(body: &[u8]) -> Option<SocketAddr> {
    let address: IpAddr = A::from(*body.first_chunk::<N>()?).into();
    let &[high, low, _, _] = body.get(2 * N..)?.first_chunk::<4>()?;
    let port = u16::from_be_bytes([high, low]);
    Some(SocketAddr::new(address.to_canonical(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version_2(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        let length = u16::try_from(body.len()).unwrap().to_be_bytes();
        [BINARY_SIGNATURE, &[command, family], &length, body].concat()
    }

    #[test]
    fn a_proxy_header_is_parsed_only_once_it_is_complete() {
        let four = [192, 0, 2, 7, 10, 0, 0, 1, 0x30, 0x39, 0, 80];
        let with_extension = [&four[..], &[0x04, 0, 2, 0, 0]].concat();
        let six: Ipv6Addr = "2001:db8::7".parse().unwrap();
        let six = [&six.octets()[..], &[0; 16], &[0, 9, 0, 80]].concat();
        for (bytes, client) in [
            (
                b"PROXY TCP4 192.0.2.7 10.0.0.1 9 80\r\n".to_vec(),
                "192.0.2.7:9",
            ),
            (
                b"PROXY TCP6 2001:db8::7 ::1 9 80\r\n".to_vec(),
                "[2001:db8::7]:9",
            ),
            (
                b"PROXY TCP6 ::ffff:192.0.2.7 ::1 9 80\r\n".to_vec(),
                "192.0.2.7:9",
            ),
            (b"PROXY UNKNOWN\r\n".to_vec(), ""),
            (version_2(0x21, 0x11, &four), "192.0.2.7:12345"),
            (version_2(0x21, 0x11, &with_extension), "192.0.2.7:12345"),
            (version_2(0x21, 0x21, &six), "[2001:db8::7]:9"),
            (version_2(0x20, 0x11, &four), ""),
            (version_2(0x21, 0x00, &[]), ""),
        ] {
            let (client, length) = (client.parse().ok(), bytes.len());
            assert_eq!(parse(&bytes), Ok(Some(Header { client, length })));
            for cut in 0..length {
                assert_eq!(parse(&bytes[..cut]), Ok(None), "{client:?} at {cut}");
            }
        }
    }

    #[test]
    fn invalid_proxy_headers_are_refused() {
        for bytes in [
            b"GET / HTTP/1.1".to_vec(),
            b"PROXY \r\n".to_vec(),
            b"PROXY TCP4 ::1 ::1 9 80\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.7 10.0.0.1 65536 80\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.7 x 9 80\r\n".to_vec(),
            [TEXT_SIGNATURE, &[b'x'; TEXT_LENGTH_MAX]].concat(),
            version_2(0x31, 0x11, &[0; 12]),
            version_2(0x21, 0x11, &[0; 11]),
            version_2(0x21, 0x12, &[0; 12]),
            version_2(0x21, 0x11, &[0; LENGTH_MAX])[..BINARY_HEAD_LENGTH].to_vec(),
        ] {
            assert!(parse(&bytes).is_err(), "{}", bytes.escape_ascii());
        }
    }
}
