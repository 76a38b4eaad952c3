//! Checks the packets that end a response, and their session state: parsing, writing and parsing again gives the same
//! value, and single items can be extracted.

use vt_wire::response::{EOF_BYTE, EofPacket, ErrPacket, OK_BYTE, OkPacket};
use vt_wire::session_track::{SessionChange, SessionChanges, wanted};
use vt_wire::{Capabilities, Malformed, ServerStatus};

use crate::choices::Choices;

/// Parses arbitrary bytes as OK, EOF and ERR packets, and as a block of session tracker items.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    let capabilities = choices.capabilities();
    let kinds = choices.byte();
    let bytes = choices.rest();
    ok(bytes, capabilities, kinds);
    if let Ok(eof) = EofPacket::parse(bytes) {
        let mut again = Vec::new();
        eof.put(&mut again);
        assert!(bytes.starts_with(&again));
    }
    if let Ok(error) = ErrPacket::parse(bytes) {
        assert!(bytes.ends_with(error.message));
        let mut again = Vec::new();
        error.put(&mut again);
        assert_eq!(ErrPacket::parse(&again), Ok(error));
    }
    session_state(bytes, kinds);
}

fn ok(payload: &[u8], capabilities: Capabilities, kinds: u8) {
    let Ok(ok) = OkPacket::parse(payload, capabilities) else {
        return;
    };
    let tracks = capabilities.contains(Capabilities::SESSION_TRACK);
    assert!(tracks || ok.session_state.is_empty());
    let mut expected = ok;
    expected.status = if ok.session_state.is_empty() {
        ok.status.without(ServerStatus::SESSION_STATE_CHANGED)
    } else {
        ok.status.with(ServerStatus::SESSION_STATE_CHANGED)
    };
    for first in [OK_BYTE, EOF_BYTE] {
        let mut again = Vec::new();
        ok.put(&mut again, first, capabilities);
        assert_eq!(OkPacket::parse(&again, capabilities), Ok(expected));
    }
    session_state(ok.session_state, kinds);
}

fn number(change: &SessionChange<'_>) -> u8 {
    match change {
        SessionChange::SystemVariable { .. } => 0,
        SessionChange::Schema(_) => 1,
        SessionChange::StateChanged(_) => 2,
        SessionChange::Gtids(_) => 3,
        SessionChange::TransactionCharacteristics(_) => 4,
        SessionChange::TransactionState(state) => {
            assert!(!state.is_open() || state.0.contains(&b'T') || state.0.contains(&b'I'));
            assert!(!state.has_locked_tables() || state.0.ends_with(b"L"));
            5
        }
        SessionChange::Unknown(number) => *number,
    }
}

/// Checks that filtering session tracker items by kind returns exactly the matching ones, in order.
fn session_state(block: &[u8], kinds: u8) {
    let is_wanted = |change: &SessionChange<'_>| kinds & 1 << (number(change) % 8) != 0;
    let all: Vec<_> = SessionChanges::new(block).collect();
    assert!(2 * all.len() <= block.len() + 1, "an item has two bytes");
    let is_well_formed = all.iter().all(Result::is_ok);
    let broken = all.iter().position(Result::is_err);
    assert!(
        broken.is_none_or(|place| place + 1 == all.len()),
        "continues after a malformed item"
    );

    let picked: Vec<_> = all
        .iter()
        .filter_map(|change| change.ok())
        .filter(is_wanted)
        .collect();
    match wanted(block, is_wanted) {
        Some(kept) => {
            assert!(is_well_formed && kept.len() < block.len());
            let again: Result<Vec<_>, Malformed> = SessionChanges::new(&kept).collect();
            assert_eq!(again, Ok(picked));
        }
        None => assert!(!is_well_formed || picked.len() == all.len()),
    }
}
