//! Works out which sessions block which, by mapping the servers' lock waits from connections to router sessions, and
//! which of them are the victims of deadlocks.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::wire::{BusySession, LockWait, ServerConnection, SessionId};

/// A session by its index in the list, or a MySQL connection that belongs to no session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Party<'a> {
    Session(usize),
    Other(&'a str, u64),
}

/// For each session or connection that waits for a lock, the sessions or connections that hold it.
type Holders<'a> = BTreeMap<Party<'a>, BTreeSet<Party<'a>>>;

/// The sessions and lock waits that all agents reported in one poll.
#[derive(Default)]
pub struct LockSample {
    pub sessions: Vec<BusySession>,
    pub waits: Vec<LockWait>,
}

fn holders<'a, 's>(
    sessions: impl Iterator<Item = &'s BusySession>,
    waits: impl Iterator<Item = &'a LockWait>,
) -> Holders<'a> {
    let mut users = BTreeMap::new();
    for (index, session) in sessions.enumerate() {
        let key = |it: &ServerConnection| ((it.server.clone(), it.number), index);
        users.extend(session.connections.iter().map(key));
    }
    let mut holders = Holders::new();
    for wait in waits {
        let party = |number| match users.get(&(wait.server.clone(), number)) {
            Some(index) => Party::Session(*index),
            None => Party::Other(&wait.server, number),
        };
        let known = holders.entry(party(wait.waiter)).or_default();
        known.insert(party(wait.holder));
    }
    holders
}

/// The sessions of `second` to roll back: the youngest transaction of each cycle that is present in both polls.
pub fn victims<'a>(first: &LockSample, second: &'a LockSample) -> Vec<&'a BusySession> {
    let before = BTreeMap::from_iter(first.sessions.iter().map(|it| ((it.link, it.id), it)));
    let mut sessions = Vec::from_iter(&second.sessions);
    // A statement with autocommit is its own transaction.
    sessions.sort_by_key(|it| it.transaction_ms.unwrap_or(it.time_ms));
    let key = |it: &LockWait| (it.server.clone(), it.waiter, it.holder);
    let lasting = BTreeSet::from_iter(first.waits.iter().map(key));
    let waits = second.waits.iter().filter(|it| lasting.contains(&key(it)));
    let mut holders = holders(sessions.iter().copied(), waits);
    // A statement begun after the first poll may be its cycle's youngest, so that cycle is left to the next search.
    for (index, now) in sessions.iter().enumerate() {
        let before = before.get(&(now.link, now.id));
        if !before.is_some_and(|it| it.time_ms <= now.time_ms && it.connections == now.connections)
        {
            holders.remove(&Party::Session(index));
        }
    }
    let mut victims = Vec::new();
    for (index, session) in sessions.iter().enumerate() {
        let party = Party::Session(index);
        if awaited(party, &holders).contains(&party) {
            holders.remove(&party);
            victims.push(*session);
        }
    }
    victims
}

/// All sessions and connections that `waiter` waits for, directly or indirectly.
fn awaited<'a>(waiter: Party<'a>, holders: &Holders<'a>) -> BTreeSet<Party<'a>> {
    let (mut seen, mut open) = (BTreeSet::new(), vec![waiter]);
    while let Some(party) = open.pop() {
        let before = holders.get(&party).into_iter().flatten();
        open.extend(before.filter(|it| seen.insert(**it)));
    }
    seen
}

/// Sets `blocks`, `waits_for` and `blocked_by`. A session waits for its chain's root blocker, even across replica sets.
pub fn explain(sessions: &mut [BusySession], waits: &[LockWait]) {
    let holders = holders(sessions.iter(), waits.iter());
    for waiter in holders.keys() {
        let heads = heads(*waiter, &holders);
        for head in &heads {
            if let Party::Session(index) = head {
                sessions[*index].blocks += 1;
            }
        }
        if let (Party::Session(index), Some(head)) = (waiter, heads.first()) {
            sessions[*index].waits_for = name(*head, sessions);
            // Waiters for the same row also wait for each other, but the lock's holder is preferred.
            let direct = &holders[waiter];
            let before = direct
                .iter()
                .find(|it| heads.contains(it))
                .or(direct.first());
            if let Some(Party::Session(before)) = before {
                let BusySession { link, id, .. } = sessions[*before];
                sessions[*index].blocked_by = Some(SessionId { link, id });
            }
        }
    }
}

/// The root blockers of `waiter`, which wait for nothing themselves. In a cycle, its direct blockers.
fn heads<'a>(waiter: Party<'a>, holders: &Holders<'a>) -> BTreeSet<Party<'a>> {
    let mut seen = awaited(waiter, holders);
    seen.retain(|it| !holders.contains_key(it));
    if seen.is_empty() {
        holders[&waiter].clone()
    } else {
        seen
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

    /// Builds a poll from each session's connections, youngest session first, and waits as (server, waiter, holder).
    fn look(used: &[&[(&str, u64)]], waits: &[(&str, u64, u64)]) -> LockSample {
        let connection = |(server, number): &(&str, u64)| ServerConnection {
            server: (*server).to_owned(),
            number: *number,
        };
        let session = |(index, used): (usize, &&[(&str, u64)])| BusySession {
            user: "app".to_owned(),
            client: index.to_string(),
            id: index as u32,
            transaction_ms: Some(index as u64),
            connections: used.iter().map(connection).collect(),
            ..BusySession::default()
        };
        let wait = |(server, waiter, holder): &(&str, u64, u64)| LockWait {
            server: (*server).to_owned(),
            waiter: *waiter,
            holder: *holder,
        };
        LockSample {
            sessions: used.iter().enumerate().map(session).collect(),
            waits: waits.iter().map(wait).collect(),
        }
    }

    /// `blocks` and `waits_for` of each session.
    fn told(used: &[&[(&str, u64)]], waits: &[(&str, u64, u64)]) -> Vec<(u32, String)> {
        let mut look = look(used, waits);
        explain(&mut look.sessions, &look.waits);
        Vec::from_iter(
            look.sessions
                .into_iter()
                .map(|it| (it.blocks, it.waits_for)),
        )
    }

    #[test]
    fn the_youngest_transaction_of_each_persistent_cycle_is_the_deadlock_victim() {
        let used: [&[_]; 5] = [
            &[("a", 0)],
            &[("a", 1), ("b", 1)],
            &[("a", 2), ("b", 2)],
            &[("a", 3), ("b", 3)],
            &[("a", 4), ("b", 4)],
        ];
        // Session 0 waits for a cycle but is not part of it.
        let waits = [
            ("a", 0, 1),
            ("a", 1, 2),
            ("b", 2, 1),
            ("a", 4, 3),
            ("b", 3, 4),
        ];
        let (all, fewer) = (look(&used, &waits), look(&used, &waits[..4]));
        let ids = |first, second| Vec::from_iter(victims(first, second).iter().map(|it| it.id));
        assert_eq!(
            [ids(&all, &all), ids(&fewer, &all), ids(&all, &fewer)],
            [vec![1, 3], vec![1], vec![1]]
        );
        let mut with_other_statement = look(&used, &waits);
        with_other_statement.sessions[2].time_ms = 900;
        assert_eq!(ids(&with_other_statement, &all), [3]);
        let mut without_youngest = look(&used, &waits);
        without_youngest.sessions.remove(1);
        assert_eq!(ids(&without_youngest, &all), [3]);
    }

    #[test]
    fn the_root_blocker_is_blamed_for_its_whole_chain_across_servers() {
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
    fn blockers_are_identified_in_a_deadlock_and_when_they_have_no_router_session() {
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
