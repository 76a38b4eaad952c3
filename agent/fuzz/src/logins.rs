//! Checks the packets of the connection phase: parsing, writing and parsing again gives the same value.

use vt_wire::auth::Nonce;
use vt_wire::handshake::{
    AuthPacket, ChangeUser, ClientFirst, Greeting, HandshakeResponse, encode_auth_more_data,
    encode_auth_switch, parse_client_first,
};
use vt_wire::response::ErrPacket;
use vt_wire::{Capabilities, Malformed};

use crate::choices::Choices;

/// Parses arbitrary bytes as each kind of packet of the connection phase.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    // Always offer PROTOCOL_41: no connection works without it.
    let offered = choices.capabilities() | Capabilities::PROTOCOL_41;
    let packet = choices.rest();
    greeting(packet);
    client_first(packet, offered);
    auth_packet(packet);
    change_user(packet);
}

fn greeting(packet: &[u8]) {
    if let Ok(greeting) = Greeting::parse(packet) {
        assert_eq!(Greeting::parse(&greeting.encode()), Ok(greeting));
    }
}

fn client_first(packet: &[u8], offered: Capabilities) {
    match parse_client_first(packet, offered) {
        Err(Malformed(_)) => {}
        Ok(ClientFirst::WantsTls(capabilities)) => {
            assert!(offered.contains(capabilities));
            let request = HandshakeResponse {
                capabilities: capabilities | Capabilities::SSL,
                ..HandshakeResponse::default()
            };
            let again = parse_client_first(&request.encode_ssl_request(), offered);
            assert_eq!(again, Ok(ClientFirst::WantsTls(capabilities)));
        }
        Ok(ClientFirst::Response(response)) => {
            assert!(offered.contains(response.capabilities));
            let again = parse_client_first(&response.encode(), offered);
            let expected = without_what_was_not_offered(*response);
            assert_eq!(again, Ok(ClientFirst::Response(Box::new(expected))));
        }
    }
}

/// Drops fields whose capability is off (they are parsed, not written), and cuts `auth_response` to fit its encoding.
fn without_what_was_not_offered(mut response: HandshakeResponse) -> HandshakeResponse {
    let has = |flag| response.capabilities.contains(flag);
    let proof = &mut response.auth_response;
    if has(Capabilities::PLUGIN_AUTH_LENENC_CLIENT_DATA) {
        // A length-encoded `auth_response` may have any length.
    } else if has(Capabilities::SECURE_CONNECTION) {
        proof.truncate(usize::from(u8::MAX));
    } else if let Some(end) = proof.iter().position(|byte| *byte == 0) {
        proof.truncate(end);
    }
    if !has(Capabilities::CONNECT_WITH_DB) {
        response.database.clear();
    }
    if !has(Capabilities::PLUGIN_AUTH) {
        response.auth_plugin.clear();
    }
    if !has(Capabilities::CONNECT_ATTRS) {
        response.attributes.clear();
    }
    if !has(Capabilities::ZSTD_COMPRESSION) {
        response.zstd_level = 0;
    }
    response
}

fn auth_packet(packet: &[u8]) {
    match AuthPacket::parse(packet) {
        Ok(AuthPacket::MoreData(data)) => assert_eq!(encode_auth_more_data(data), packet),
        Ok(AuthPacket::Switch { plugin, nonce }) => {
            if let Ok(nonce) = Nonce::try_from(nonce) {
                let again = encode_auth_switch(plugin, &nonce);
                let expected = AuthPacket::Switch {
                    plugin,
                    nonce: &nonce,
                };
                assert_eq!(AuthPacket::parse(&again), Ok(expected));
            }
        }
        Ok(AuthPacket::Err(payload)) => {
            assert_eq!(payload, packet);
            let _ = ErrPacket::parse(payload);
        }
        Ok(AuthPacket::Ok) | Err(Malformed(_)) => {}
    }
}

fn change_user(arguments: &[u8]) {
    let Ok(change) = ChangeUser::parse(arguments) else {
        return;
    };
    let again = encode_change_user(&change);
    assert_eq!(ChangeUser::parse(&again), Ok(change));
}

/// Encodes COM_CHANGE_USER as a client would. The router never sends one, so it has no such encoder.
fn encode_change_user(change: &ChangeUser) -> Vec<u8> {
    let response_length = [change.auth_response.len() as u8];
    let mut out = [
        &change.user[..],
        &[0],
        &response_length,
        &change.auth_response,
        &change.database,
        &[0],
    ]
    .concat();
    if let Some(collation) = change.collation {
        out.extend_from_slice(&collation.to_le_bytes());
        out.extend_from_slice(&change.auth_plugin);
        out.push(0);
    }
    out
}
