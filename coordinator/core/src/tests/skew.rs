//! Tests that logs and states of older formats are read, and give the states that they gave then. The bytes under
//! `first_format/` and `second_format/` were written by members of those formats.

use vt_proto::{
    epoch::Revision,
    topology::{AuditEvent, Cell, Coordinator, Endpoint, Standing, Tablet, TabletKind},
};

use crate::log::{
    apply::apply,
    codec::{decode_command, decode_state, encode_command, encode_state},
    command::{Change, Command, RecordValue},
    format,
    refusal::Refusal,
    state::State,
};

/// A command that a member of an older format wrote, and its encoded state.
struct Written {
    format: u32,
    command: &'static str,
    state: &'static str,
    hash: u64,
}

const FIRST: Written = Written {
    format: format::FIRST,
    command: include_str!("first_format/command.hex"),
    state: include_str!("first_format/state.hex"),
    hash: 455195590537104616,
};
const SECOND: Written = Written {
    format: format::COORDINATORS,
    command: include_str!("second_format/command.hex"),
    state: include_str!("second_format/state.hex"),
    hash: 12391226754799670804,
};

fn unhex(text: &str) -> Vec<u8> {
    let digits: Vec<char> = text.split_whitespace().flat_map(str::chars).collect();
    let byte = |pair: &[char]| u8::from_str_radix(&String::from_iter(pair), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

fn put(value: RecordValue) -> Change {
    Change::put(Revision::ZERO, value)
}

fn member(id: u64, formats: u32) -> RecordValue {
    RecordValue::Coordinator(Coordinator {
        id,
        address: format!("host-{id}:15100"),
        directory_id: format!("d{id}"),
        standing: Standing::Voter,
        formats,
    })
}

fn command(id: &str, changes: Vec<Change>) -> Command {
    Command::new(id.to_owned(), changes, Vec::new())
}

fn cell(name: &str) -> RecordValue {
    let name = name.parse().unwrap();
    RecordValue::Cell(Cell { name })
}

#[test]
fn data_of_older_formats_is_read_whole() {
    let of_each_kind = 8;
    // Expected: the command's change count, and the state's next coordinator id and record, event and request counts.
    let cases = [
        (FIRST, of_each_kind, (1, [7, 1, 3])),
        (SECOND, 3, (4, [11, 2, 7])),
    ];
    for (older, changes, numbers) in cases {
        let bytes = unhex(older.command);
        let read = decode_command(&bytes).unwrap();
        assert_eq!(read.changes.len(), changes);
        assert_eq!(decode_command(&encode_command(&read)), Ok(read));

        let bytes = unhex(older.state);
        let state = decode_state(&bytes).unwrap();
        assert_eq!(state.format, older.format);
        let counts = [
            state.records().count(),
            state.events.len(),
            state.requests.len(),
        ];
        assert_eq!((state.next_coordinator, counts), numbers);
        assert_eq!(encode_state(&state), bytes);
        assert_eq!(state.hash(), older.hash);
    }
}

#[test]
fn a_stored_refusal_outlives_a_restart_and_refuses_a_late_attempt() {
    let mut state = decode_state(&unhex(SECOND.state)).unwrap();
    let missing = Refusal::Missing {
        reason: "there is no cell late".to_owned(),
    };
    let bytes = encode_command(&Command::refusal("id".to_owned(), missing.clone()));
    let index = state.applied;
    let told = apply(&mut state, index + 1, &decode_command(&bytes).unwrap());
    assert_eq!(told, Err(missing.clone()));
    let mut restarted = decode_state(&encode_state(&state)).unwrap();
    let late = command("id", vec![put(cell("late"))]);
    assert_eq!(apply(&mut restarted, index + 2, &late), Err(missing));
    assert_eq!(restarted.revision_of(&cell("late").key()), Revision::ZERO);
}

#[test]
fn the_log_format_follows_the_oldest_member_and_never_decreases() {
    let mut state = State::new("test".to_owned());
    let all = [(1, 2), (2, 2), (3, 1)];
    let all = all.map(|(id, formats)| put(member(id, formats)));
    assert_eq!(
        apply(&mut state, 1, &command("a", all.into())),
        Ok(Revision(1))
    );
    assert_eq!(state.format, 1, "one is old");
    let mut step = |index, change| {
        let outcome = apply(
            &mut state,
            index,
            &command(&index.to_string(), vec![change]),
        );
        assert_eq!(outcome, Ok(Revision(index)));
        let bytes = encode_state(&state);
        assert_eq!(decode_state(&bytes).as_ref(), Ok(&state));
        state.format
    };
    let upgraded = Change::put(Revision(1), member(3, 2));
    assert_eq!(step(2, upgraded), 2);
    let older = Change::put(Revision(2), member(3, 1));
    assert_eq!(step(3, older), 2, "never shrinks");
    let unknown = put(member(4, 0));
    assert_eq!(step(4, unknown), 2);
}

/// A format's new rules must not apply in older formats, or the states of old and new members would diverge.
#[test]
fn the_rules_and_limits_of_a_format_do_not_apply_in_older_formats() {
    let in_cell = RecordValue::Tablet(Tablet {
        alias: "zone1-100".parse().unwrap(),
        kind: TabletKind::Replica,
        replica_set: "main".parse().unwrap(),
        mysql: Endpoint {
            host: "db".to_owned(),
            port: 3306,
        },
        router: None,
    });
    for format in [format::FIRST, format::COORDINATORS] {
        let mut state = State::new("test".to_owned());
        state.format = format;
        let create = command("a", vec![put(cell("zone1")), put(in_cell.clone())]);
        assert!(apply(&mut state, 1, &create).is_ok());
        let delete = Change::delete(Revision(1), cell("zone1").key());
        let deleted = apply(&mut state, 2, &command("b", vec![delete]));
        assert_eq!(deleted.is_ok(), format == format::FIRST, "{deleted:?}");

        let message = "x".repeat(100_000);
        for index in 3..203 {
            let big = Command {
                events: vec![AuditEvent {
                    time_unix_ms: 0,
                    kind: String::new(),
                    subject: String::new(),
                    message: message.clone(),
                    evidence: Vec::new(),
                }],
                ..command(&index.to_string(), Vec::new())
            };
            assert!(apply(&mut state, index, &big).is_ok());
        }
        let kept = state.events.len();
        assert_eq!(kept == 200, format == format::FIRST, "{kept} events");
        assert!(kept * message.len() <= format::events_bytes_max(format));
    }
}
