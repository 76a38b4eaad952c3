//! Quorum arithmetic for semi-sync: which replies complete the revocation of an epoch, and which
//! are sure to include every acknowledged write.

use vt_proto::gtid::GtidSet;

/// Durability of a replica set that registers itself: one acknowledgement behind each OK.
pub const ACKS_DEFAULT: u32 = 1;

/// How many of `ackers` must answer: so many that each group of `acks` ackers has a member among them.
///
/// An OK needs `acks` of the ackers. With this many stopped, at most `acks - 1` could still acknowledge (revocation), and
/// every group that ever acknowledged has met them (discovery). `given_up` more were ackers and answer never: what they acknowledged
/// with one of the others is still found, so that only what they had alone is lost.
pub fn answers_needed(ackers: usize, given_up: u32, acks: u32) -> usize {
    let acks = acks as usize;
    assert!(
        acks >= 1,
        "a durability policy needs at least one acknowledgement"
    );
    let of_all = (ackers + given_up as usize + 1).saturating_sub(acks);
    of_all.min(ackers).max(1)
}

/// How many ackers are good: each above `acks` keeps writes going when one is lost, and each makes failover ask one more.
pub fn ackers_wanted(acks: u32) -> usize {
    2 * acks as usize
}

/// Two GTID sets of which neither contains the other, although one history should have made both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diverged {
    pub one: GtidSet,
    pub other: GtidSet,
}

/// The largest of sets that must be prefixes of one history; of no sets, the empty one.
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
    fn answers_follow_the_table_of_quorums() {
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
    fn the_maximum_is_found_or_divergence_is_named() {
        const A: &str = "aaaaaaaa-1111-2222-3333-444444444444";
        let set = |text: &str| text.replace('A', A).parse::<GtidSet>().unwrap();
        let (short, long, tagged) = (set("A:1-3"), set("A:1-5"), set("A:1-2,A:tag:1"));
        assert_eq!(maximum([&short, &long, &short]), Ok(long.clone()));
        assert_eq!(maximum([]), Ok(GtidSet::new()));
        assert!(maximum([&long, &tagged]).is_err());
    }
}
