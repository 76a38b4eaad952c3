//! Unique cluster ids: `NAME-HEX` for a cluster's original coordinator group, and `NAME-HEX.NUMBER` for a group that
//! was restored from a topology backup. The number only increases, so any program can tell which group is older.

/// How another program's cluster id relates to our own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kinship {
    Same,
    /// The other id is of an earlier coordinator group, which ours has replaced.
    Older,
    /// The other id is of a coordinator group that has replaced ours.
    Newer,
    Foreign,
}

/// Compares another program's cluster id with our own.
pub fn kinship(theirs: &str, ours: &str) -> Kinship {
    if theirs == ours {
        return Kinship::Same;
    }
    let ((their_cluster, their_number), (our_cluster, our_number)) = (split(theirs), split(ours));
    if their_cluster != our_cluster {
        Kinship::Foreign
    } else if their_number > our_number {
        Kinship::Newer
    } else {
        Kinship::Older
    }
}

/// The cluster id of a coordinator group that replaces the given one at time `unix_ms`.
pub fn successor(cluster_id: &str, unix_ms: u64) -> String {
    let (cluster, number) = split(cluster_id);
    format!("{cluster}.{}", unix_ms.max(number + 1))
}

/// The part of a cluster id that a restore of its coordinators keeps.
pub fn permanent_part(cluster_id: &str) -> &str {
    split(cluster_id).0
}

/// Splits a cluster id into its permanent part and the number of its coordinator group.
fn split(cluster_id: &str) -> (&str, u64) {
    // The cluster's name may contain dots, so only a dot after the last dash starts the number.
    let dot = cluster_id
        .rfind('.')
        .filter(|dot| cluster_id.rfind('-').is_none_or(|dash| dash < *dot));
    let number = dot.and_then(|dot| Some((dot, cluster_id[dot + 1..].parse().ok()?)));
    match number {
        Some((dot, number)) => (&cluster_id[..dot], number),
        None => (cluster_id, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_coordinator_group_has_a_newer_cluster_id() {
        let first = "my.demo-0011223344556677";
        let second = successor(first, 1_000);
        assert_eq!(second, "my.demo-0011223344556677.1000");
        // The clock was set back between the restores, or the second restore followed immediately.
        let third = successor(&second, 7);
        for (theirs, ours, expected) in [
            (first, first, Kinship::Same),
            (&*second, first, Kinship::Newer),
            (first, &*second, Kinship::Older),
            (&*third, &*second, Kinship::Newer),
            ("my.demo-0011223344556688.5", first, Kinship::Foreign),
            ("my.demo-0011223344556688", &*second, Kinship::Foreign),
            ("my", "my.1", Kinship::Older),
            ("", first, Kinship::Foreign),
        ] {
            assert_eq!(kinship(theirs, ours), expected, "{theirs} {ours}");
        }
    }
}
