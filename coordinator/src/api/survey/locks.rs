//! Works out which sessions block which, by mapping the servers' lock waits from connections to router sessions.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::wire::{BusySession, LockWait, ServerConnection};

/// A session by its place in the list, or a connection of none of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Party<'a> {
    Session(usize),
    Other(&'a str, u64),
}

/// Sets `blocks` and `waits_for`. A session waits for whoever is at the head of its queue, also across replica sets.
pub fn explain(sessions: &mut [BusySession], waits: &[LockWait]) {
    let mut users = BTreeMap::new();
    for (index, session) in sessions.iter().enumerate() {
        let key = |it: &ServerConnection| ((it.server.clone(), it.number), index);
        users.extend(session.connections.iter().map(key));
    }
    let mut holders: BTreeMap<Party<'_>, BTreeSet<Party<'_>>> = BTreeMap::new();
    for wait in waits {
        let party = |number| match users.get(&(wait.server.clone(), number)) {
            Some(index) => Party::Session(*index),
            None => Party::Other(&wait.server, number),
        };
        let known = holders.entry(party(wait.waiter)).or_default();
        known.insert(party(wait.holder));
    }
    for waiter in holders.keys() {
        let heads = heads(*waiter, &holders);
        for head in &heads {
            if let Party::Session(index) = head {
                sessions[*index].blocks += 1;
            }
        }
        if let (Party::Session(index), Some(head)) = (waiter, heads.first()) {
            sessions[*index].waits_for = name(*head, sessions);
        }
    }
}

/// Those that keep `waiter` waiting and wait for nobody. In a circle there are none, and the nearest ones are named.
fn heads<'a>(
    waiter: Party<'a>,
    holders: &BTreeMap<Party<'a>, BTreeSet<Party<'a>>>,
) -> BTreeSet<Party<'a>> {
    let (mut seen, mut open) = (BTreeSet::from([waiter]), vec![waiter]);
    while let Some(party) = open.pop() {
        let before = holders.get(&party).into_iter().flatten();
        open.extend(before.filter(|it| seen.insert(**it)));
    }
    seen.retain(|it| !holders.contains_key(it));
    match seen.is_empty() {
        true => holders[&waiter].clone(),
        false => seen,
    }
}

fn name(party: Party<'_>, sessions: &[BusySession]) -> String {
    match party {
        Party::Session(index) => {
            format!("{} from {}", sessions[index].user, sessions[index].client)
        }
        Party::Other(server, number) => format!("connection {number} of {server}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sessions by their connections, and waits as (server, waiter, holder). Gives `blocks` and `waits_for` of each.
    fn told(used: &[&[(&str, u64)]], waits: &[(&str, u64, u64)]) -> Vec<(u32, String)> {
        let connection = |(server, number): &(&str, u64)| ServerConnection {
            server: (*server).to_owned(),
            number: *number,
        };
        let session = |(index, used): (usize, &&[(&str, u64)])| BusySession {
            user: "app".to_owned(),
            client: index.to_string(),
            connections: used.iter().map(connection).collect(),
            ..BusySession::default()
        };
        let wait = |(server, waiter, holder): &(&str, u64, u64)| LockWait {
            server: (*server).to_owned(),
            waiter: *waiter,
            holder: *holder,
        };
        let mut sessions = Vec::from_iter(used.iter().enumerate().map(session));
        explain(&mut sessions, &Vec::from_iter(waits.iter().map(wait)));
        Vec::from_iter(sessions.into_iter().map(|it| (it.blocks, it.waits_for)))
    }

    #[test]
    fn the_head_of_a_queue_blocks_all_of_it_across_servers() {
        let used: [&[_]; 4] = [&[("a", 1)], &[("a", 2), ("b", 1)], &[("b", 2)], &[("b", 3)]];
        let waits = [("a", 2, 1), ("b", 2, 1), ("b", 9, 2)];
        let first = || "app from 0".to_owned();
        assert_eq!(
            told(&used, &waits),
            [
                (3, String::new()),
                (0, first()),
                (0, first()),
                (0, String::new())
            ]
        );
    }

    #[test]
    fn a_circle_and_a_holder_without_a_session_are_named() {
        let used: [&[_]; 3] = [&[("a", 1), ("b", 1)], &[("a", 2), ("b", 2)], &[("a", 3)]];
        let found = told(&used, &[("a", 1, 2), ("b", 2, 1), ("a", 3, 7)]);
        let expected = [
            (1, "app from 1"),
            (1, "app from 0"),
            (0, "connection 7 of a"),
        ];
        assert_eq!(found, expected.map(|(blocks, it)| (blocks, it.to_owned())));
    }
}
