//! Tickets let a browser act for the holder of a certificate for a few hours. The holder signs the expiry time with its
//! key. Any coordinator can verify that against its CAs, and stores only which tickets are revoked.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use rustls::{crypto::aws_lc_rs, pki_types::CertificateDer};

use crate::{
    files::{Loaded, unix_now_s},
    role::{Identity, Leaf, id_of},
};

/// The lifetime of a ticket (a browser's login to the console): 12 hours, or one work shift.
pub const LASTS_S: i64 = 12 * 3_600;
/// How far the clock of the host that signed a console ticket may be ahead of ours.
const SKEW_S: i64 = 600;
/// The maximum remaining lifetime of a ticket that is accepted.
pub const LASTS_S_MAX: i64 = LASTS_S + SKEW_S;
/// The size limit of a ticket, which must fit in a cookie.
const BYTES_MAX: usize = 4_000;

/// The text that a ticket signs. It cannot be confused with anything that a TLS handshake signs.
fn message(ends_unix_s: i64) -> String {
    format!("vitrail console ticket 1, until {ends_unix_s}")
}

/// The holder and id of a console ticket. The id hashes the expiry and signer, as one ticket has many valid encodings.
fn identity(ends_unix_s: i64, signer: &[u8]) -> Option<Identity> {
    let holder = Leaf::read(signer).ok()?.identity;
    let link = format!("{}, of {}", message(ends_unix_s), holder.id);
    Some(Identity {
        link: Some(id_of(link.as_bytes())),
        ..holder
    })
}

/// The holder and id that a ticket claims. Nothing is verified.
pub fn describe(ticket: &str) -> Option<Identity> {
    let mut parts = ticket.split('.');
    let ends = parts.next()?.parse().ok()?;
    identity(ends, &BASE64.decode(parts.nth(1)?).ok()?)
}

impl Loaded {
    /// Creates a ticket for this certificate's holder. Returns `None` if its key cannot sign.
    pub fn ticket(&self) -> Option<String> {
        self.ticket_until(unix_now_s() + LASTS_S)
    }

    fn ticket_until(&self, ends: i64) -> Option<String> {
        let schemes = aws_lc_rs::default_provider()
            .signature_verification_algorithms
            .supported_schemes();
        let own = self
            .client
            .client_auth_cert_resolver
            .resolve(&[], &schemes)?;
        let signature = own
            .key
            .choose_scheme(&schemes)?
            .sign(message(ends).as_bytes())
            .ok()?;
        let mut parts = vec![ends.to_string(), BASE64.encode(signature)];
        parts.extend(own.cert.iter().map(|it| BASE64.encode(it)));
        Some(parts.join("."))
    }

    /// The signer of a ticket, if the ticket has not expired or been revoked, and the signer's certificate is accepted.
    pub fn holder_of(&self, ticket: &str) -> Option<Identity> {
        let mut parts = ticket.split('.');
        let ends: i64 = parts.next()?.parse().ok()?;
        if ticket.len() > BYTES_MAX || !(0..=LASTS_S_MAX).contains(&ends.checked_sub(unix_now_s())?)
        {
            return None;
        }
        let signature = BASE64.decode(parts.next()?).ok()?;
        let chain = parts
            .map(|it| BASE64.decode(it).ok().map(CertificateDer::from))
            .collect::<Option<Vec<_>>>()?;
        let leaf = chain.first().filter(|_| self.accepts(&chain))?;
        let signer = webpki::EndEntityCert::try_from(leaf).ok()?;
        let mut algorithms = aws_lc_rs::default_provider()
            .signature_verification_algorithms
            .all
            .iter();
        algorithms.find(|it| {
            signer
                .verify_signature(**it, message(ends).as_bytes(), &signature)
                .is_ok()
        })?;
        let holder = identity(ends, leaf)?;
        (!self.revoked.contains(holder.link.as_ref()?)).then_some(holder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Ca;

    #[test]
    fn only_an_unexpired_browser_login_token_signed_by_a_trusted_certificate_is_accepted() {
        let (ca, other, dir) = (Ca::new(), Ca::new(), tempfile::tempdir().unwrap());
        let holder = |ca: &Ca, role, seconds| {
            ca.leaf(role, "x", &[], seconds)
                .write(dir.path(), &[ca])
                .load()
                .unwrap()
        };
        let (server, operator) = (
            holder(&ca, "coordinator", 600),
            holder(&ca, "operator", 600),
        );
        let good = operator.ticket().unwrap();
        assert_eq!(
            server.holder_of(&good).unwrap().id,
            operator.leaf.identity.id
        );
        let viewer = holder(&ca, "viewer", 600).ticket().unwrap();
        for (what, ticket) in [
            ("empty", String::new()),
            ("over", operator.ticket_until(unix_now_s() - 5).unwrap()),
            (
                "too long",
                operator.ticket_until(unix_now_s() + 2 * LASTS_S).unwrap(),
            ),
            (
                "another time",
                format!("{}.{}", unix_now_s() + 60, good.split_once('.').unwrap().1),
            ),
            (
                "another's certificate",
                format!(
                    "{}.{}",
                    viewer.rsplit_once('.').unwrap().0,
                    good.rsplit_once('.').unwrap().1
                ),
            ),
            (
                "another CA",
                holder(&other, "operator", 600).ticket().unwrap(),
            ),
            ("expired", holder(&ca, "operator", -60).ticket().unwrap()),
        ] {
            assert_eq!(server.holder_of(&ticket), None, "{what}");
        }
    }

    #[test]
    fn a_revoked_browser_login_token_is_refused_in_every_encoding() {
        let (ca, dir) = (Ca::new(), tempfile::tempdir().unwrap());
        let holder = |role| {
            ca.leaf(role, "x", &[], 600)
                .write(dir.path(), &[&ca])
                .load()
                .unwrap()
        };
        let (server, operator, ends) =
            (holder("coordinator"), holder("operator"), unix_now_s() + 60);
        let [first, signed_again, later] =
            [ends, ends, ends + 1].map(|it| operator.ticket_until(it).unwrap());
        let padded = format!("+0{first}");
        assert!(server.holder_of(&padded).is_some());

        let link = describe(&first).unwrap().link.unwrap();
        server.revoked.replace([link.to_string()].into());
        for ticket in [&first, &signed_again, &padded] {
            assert_eq!(server.holder_of(ticket), None);
        }
        assert!(server.holder_of(&later).is_some());

        server
            .revoked
            .replace([operator.leaf.identity.id.to_string()].into());
        assert_eq!(server.holder_of(&later), None);
    }
}
