//! Logins that authenticate by other means than the scramble in the first handshake response.

use std::io::{Read, Write};
use std::net::TcpStream;

use mysql_async::prelude::Queryable;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use vt_router::Credentials;
use vt_router::net::server_tls::ServerTls;
use vt_wire::Capabilities;
use vt_wire::auth::{
    CACHING_SHA2_PLUGIN, CLEAR_PLUGIN, FAST_AUTH_OK, FULL_AUTH_NEEDED, scramble_sha2,
};
use vt_wire::handshake::{AuthPacket, Greeting, HandshakeResponse};
use vt_wire::packet::{HEADER_LENGTH, put_packet, whole};
use vt_wire::response::ErrPacket;

use crate::raw::{NEW, RawClient};
use crate::server::{Mysqld, TestRouter, code};

const ACCESS_DENIED: u16 = 1045;
const DATABASE_ACCESS_DENIED: u16 = 1044;

fn response(auth_response: Vec<u8>, plugin: &[u8]) -> HandshakeResponse {
    HandshakeResponse {
        capabilities: NEW,
        max_packet_size: 1 << 24,
        collation: 45,
        user: b"app".to_vec(),
        auth_response,
        database: b"shop".to_vec(),
        auth_plugin: plugin.to_vec(),
        ..HandshakeResponse::default()
    }
}

fn read_packet(stream: &mut impl Read, input: &mut Vec<u8>) -> (u8, Vec<u8>) {
    loop {
        if let Some(found) = whole(input, usize::MAX).unwrap() {
            let payload = input[HEADER_LENGTH..found.wire_length].to_vec();
            input.drain(..found.wire_length);
            return (found.last_sequence, payload);
        }
        let mut buffer = [0; 4096];
        let length = stream.read(&mut buffer).unwrap();
        assert!(length > 0, "the router closed the connection");
        input.extend_from_slice(&buffer[..length]);
    }
}

fn write_packet(stream: &mut impl Write, sequence: u8, payload: &[u8]) {
    let mut wire = Vec::new();
    put_packet(&mut wire, sequence, payload);
    stream.write_all(&wire).unwrap();
    stream.flush().unwrap();
}

type Protected = StreamOwned<ClientConnection, TcpStream>;

/// Sends the first packet of a login over TLS; the response is made from the greeting.
fn begin_under_tls(
    port: u16,
    input: &mut Vec<u8>,
    respond: impl Fn(&Greeting) -> HandshakeResponse,
) -> Protected {
    let mut plain = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let (_, greeting) = read_packet(&mut plain, input);
    let mut response = respond(&Greeting::parse(&greeting).unwrap());
    response.capabilities = NEW.with(Capabilities::SSL);
    write_packet(&mut plain, 1, &response.encode_ssl_request());
    // The router's certificate has no host name, so it is not verified.
    let config = ServerTls::encrypt().unwrap().config().unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    let tls = ClientConnection::new(config, name).unwrap();
    let mut stream = StreamOwned::new(tls, plain);
    write_packet(&mut stream, 2, &response.encode());
    stream
}

/// Logs in over TLS with a wrong scramble, then with the cleartext password. Returns the last packet.
fn login_in_full(port: u16, password: &[u8]) -> Vec<u8> {
    let mut input = Vec::new();
    let mut stream = begin_under_tls(port, &mut input, |greeting| {
        let scramble = scramble_sha2(b"something else", &greeting.nonce);
        response(scramble, b"caching_sha2_password")
    });
    let (sequence, packet) = read_packet(&mut stream, &mut input);
    assert_eq!(packet, [1, FULL_AUTH_NEEDED]);
    write_packet(&mut stream, sequence + 1, &[password, b"\0"].concat());
    read_packet(&mut stream, &mut input).1
}

#[tokio::test(flavor = "multi_thread")]
async fn full_authentication_over_tls_checks_the_cleartext_password() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.tls = Some(server.tls(None)));
    let port = router.handle.local_address().port();
    assert_eq!(login_in_full(port, b"secret")[0], 0);
    let refused = login_in_full(port, b"wrong");
    assert_eq!(ErrPacket::parse(&refused).unwrap().code, ACCESS_DENIED);
}

/// The client sends the password either at once, as the `mysql` client does, or when the router asks for it.
#[tokio::test(flavor = "multi_thread")]
async fn the_cleartext_plugin_works_over_tls() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.tls = Some(server.tls(None)));
    let port = router.handle.local_address().port();
    for password in [&b"secret\0"[..], b"wrong\0"] {
        for at_once in [true, false] {
            let mut input = Vec::new();
            let first = if at_once { password } else { b"" };
            let mut stream =
                begin_under_tls(port, &mut input, |_| response(first.to_vec(), CLEAR_PLUGIN));
            let (sequence, mut packet) = read_packet(&mut stream, &mut input);
            if !at_once {
                let asked = AuthPacket::parse(&packet).unwrap();
                assert!(
                    matches!(
                        asked,
                        AuthPacket::Switch {
                            plugin: CLEAR_PLUGIN,
                            ..
                        }
                    ),
                    "{asked:?}"
                );
                write_packet(&mut stream, sequence + 1, password);
                packet = read_packet(&mut stream, &mut input).1;
            }
            match AuthPacket::parse(&packet).unwrap() {
                AuthPacket::Ok => assert_eq!(password, b"secret\0"),
                AuthPacket::Err(packet) => {
                    assert_eq!(ErrPacket::parse(packet).unwrap().code, ACCESS_DENIED);
                    assert_eq!(password, b"wrong\0");
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

/// Anybody could read a cleartext password, so the router asks for a scramble and accepts nothing else, as MySQL does.
#[tokio::test(flavor = "multi_thread")]
async fn the_cleartext_plugin_without_tls_is_switched_to_a_scramble() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let port = router.handle.local_address().port();
    for scrambles in [true, false] {
        let password = b"secret\0".to_vec();
        let mut client = RawClient::open(port, NEW);
        client.read_packet().unwrap();
        client.write_packet(1, &response(password.clone(), CLEAR_PLUGIN).encode());
        let (sequence, packet) = client.read_packet().unwrap();
        let asked = AuthPacket::parse(&packet).unwrap();
        let AuthPacket::Switch {
            plugin: CACHING_SHA2_PLUGIN,
            nonce,
        } = asked
        else {
            panic!("{asked:?}");
        };
        if !scrambles {
            client.write_packet(sequence + 1, &password);
            let (_, packet) = client.read_packet().unwrap();
            assert_eq!(ErrPacket::parse(&packet).unwrap().code, ACCESS_DENIED);
            continue;
        }
        client.write_packet(sequence + 1, &scramble_sha2(b"secret", nonce));
        let (_, packet) = client.read_packet().unwrap();
        let told = AuthPacket::parse(&packet).unwrap();
        assert_eq!(told, AuthPacket::MoreData(&[FAST_AUTH_OK]));
        let (_, packet) = client.read_packet().unwrap();
        assert_eq!(AuthPacket::parse(&packet).unwrap(), AuthPacket::Ok);
    }
}

/// Some clients treat the NUL after the nonce of an auth switch request as part of the nonce.
#[tokio::test(flavor = "multi_thread")]
async fn a_scramble_that_includes_the_nonces_trailing_nul_is_accepted() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let port = router.handle.local_address().port();
    for password in [&b"secret"[..], b"wrong"] {
        let mut client = RawClient::open(port, NEW);
        client.read_packet().unwrap();
        client.write_packet(1, &response(Vec::new(), b"sha256_password").encode());
        let (sequence, packet) = client.read_packet().unwrap();
        let AuthPacket::Switch { nonce, .. } = AuthPacket::parse(&packet).unwrap() else {
            panic!("no switch: {packet:?}");
        };
        let whole = [nonce, &[0]].concat();
        client.write_packet(sequence + 1, &scramble_sha2(password, &whole));
        let (_, packet) = client.read_packet().unwrap();
        if password == b"wrong" {
            assert_eq!(ErrPacket::parse(&packet).unwrap().code, ACCESS_DENIED);
            continue;
        }
        // The first packet said that the scramble was right. The OK follows it.
        let (_, packet) = client.read_packet().unwrap();
        assert_eq!(AuthPacket::parse(&packet).unwrap(), AuthPacket::Ok);
    }
}

/// The error names the client's user, not the router's account on the server.
#[tokio::test(flavor = "multi_thread")]
async fn access_denied_to_a_database_names_the_clients_user() {
    let server = Mysqld::start().await;
    let mut admin = server.admin().await;
    for sql in [
        "CREATE USER narrow@'%' IDENTIFIED BY 'router-password'",
        "GRANT ALL ON shop.* TO narrow@'%'",
    ] {
        admin.query_drop(sql).await.unwrap();
    }
    let router = TestRouter::start(&server, |config| {
        config.backend = Credentials {
            user: "narrow".to_owned(),
            password: "router-password".into(),
        };
    });
    let refused = |result: Result<(), mysql_async::Error>| {
        let told = result.as_ref().unwrap_err().to_string();
        assert!(told.contains("'app'") && told.contains("'mysql'"), "{told}");
        assert_eq!(code(result), DATABASE_ACCESS_DENIED);
    };
    // The driver queries variables right after the login, so connecting already fails.
    let fresh = mysql_async::Conn::new(router.options("mysql")).await;
    refused(fresh.map(drop));
    let mut other = router.connect().await;
    other.query_drop("USE mysql").await.unwrap();
    refused(other.query_drop("SELECT 1").await);
}
