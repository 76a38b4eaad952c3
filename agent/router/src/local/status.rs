//! SHOW STATUS: `Ssl_cipher` and `Ssl_version` describe the client's connection to the router, not the router's to the
//! server.

use rustls::ProtocolVersion;
use vt_wire::PayloadReader;
use vt_wire::packet::put_packet;
use vt_wire::reader::put_lenenc_bytes;

use super::LocalReply;
use crate::backend::renamed::{binary_lead, packets};
use crate::backend::{Failure, Request};
use crate::execute::Executor;
use crate::net::socket::Channel;
use crate::observe::metrics::QueryKind;

pub async fn show_status(
    executor: &mut Executor<'_>,
    request: &mut Request,
    kind: QueryKind,
) -> Result<LocalReply, Failure> {
    let (_, answer) = executor.run_kept(request, kind).await?;
    let lead = request.prepared.map_or(0, |_| binary_lead(2));
    let mut out = Vec::new();
    for (sequence, payload) in packets(&answer) {
        let row = own_status(executor.client, payload, lead);
        put_packet(&mut out, sequence, row.as_deref().unwrap_or(payload));
    }
    Ok(LocalReply::Packets(out))
}

/// The replacement row for the client, if this packet is the `Ssl_cipher` or `Ssl_version` row.
fn own_status(client: &Channel, payload: &[u8], lead: usize) -> Option<Vec<u8>> {
    let name = PayloadReader::new(payload.get(lead..)?)
        .lenenc_bytes()
        .ok()?;
    let tls = client.tls();
    let value = match name {
        b"Ssl_cipher" => tls
            .and_then(|it| it.negotiated_cipher_suite()?.suite().as_str())
            .map(cipher_name),
        b"Ssl_version" => tls
            .and_then(|it| it.protocol_version())
            .map(|version| match version {
                ProtocolVersion::TLSv1_2 => "TLSv1.2".to_owned(),
                _ => "TLSv1.3".to_owned(),
            }),
        _ => return None,
    };
    let mut row = payload[..lead].to_vec();
    put_lenenc_bytes(&mut row, name);
    put_lenenc_bytes(&mut row, value.unwrap_or_default().as_bytes());
    Some(row)
}

/// Converts a cipher suite's name to OpenSSL's form, which MySQL shows.
fn cipher_name(name: &str) -> String {
    match name.strip_prefix("TLS13_") {
        Some(rest) => format!("TLS_{rest}"),
        None => name
            .trim_start_matches("TLS_")
            .replace("WITH_", "")
            .replace("AES_", "AES")
            .replace("POLY1305_SHA256", "POLY1305")
            .replace('_', "-"),
    }
}
