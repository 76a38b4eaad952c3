//! Quorum arithmetic for semi-sync: how many ackers must answer in a failover so that the old primary can no longer
//! commit, and every acknowledged write is found.

use vt_proto::gtid::GtidSet;

/// The acknowledgements that each write needs in a replica set that was created by its tablets' registration.
pub const ACKS_DEFAULT: u32 = 1;

/// How many of `ackers` must answer in a failover: enough that every group of `acks` ackers includes one of them.
///
/// A commit needs `acks` ackers. With this many stopped, at most `acks - 1` could still acknowledge (revocation), and
/// one of them has each acknowledged write (discovery). `given_up` counts deleted ackers, which never answer. A write
/// that they acknowledged together with another acker is still found; only writes that they alone had are lost.
pub fn answers_needed(ackers: usize, given_up: u32, acks: u32) -> usize {
    let acks = acks as usize;
    assert!(
        acks >= 1,
        "a durability policy needs at least one acknowledgement"
    );
    let of_all = (ackers + given_up as usize + 1).saturating_sub(acks);
    of_all.min(ackers).max(1)
}

/// The target number of ackers, twice `acks`. Each spare tolerates one more loss, but a failover must also reach it.
pub fn ackers_wanted(acks: u32) -> usize {
    2 * acks as usize
}

/// Two GTID sets of which neither contains the other, although both should be prefixes of one history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diverged {
    pub one: GtidSet,
    pub other: GtidSet,
}

/// The largest of GTID sets that must be prefixes of one history. Empty if there are no sets.
pub fn maximum<'a>(sets: impl IntoIterator<Item = &'a GtidSet>) -> Result<GtidSet, Diverged> {
    let mut largest = GtidSet::new();
    for set in sets {
        if set.contains(&largest) {
            largest = set.clone();
        } else if !largest.contains(set) {
            return Err(Diverged {
                one: largest,
                other: set.clone(),
            });
        }
    }
    Ok(largest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_replicas_a_failover_must_hear_from_follows_the_semi_sync_policy() {
        for (ackers, given_up, acks, needed) in [
            (1, 0, 1, 1),
            (2, 0, 1, 2),
            (2, 0, 2, 1),
            (3, 0, 1, 3),
            (3, 0, 2, 2),
            (4, 0, 2, 3),
            (4, 0, 3, 2),
            (1, 1, 1, 1),
            (3, 1, 2, 3),
            (2, 2, 2, 2),
            (0, 2, 2, 1),
        ] {
            assert_eq!(
                answers_needed(ackers, given_up, acks),
                needed,
                "{ackers} ackers, {given_up} given up, {acks} acks"
            );
            assert!(
                needed + acks as usize > ackers,
                "every group of {acks} is met"
            );
        }
    }

    #[test]
    fn maximum_returns_the_largest_gtid_set_or_an_error_if_they_have_diverged() {
        const A: &str = "aaaaaaaa-1111-2222-3333-444444444444";
        let set = |text: &str| text.replace('A', A).parse::<GtidSet>().unwrap();
        let (short, long, tagged) = (set("A:1-3"), set("A:1-5"), set("A:1-2,A:tag:1"));
        assert_eq!(maximum([&short, &long, &short]), Ok(long.clone()));
        assert_eq!(maximum([]), Ok(GtidSet::new()));
        assert!(maximum([&long, &tagged]).is_err());
    }
}
