//! Handles the session state changes that servers report: which the router records, and which it forwards to the
//! client.
//!
//! It never queries a server.

use std::rc::Rc;

use vt_proto::ids::ReplicaSetName;
use vt_sql::ClientCharset;
use vt_wire::session_track::{SessionChange, SessionChanges};

use super::{State, Written};
use crate::pool::settings::{CLOCK, Settings, is_replayable, is_told, is_tracked};

impl State {
    /// Records the session state changes in an OK packet. Returns whether any setting changed.
    pub fn record(&mut self, session_state: &[u8], set: &ReplicaSetName) -> bool {
        let mut changed = None;
        let (mut has_character_set, mut has_collation) = (false, false);
        for change in SessionChanges::new(session_state).flatten() {
            let (name, value) = match change {
                SessionChange::SystemVariable { name, value } => (name, value),
                SessionChange::Gtids(gtids) => {
                    let written = Written::parse(gtids).map(|it| (set.clone(), it));
                    self.common.written.borrow_mut().extend(written);
                    continue;
                }
                // "State changed" without a preceding variable change means other session state, so pin the connection.
                SessionChange::StateChanged(true) if changed.is_none() => {
                    self.pins.state = true;
                    continue;
                }
                _ => continue,
            };
            if !is_tracked(name) || !is_replayable(value) {
                self.pins.state = true;
                continue;
            }
            match name {
                CLOCK => {
                    (self.pins.state, self.reported_clock) = (true, Some(value.into()));
                    continue;
                }
                // MySQL reports the variable of the router's own hint. As a setting, it would cost the connection a reset.
                b"lock_wait_timeout" if self.waits_briefly => continue,
                b"sql_mode" => self.common.lex = self.common.lex.with_sql_mode(value),
                b"character_set_client" => {
                    self.common.lex.charset = ClientCharset::from_name(value)
                }
                b"character_set_connection" => has_character_set = true,
                b"collation_connection" => has_collation = true,
                _ => {}
            }
            changed
                .get_or_insert_with(|| Settings::clone(&self.common.settings))
                .insert(name.to_vec(), value.to_vec());
        }
        let has_changed = changed.is_some();
        if let Some(mut settings) = changed {
            // Setting either variable changes the other, so drop the other's old value. The collation implies both.
            if has_collation {
                settings.remove(&b"character_set_connection"[..]);
            } else if has_character_set {
                settings.remove(&b"collation_connection"[..]);
            }
            self.common.settings = Rc::new(settings);
        }
        has_changed
    }

    /// Makes the time of a `SET timestamp` a setting, which the session's other connections get too, or removes that
    /// setting if the statement did not fix the clock. Returns whether there was such a statement.
    #[inline]
    pub fn note_clock(&mut self, is_fixed: bool) -> bool {
        let Some(time) = self.reported_clock.take() else {
            return false;
        };
        let settings = Rc::make_mut(&mut self.common.settings);
        settings.remove(CLOCK);
        settings.extend(is_fixed.then(|| (CLOCK.to_vec(), time.into_vec())));
        true
    }

    /// Updates the `autocommit` setting from the status flags, because a client that chooses its tracked variables may
    /// have set it unreported. Returns whether it changed.
    pub fn note_autocommit(&mut self) -> bool {
        let name = &b"autocommit"[..];
        let known = self.setting(name).is_none_or(|value| value != b"OFF");
        let is_on = self.is_autocommit();
        if known != is_on {
            let value = if is_on { &b"ON"[..] } else { b"OFF" };
            let mut settings = Settings::clone(&self.common.settings);
            settings.insert(name.to_vec(), value.to_vec());
            self.common.settings = Rc::new(settings);
        }
        known != is_on
    }

    /// Whether the client has turned on `session_track_gtids`.
    #[must_use]
    pub fn wants_gtids(&self) -> bool {
        self.has_switched_on(b"session_track_gtids")
    }

    fn has_switched_on(&self, variable: &[u8]) -> bool {
        let value = self.setting(variable);
        value.is_some_and(|value| !value.eq_ignore_ascii_case(b"OFF"))
    }

    /// Whether the client asked to have this session state change reported.
    #[must_use]
    pub fn wants(&self, change: &SessionChange<'_>) -> bool {
        match change {
            SessionChange::Gtids(_) => self.wants_gtids(),
            SessionChange::StateChanged(_) => self.has_switched_on(b"session_track_state_change"),
            SessionChange::SystemVariable { name, .. } => self.chooses_reports || is_told(name),
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::observe::processlist::Processlist;

    fn item(name: &str, value: &str) -> Vec<u8> {
        let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
        let data = [text(name), text(value)].concat();
        [&[0, data.len() as u8], &data[..]].concat()
    }

    #[test]
    fn tracked_variables_are_recorded_and_other_state_pins_the_connection() {
        let list = Arc::new(Processlist::default());
        let listed = list.enter(1, "127.0.0.1:1".parse().unwrap());
        let mut state = State::new(1, Arc::clone(listed.process()));
        // The server also sets the "state changed" flag when a system variable changes.
        assert!(state.record(
            b"\x00\x14\x08sql_mode\x0aANSI,X____\x02\x011",
            &"main".parse().unwrap()
        ));
        assert_eq!(state.setting(b"sql_mode"), Some(&b"ANSI,X____".to_vec()));
        assert!(state.common.lex.ansi_quotes);
        assert!(!state.is_pinned());
        assert!(!state.record(b"\x00\x0c\x09timestamp\x011", &"main".parse().unwrap()));
        assert!(state.is_pinned());
        state.reset();
        assert!(
            !state.is_pinned() && state.common.settings.is_empty() && !state.common.lex.ansi_quotes
        );
        // A trigger has set a user variable.
        assert!(!state.record(b"\x02\x011", &"main".parse().unwrap()));
        assert!(state.is_pinned());
    }

    #[test]
    fn the_later_of_a_character_set_and_a_collation_assignment_takes_effect() {
        const CHARACTER_SET: (&str, &str) = ("character_set_connection", "latin1");
        const COLLATION: (&str, &str) = ("collation_connection", "utf8mb4_bin");
        let list = Arc::new(Processlist::default());
        let listed = list.enter(1, "127.0.0.1:1".parse().unwrap());
        let mut state = State::new(1, Arc::clone(listed.process()));
        for (told, expected) in [
            (&[CHARACTER_SET][..], CHARACTER_SET),
            (&[COLLATION], COLLATION),
            (&[CHARACTER_SET], CHARACTER_SET),
            (&[CHARACTER_SET, COLLATION], COLLATION),
            (&[COLLATION, CHARACTER_SET], COLLATION),
        ] {
            let told: Vec<u8> = told
                .iter()
                .flat_map(|(name, value)| item(name, value))
                .collect();
            assert!(state.record(&told, &"main".parse().unwrap()));
            let (name, value) = expected;
            let kept = Settings::from([(name.as_bytes().to_vec(), value.as_bytes().to_vec())]);
            assert_eq!(*state.common.settings, kept);
        }
    }
}
