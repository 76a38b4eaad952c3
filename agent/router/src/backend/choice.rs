//! Chooses the replica for a session's reads: the least loaded one, in the router's own cell if possible. The session
//! stays on that replica while it is usable, so that its reads do not go back in time.
//!
//! The caller decides which replicas are usable.

use vt_proto::topology::Endpoint;

/// A replica that may answer.
#[derive(Debug, Clone, Copy)]
pub struct Candidate<'a> {
    pub endpoint: &'a Endpoint,
    /// Whether the replica is in the router's cell.
    pub is_near: bool,
    /// How many statements this router thread has running on the replica or waiting for a connection to it.
    pub load: usize,
}

/// Chooses a replica for a session that last used `kept`. Ties are broken by the session id.
pub fn choose<'a>(
    candidates: &[Candidate<'a>],
    kept: Option<&Endpoint>,
    session: u64,
) -> Option<&'a Endpoint> {
    let rank = |it: &Candidate<'_>| (!it.is_near, it.load);
    let best = candidates.iter().map(rank).min()?;
    let same = candidates
        .iter()
        .find(|it| Some(it.endpoint) == kept && it.is_near != best.0);
    if let Some(same) = same {
        return Some(same.endpoint);
    }
    let equal: Vec<_> = candidates.iter().filter(|it| rank(it) == best).collect();
    let index = session.checked_rem(equal.len() as u64)?;
    Some(equal[index as usize].endpoint)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A replica's name, whether it is in the router's cell, and its load.
    type Given = (&'static str, bool, usize);
    /// The usable replicas, the session's previous replica, the session id, and the expected choice.
    type Case = (
        &'static [Given],
        Option<&'static str>,
        u64,
        Option<&'static str>,
    );

    const CASES: &[Case] = &[
        (&[], Some("a"), 7, None),
        // A replica in the router's cell wins even if it is busier.
        (&[("a", false, 0), ("b", true, 9)], None, 0, Some("b")),
        (&[("a", true, 3), ("b", true, 2)], None, 0, Some("b")),
        // Ties are broken by the session id.
        (&[("a", true, 1), ("b", true, 1)], None, 5, Some("b")),
        // The session keeps its replica, unless that is no longer usable.
        (&[("a", true, 0), ("b", true, 9)], Some("b"), 0, Some("b")),
        (&[("a", true, 5)], Some("b"), 0, Some("a")),
        // The session keeps a replica in another cell only while its own cell has none.
        (&[("a", false, 0), ("b", false, 9)], Some("b"), 0, Some("b")),
        (&[("a", true, 9), ("b", false, 0)], Some("b"), 0, Some("a")),
    ];

    fn endpoint(host: &str) -> Endpoint {
        Endpoint {
            host: host.to_owned(),
            port: 3306,
        }
    }

    #[test]
    fn replicas_are_chosen_by_cell_and_then_by_load() {
        for (given, kept, session, expected) in CASES {
            let endpoints: Vec<_> = given.iter().map(|(name, ..)| endpoint(name)).collect();
            let candidates: Vec<_> = endpoints
                .iter()
                .zip(*given)
                .map(|(endpoint, (_, is_near, load))| Candidate {
                    endpoint,
                    is_near: *is_near,
                    load: *load,
                })
                .collect();
            let kept_at = kept.map(endpoint);
            let chosen = choose(&candidates, kept_at.as_ref(), *session);
            let chosen = chosen.map(|it| it.host.as_str());
            assert_eq!(chosen, *expected, "{given:?} {kept:?} {session}");
        }
    }
}
