//! The isolation level and access mode of a transaction, which each further participant must get too. The session's
//! variables are not enough: SET TRANSACTION and START TRANSACTION override them, and they can change mid-transaction.

use std::rc::Rc;

use vt_planner::sharding::Isolation;

use crate::pool::settings::Settings;

pub(super) const ISOLATION: &[u8] = b"transaction_isolation";
pub(super) const READ_ONLY: &[u8] = b"transaction_read_only";

#[derive(Clone, Default)]
pub(super) struct Characteristics {
    /// The client's SET TRANSACTION statements, oldest first. No two set the same characteristics.
    chosen: Vec<Vec<u8>>,
    /// The session's variables when it last had no transaction.
    at_start: Option<Rc<Settings>>,
}

fn mentions(sql: &[u8], word: &[u8]) -> bool {
    sql.windows(word.len())
        .any(|it| it.eq_ignore_ascii_case(word))
}

pub(super) fn sets_level(sql: &[u8]) -> bool {
    mentions(sql, b"ISOLATION")
}

pub(super) fn sets_access(sql: &[u8]) -> bool {
    mentions(sql, b"ONLY") || mentions(sql, b"WRITE")
}

fn level_of(settings: &Settings) -> &[u8] {
    settings
        .get(ISOLATION)
        .map_or(b"REPEATABLE-READ", Vec::as_slice)
}

impl Characteristics {
    /// Records the session's variables. Called before each statement outside a transaction, since it may begin one.
    pub fn follow_session(&mut self, settings: &Rc<Settings>) {
        if self
            .at_start
            .as_ref()
            .is_some_and(|it| Rc::ptr_eq(it, settings))
        {
            return;
        }
        let before = self.at_start.replace(Rc::clone(settings));
        if before.is_some_and(|it| it.get(ISOLATION) != settings.get(ISOLATION)) {
            // SET SESSION overrides the isolation level that SET TRANSACTION chose for the next transaction.
            self.chosen.retain(|it| !sets_level(it));
        }
    }

    /// Records a SET TRANSACTION that has succeeded.
    pub fn choose(&mut self, sql: &[u8]) {
        let subjects = |sql: &[u8]| (sets_level(sql), sets_access(sql));
        self.chosen.retain(|it| subjects(it) != subjects(sql));
        self.chosen.push(sql.to_vec());
    }

    pub fn forget_choice(&mut self) {
        self.chosen.clear();
    }

    /// Forgets the characteristics that a SET SESSION has replaced.
    pub fn forget_replaced(&mut self, level: bool, access: bool) {
        self.chosen
            .retain(|it| !(level && sets_level(it) || access && sets_access(it)));
    }

    pub fn is_chosen(&self) -> bool {
        !self.chosen.is_empty()
    }

    /// The session's isolation level when the open transaction began. `now` is the session's current variables.
    pub fn session_level<'a>(&'a self, now: &'a Settings, is_open: bool) -> &'a [u8] {
        level_of(self.at_start.as_deref().filter(|_| is_open).unwrap_or(now))
    }

    /// The level of the open or next transaction, or the statement that has chosen it.
    fn level<'a>(&'a self, now: &'a Settings, is_open: bool) -> &'a [u8] {
        let chosen = self.chosen.iter().rfind(|it| sets_level(it));
        chosen.map_or(self.session_level(now, is_open), Vec::as_slice)
    }

    pub fn allows_dirty_reads(&self, now: &Settings, is_open: bool) -> bool {
        mentions(self.level(now, is_open), b"UNCOMMITTED")
    }

    pub fn isolation(&self, now: &Settings, is_open: bool) -> Isolation {
        match self.level(now, is_open) {
            level if mentions(level, b"COMMITTED") => Isolation::ReadCommitted,
            level if mentions(level, b"SERIALIZABLE") => Isolation::Serializable,
            _ => Isolation::RepeatableRead,
        }
    }

    /// The SET TRANSACTION statements for a joining connection with the variables `now`. `is_read_only` is `None`
    /// before BEGIN.
    pub fn statements(&self, now: &Settings, is_read_only: Option<bool>) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        let level = self.session_level(now, is_read_only.is_some());
        if level != level_of(now) {
            let level = String::from_utf8_lossy(level).replace('-', " ");
            all.push(format!("SET TRANSACTION ISOLATION LEVEL {level}").into_bytes());
        }
        all.extend(self.chosen.iter().cloned());
        all.extend(self.allow_writes(now, is_read_only));
        all
    }

    /// The statement that lets a participant of a read-write transaction write, if it might otherwise begin read-only.
    pub fn allow_writes(&self, now: &Settings, is_read_only: Option<bool>) -> Option<Vec<u8>> {
        let may_differ = now.get(READ_ONLY).is_some_and(|it| it == b"ON")
            || self.chosen.iter().any(|it| sets_access(it));
        (is_read_only == Some(false) && may_differ).then(|| b"SET TRANSACTION READ WRITE".to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(name: &[u8], value: &str) -> Rc<Settings> {
        Rc::new([(name.to_vec(), value.into())].into())
    }

    fn joining(known: &Characteristics, now: &Settings) -> String {
        let all = known.statements(now, Some(false)).join(&b';');
        String::from_utf8(all)
            .unwrap()
            .replace("SET TRANSACTION ", "")
    }

    #[test]
    fn a_shard_joining_a_transaction_uses_the_isolation_and_access_mode_from_its_start() {
        let mut known = Characteristics::default();
        known.follow_session(&Rc::default());
        assert_eq!(joining(&known, &Settings::new()), "");
        assert_eq!(joining(&known, &session(READ_ONLY, "ON")), "READ WRITE");
        let later = session(ISOLATION, "READ-COMMITTED");
        assert_eq!(joining(&known, &later), "ISOLATION LEVEL REPEATABLE READ");
        assert_eq!(known.isolation(&later, true), Isolation::RepeatableRead);
        assert_eq!(known.isolation(&later, false), Isolation::ReadCommitted);
    }

    #[test]
    fn the_last_set_transaction_of_each_characteristic_wins() {
        let mut known = Characteristics::default();
        known.follow_session(&Rc::default());
        known.choose(b"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE");
        known.choose(b"SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        known.choose(b"SET TRANSACTION READ ONLY");
        assert_eq!(
            joining(&known, &Settings::new()),
            "ISOLATION LEVEL READ COMMITTED;READ ONLY;READ WRITE"
        );
        let later = session(ISOLATION, "SERIALIZABLE");
        known.follow_session(&later);
        assert_eq!(joining(&known, &later), "READ ONLY;READ WRITE");
    }
}
