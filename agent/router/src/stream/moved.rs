//! What moves of shards mean for a client that reads the log of one replica set. Pure.

use vt_proto::gtid::GtidSet;
use vt_proto::ids::ReplicaSetName;
use vt_proto::moves::Handover;
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot};
use vt_proto::user::User;

use super::fold::Gtid;
use super::may_stream;
use crate::error::RouterError;

/// `have` without the GTIDs inherited from the replica sets that this one was cloned from, so that their later writes
/// are not mistaken for transactions that this replica set has lost.
pub fn without_inherited(
    snapshot: &RoutingSnapshot,
    set: &ReplicaSetName,
    have: &GtidSet,
) -> GtidSet {
    let all = snapshot.keyspaces.iter().flat_map(|it| &it.handovers);
    let inherited = |it: &Handover| {
        if it.is_clone {
            it.closed_at.clone()
        } else {
            // A cancelled clone may also have left transactions of the old replica set on the new one.
            it.closed_at.subtract(&it.opened_at)
        }
    };
    let inherited = all
        .filter(|it| it.to == *set)
        .fold(GtidSet::new(), |all, it| all.union(&inherited(it)));
    let servers = inherited.sources();
    servers.fold(have.clone(), |own, it| {
        own.subtract(&have.of_server(it.uuid()))
    })
}

/// Ends a stream when shards of its keyspace move from or to its replica set, as the client would silently miss rows.
///
/// `start` is the client's position when it connected, and `have` its current one.
pub fn check_moves(
    handovers: &[Handover],
    set: &ReplicaSetName,
    (start, have): (&GtidSet, &GtidSet),
    login: impl Fn() -> String,
) -> Result<(), RouterError> {
    let is_due = |it: &&Handover| {
        let (mark, is_new) = match set {
            _ if it.from == *set => (&it.closed_at, false),
            _ if it.to == *set => (&it.opened_at, it.are_first),
            _ => return false,
        };
        !start.contains(mark) && (is_new || have.contains(mark))
    };
    match handovers.iter().find(is_due) {
        Some(Handover { from, to, .. }) => Err(RouterError::Stream(format!(
            "shards have moved from {from} to {to}, so the log of one replica set does not have all their changes. Log in as '{}@keyspace', \
             and connect again with the same position",
            login()
        ))),
        None => Ok(()),
    }
}

/// The shard moves of other keyspaces in this log that the client has yet to reach, each with its GTID position.
pub fn other_moves(
    snapshot: &RoutingSnapshot,
    (set, own): (&ReplicaSetName, &str),
    start: &GtidSet,
    user: &User,
) -> Vec<(GtidSet, RouterError)> {
    let mut found = Vec::new();
    for keyspace in &snapshot.keyspaces {
        let name = keyspace.name.as_str();
        for it in keyspace
            .handovers
            .iter()
            .filter(|_| name != own && may_stream(user, Some(name)))
        {
            let mark = if it.from == *set {
                &it.closed_at
            } else {
                &it.opened_at
            };
            if [&it.from, &it.to].contains(&set) && !start.contains(mark) {
                let message = format!(
                    "shards of {name} have moved from {} to {}, so the log of one replica set does not have all their changes. To get them, \
                     log in as '{}|{name}@keyspace'; otherwise connect again as before. Keep your position",
                    it.from, it.to, user.name
                );
                found.push((mark.clone(), RouterError::Stream(message)));
            }
        }
    }
    found
}

/// Ends a stream if this router has missed a shard move: transaction `gtid` of `set` marks `schema` as moved away.
///
/// If the shard later moved back, the client would get its new changes before the older ones that were made on the
/// other replica set.
pub fn check_old_copy(
    keyspace: &KeyspaceRoute,
    set: &ReplicaSetName,
    schema: &str,
    (source, number): &Gtid,
) -> Result<(), RouterError> {
    let mut shards = keyspace.shards.iter();
    let is_served =
        shards.any(|it| it.schema.eq_ignore_ascii_case(schema) && it.replica_set == *set);
    let mut arrivals = keyspace.handovers.iter().filter(|it| it.to == *set);
    if is_served && !arrivals.any(|it| it.opened_at.has(source, *number)) {
        Err(RouterError::Stream(format!(
            "{schema} has moved away from {set}, and this router has not learned where to: it may be cut off from the coordinators. \
             Connect to another router, with the same position"
        )))
    } else {
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use vt_proto::routing::ShardRoute;

    use super::*;

    pub fn gtids(text: &str) -> GtidSet {
        let uuid = |number: u8| format!("{number:08x}-0000-0000-0000-000000000000");
        text.replace('A', &uuid(1))
            .replace('B', &uuid(2))
            .parse()
            .unwrap()
    }

    /// A test move of a keyspace's first shards from replica set `a` to `b`.
    pub fn handover() -> Handover {
        Handover {
            number: 1,
            from: "a".parse().unwrap(),
            to: "b".parse().unwrap(),
            schemas: Vec::new(),
            closed_at: gtids("A:1-10"),
            opened_at: gtids("B:1-5"),
            are_first: true,
            are_last: false,
            is_clone: false,
            time_ms: 0,
        }
    }

    #[test]
    fn a_stream_of_one_replica_set_ends_at_the_cutover_of_a_data_move() {
        for (set, start, have, ends) in [
            ("a", "A:1", "A:1-9", false),
            ("a", "A:1", "A:1-10", true),
            ("a", "A:1-10", "A:1-20", false),
            ("b", "A:1-3", "A:1-3", true),
            ("b", "B:1-5", "B:1-9", false),
            ("c", "A:1", "A:1-10", false),
        ] {
            let checked = check_moves(
                &[handover()],
                &set.parse().unwrap(),
                (&gtids(start), &gtids(have)),
                String::new,
            );
            assert_eq!(checked.is_err(), ends, "{set} from {start} to {have}");
        }
    }

    #[test]
    fn a_router_unaware_of_a_data_move_ends_the_stream_from_the_former_replica_set() {
        let back = |opened_at| Handover {
            from: "b".parse().unwrap(),
            to: "a".parse().unwrap(),
            opened_at: gtids(opened_at),
            ..handover()
        };
        let at = (gtids("A:1").sources().next().unwrap().clone(), 12);
        for (case, served_by, handovers, ends) in [
            ("missed", "a", vec![], true),
            ("knows the switch", "b", vec![handover()], false),
            (
                "knows the way back",
                "a",
                vec![handover(), back("A:1-15")],
                false,
            ),
            (
                "missed a second move",
                "a",
                vec![handover(), back("A:1-11")],
                true,
            ),
        ] {
            let keyspace = KeyspaceRoute {
                layouts: Vec::new(),
                name: "shop".parse().unwrap(),
                shards: vec![ShardRoute {
                    range: "-".parse().unwrap(),
                    schema: "shop".to_owned(),
                    replica_set: served_by.parse().unwrap(),
                }],
                vschema: None,
                routing_rules: None,
                workflows: Vec::new(),
                handovers,
                last_switch: None,
                online_ddl: false,
                is_changing_columns: false,
                transaction_mode: None,
            };
            let check = |schema| check_old_copy(&keyspace, &"a".parse().unwrap(), schema, &at);
            assert_eq!(check("shop").is_err(), ends, "{case}");
            assert!(check("other").is_ok(), "{case}");
        }
    }
}
