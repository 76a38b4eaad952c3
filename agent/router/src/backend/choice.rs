//! Chooses the replica for a session's reads: the least loaded one, in the router's own cell unless that is much busier
//! than another. The session leaves a usable replica only for a nearer one that does not lag more, so that its reads
//! do not go back in time.
//!
//! The caller decides which replicas are usable.

use vt_proto::{ids::CellName, routing::RoutingSnapshot, topology::Endpoint};

/// A few statements at a time are no reason to pay for traffic between cells.
const SPILL_MARGIN: usize = 2;
/// Smaller lags come and go too quickly to be compared. It is one of the steps at which routers hear of a change.
const CURRENT_BELOW_MS: u64 = 500;

/// Where a replica is, seen from the router. The best comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Distance {
    OwnCell,
    OtherCell,
    /// It is in another region. Where regions are not named: its cell or the router's is excluded.
    Far,
    Drained,
}

impl Distance {
    pub fn between(
        snapshot: &RoutingSnapshot,
        router: Option<&CellName>,
        replica: &CellName,
    ) -> Self {
        let is_excluded = |cell| snapshot.cell_policy(cell).is_some_and(|it| it.is_excluded);
        let region = |cell| {
            snapshot
                .cell_policy(cell)
                .map(|it| &it.region)
                .filter(|it| !it.is_empty())
        };
        let is_far = || match router.and_then(region).zip(region(replica)) {
            Some((own, other)) => own != other,
            None => is_excluded(replica) || router.is_some_and(is_excluded),
        };
        if snapshot
            .cell_policy(replica)
            .is_some_and(|it| it.is_drained)
        {
            Self::Drained
        } else if router == Some(replica) {
            Self::OwnCell
        } else if is_far() {
            Self::Far
        } else {
            Self::OtherCell
        }
    }
}

/// A replica that may answer.
#[derive(Debug, Clone, Copy)]
pub struct Candidate<'a> {
    pub endpoint: &'a Endpoint,
    pub distance: Distance,
    /// How many statements this router thread has running on the replica or waiting for a connection to it.
    pub load: usize,
    pub lag_ms: Option<u64>,
}

impl Candidate<'_> {
    /// One whose lag is unknown may be behind any other.
    fn is_as_current_as(&self, other: &Self) -> bool {
        let allowed = other.lag_ms.unwrap_or(u64::MAX).max(CURRENT_BELOW_MS - 1);
        self.lag_ms.unwrap_or(u64::MAX) <= allowed
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice<'a> {
    pub endpoint: &'a Endpoint,
    /// The session left the router's cell because of load. One that left because of a failure returns when it can.
    pub has_spilled: bool,
}

/// Chooses a replica for a session whose last choice was `kept`. Ties are broken by the session id.
/// `is_bound`: the session would lose its variables or locks with its connection.
pub fn choose<'a>(
    mut candidates: Vec<Candidate<'a>>,
    kept: Option<Choice<'_>>,
    session: u64,
    is_bound: bool,
) -> Option<Choice<'a>> {
    let same = kept.and_then(|kept| {
        candidates
            .iter()
            .copied()
            .find(|it| it.endpoint == kept.endpoint)
    });
    candidates.retain(|it| same.is_none_or(|same| it.is_as_current_as(&same)));
    let rank = |it: &Candidate<'_>| (it.distance, it.load);
    let nearest = candidates.iter().map(rank).min()?;
    if let Some((kept, same)) = kept.zip(same)
        && (is_bound
            || same.distance == nearest.0
            || kept.has_spilled && same.distance == Distance::OtherCell)
    {
        let endpoint = same.endpoint;
        return Some(Choice {
            endpoint,
            has_spilled: kept.has_spilled,
        });
    }
    let relieves =
        |it: &(Distance, usize)| it.0 == Distance::OtherCell && nearest.1 > 2 * it.1 + SPILL_MARGIN;
    let spill = candidates.iter().map(rank).filter(relieves).min();
    let best = spill.unwrap_or(nearest);
    let equal: Vec<_> = candidates.iter().filter(|it| rank(it) == best).collect();
    let index = session.checked_rem(equal.len() as u64)?;
    Some(Choice {
        endpoint: equal[index as usize].endpoint,
        has_spilled: spill.is_some(),
    })
}

#[cfg(test)]
mod tests {
    use super::Distance::{Drained, Far, OtherCell as Other, OwnCell as Own};
    use super::*;

    /// The distance and load of the usable replicas a, b and so on, the session's previous choice, the session id, and
    /// the expected choice. A capital letter is a choice because of load.
    type Case = (
        &'static [(Distance, usize)],
        Option<char>,
        u64,
        Option<char>,
    );

    const CASES: &[Case] = &[
        (&[], Some('a'), 7, None),
        (&[(Own, 3), (Own, 2)], None, 0, Some('b')),
        // Ties are broken by the session id.
        (&[(Own, 1), (Own, 1)], None, 5, Some('b')),
        // A replica in the router's cell wins unless it is much busier.
        (&[(Other, 0), (Own, 2)], None, 0, Some('b')),
        (&[(Other, 4), (Own, 10)], None, 0, Some('b')),
        (&[(Other, 4), (Own, 11)], None, 0, Some('A')),
        (&[(Far, 0), (Own, 99)], None, 0, Some('b')),
        (&[(Far, 0), (Other, 99)], None, 0, Some('b')),
        // The session keeps its replica, unless that is no longer usable.
        (&[(Own, 0), (Own, 9)], Some('b'), 0, Some('b')),
        (&[(Other, 0), (Own, 99)], Some('b'), 0, Some('b')),
        (&[(Own, 0), (Other, 9)], Some('B'), 0, Some('B')),
        (&[(Own, 5)], Some('B'), 0, Some('a')),
        // After a failure, it returns to the router's cell.
        (&[(Other, 0), (Other, 9)], Some('b'), 0, Some('b')),
        (&[(Own, 2), (Other, 0)], Some('b'), 0, Some('a')),
        // A drained cell is the last resort.
        (&[(Far, 9), (Drained, 0)], Some('B'), 0, Some('a')),
        (&[(Drained, 0)], None, 0, Some('a')),
    ];

    #[test]
    fn replicas_are_chosen_by_cell_and_by_load() {
        let endpoints = ["a", "b"].map(|host| Endpoint {
            host: host.to_owned(),
            port: 3306,
        });
        let choice = |name: char| Choice {
            endpoint: &endpoints[usize::from(name.eq_ignore_ascii_case(&'b'))],
            has_spilled: name.is_uppercase(),
        };
        let parts = |it: Choice<'_>| (it.endpoint.clone(), it.has_spilled);
        for (given, kept, session, expected) in CASES {
            let candidate = |(endpoint, &(distance, load))| Candidate {
                endpoint,
                distance,
                load,
                lag_ms: Some(0),
            };
            let candidates = Vec::from_iter(endpoints.iter().zip(*given).map(candidate));
            let chosen = choose(candidates, kept.map(choice), *session, false);
            let expected = expected.map(choice).map(parts);
            assert_eq!(chosen.map(parts), expected, "{given:?} {kept:?} {session}");
        }
    }

    #[test]
    fn a_session_does_not_leave_for_a_replica_that_lags_more_or_with_its_variables() {
        let [old, near] = ["old", "near"].map(|host| Endpoint {
            host: host.to_owned(),
            port: 3306,
        });
        let kept = Choice {
            endpoint: &old,
            has_spilled: false,
        };
        for (old_lag, near_lag, is_bound, expected) in [
            (Some(0), Some(499), false, &near),
            (Some(0), Some(500), false, &old),
            (Some(0), None, false, &old),
            (Some(9_000), Some(5_000), false, &near),
            (None, Some(5_000), false, &near),
            (Some(0), Some(0), true, &old),
        ] {
            for distance in [Other, Far, Drained] {
                let candidates = [(&old, distance, old_lag), (&near, Own, near_lag)];
                let candidates = candidates.map(|(endpoint, distance, lag_ms)| Candidate {
                    endpoint,
                    distance,
                    load: 0,
                    lag_ms,
                });
                let chosen = choose(candidates.into(), Some(kept), 0, is_bound).unwrap();
                assert_eq!(chosen.endpoint, expected, "{candidates:?} {is_bound}");
            }
        }
    }
}
