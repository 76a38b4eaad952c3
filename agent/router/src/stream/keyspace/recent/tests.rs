//! Tests which rows are sent again, on row events that are built here.

use vt_proto::key_history::Key;

use super::*;

use crate::stream::feed::tests::event;

const INSERT: u8 = 30;
const UPDATE: u8 = 31;
const DELETE: u8 = 32;

/// A row event for a table with a TINYINT key, a LONGBLOB, and a TINYINT that is NULL.
fn rows(kind: u8, images: &[(u8, &str)]) -> Vec<u8> {
    let mut body = vec![7, 0, 0, 0, 0, 0, 3, 0, 2, 0, 3, 7];
    body.extend((kind == UPDATE).then_some(7));
    for (key, text) in images {
        body.extend(
            [
                &[4, *key][..],
                &(text.len() as u32).to_le_bytes(),
                text.as_bytes(),
            ]
            .concat(),
        );
    }
    event(kind, &body).to_vec()
}

/// The optional fields of a table map: with the primary key, with column names only, and with neither.
const KEY: &[u8] = &[8, 1, 0];
const NAMES: &[u8] = b"\x04\x06\x01a\x01b\x01c";
const MINIMAL: &[u8] = &[];

/// Passes one row event to `recent`, and returns the row events that must follow it.
fn take(
    recent: &mut RecentRows,
    shard: &str,
    kind: u8,
    images: &[(u8, &str)],
) -> Result<Vec<Vec<u8>>, RowLoss> {
    take_with(recent, (shard, KEY), kind, images)
}

fn take_with(
    recent: &mut RecentRows,
    (shard, metadata): (&str, &[u8]),
    kind: u8,
    images: &[(u8, &str)],
) -> Result<Vec<Vec<u8>>, RowLoss> {
    let map = [
        &[7, 0, 0, 0, 0, 0, 0, 0][..],
        b"\x01s\0\x04item\0",
        &[3, 1, 252, 1, 1, 4, 6],
        metadata,
    ];
    recent.begin(recent.times);
    recent.take_table(
        (shard.as_bytes(), b"item"),
        &event(19, &map.concat()),
        false,
    );
    let events = recent.take_rows(&rows(kind, images), false)?;
    Ok(events.into_iter().skip(1).step_by(2).collect())
}

#[test]
fn a_late_delete_is_followed_by_the_current_row_of_the_other_shard() {
    let recent = &mut RecentRows::default();
    take(recent, "s$b", INSERT, &[(1, "new"), (2, "new")]).unwrap();
    take(recent, "s$b", UPDATE, &[(1, "new"), (1, "newer")]).unwrap();
    assert_eq!(take(recent, "s$b", DELETE, &[(2, "new")]), Ok(vec![]));
    take(recent, "s$a", INSERT, &[(1, "old")]).unwrap();
    let found = take(recent, "s$a", DELETE, &[(1, "old"), (2, "old"), (3, "old")]);
    assert_eq!(
        found.unwrap(),
        [DELETE, INSERT].map(|it| rows(it, &[(1, "newer")]))
    );
}

#[test]
fn minimal_binlog_row_images_are_merged_into_the_cached_row() {
    let recent = &mut RecentRows::default();
    take(recent, "s$b", INSERT, &[(1, "new")]).unwrap();
    // The before image has only the key, and the after image only the last column.
    let update = event(UPDATE, &[7, 0, 0, 0, 0, 0, 1, 0, 2, 0, 3, 1, 4, 0, 1, 0, 9]);
    recent.take_rows(&update, false).unwrap();
    let found = take(recent, "s$a", DELETE, &[(1, "old")]).unwrap();
    assert!(found[1].ends_with(b"\x07\0\x01\x03\0\0\0new\x09"));
}

#[test]
fn a_row_that_ddl_has_removed_does_not_come_back() {
    for (schema, sql, count) in [
        ("s$b", "TRUNCATE item", 0),
        ("", "RENAME TABLE `s$b`.`item` TO old.item", 0),
        ("s$a", "TRUNCATE item", 2),
        ("s$b", "DROP TABLE other", 2),
        ("s$b", "ANALYZE TABLE item", 2),
    ] {
        let recent = &mut RecentRows::default();
        take(recent, "s$b", INSERT, &[(1, "new")]).unwrap();
        recent.take_statement(&[schema.as_bytes()], sql.as_bytes());
        assert_eq!(
            take(recent, "s$a", DELETE, &[(1, "old")]).unwrap().len(),
            count,
            "{sql}"
        );
    }
}

#[test]
fn a_delete_that_may_be_of_a_moved_row_is_an_error_if_the_key_is_not_logged() {
    for (case, inserted, deleted, is_error) in [
        ("both", ("s$b", MINIMAL), ("s$a", MINIMAL), true),
        ("the INSERT", ("s$b", MINIMAL), ("s$a", KEY), true),
        ("the DELETE", ("s$b", KEY), ("s$a", MINIMAL), true),
        ("one shard", ("s$a", MINIMAL), ("s$a", MINIMAL), false),
        ("no primary key", ("s$b", NAMES), ("s$a", NAMES), false),
    ] {
        let recent = &mut RecentRows::default();
        take_with(recent, inserted, INSERT, &[(1, "new")]).unwrap();
        let found = take_with(recent, deleted, DELETE, &[(1, "old")]).err();
        assert_eq!(found, is_error.then_some(RowLoss::KeyNotLogged), "{case}");
        recent.begin(at(WINDOW_US + 1));
        assert!(take(recent, "s$a", DELETE, &[(2, "old")]).is_ok(), "{case}");
    }
}

#[test]
fn an_update_without_a_logged_key_may_take_or_free_one() {
    let (one, two) = (&[(1, "a")][..], &[(2, "a"), (1, "a")][..]);
    for (first, second) in [
        ((UPDATE, two), (DELETE, one)),
        ((INSERT, one), (UPDATE, two)),
    ] {
        let recent = &mut RecentRows::default();
        take_with(recent, ("s$b", MINIMAL), first.0, first.1).unwrap();
        let found = take_with(recent, ("s$a", MINIMAL), second.0, second.1);
        assert_eq!(found, Err(RowLoss::KeyNotLogged));
    }
}

#[test]
fn needing_a_row_that_was_too_large_to_cache_is_an_error() {
    let recent = &mut RecentRows::default();
    take(
        recent,
        "s$b",
        INSERT,
        &[(1, &"x".repeat(VERSION_BYTES_MAX))],
    )
    .unwrap();
    assert_eq!(
        take(recent, "s$a", DELETE, &[(1, "old")]),
        Err(RowLoss::Forgotten)
    );
    recent.begin(at(WINDOW_US + 1));
    assert_eq!(take(recent, "s$a", DELETE, &[(1, "old")]), Ok(vec![]));
    assert_eq!((recent.bytes, recent.numbers.len()), (0, 0));
}

fn at(time_us: u64) -> Times {
    Times::of(time_us, None)
}

/// Remembered rows of a table whose second column is unique over all shards.
fn with_unique_text() -> RecentRows {
    with_keys(&[])
}

/// These are the rows of [`Key::query`] for further keys.
fn with_keys(others: &[&str]) -> RecentRows {
    let all = others.iter().chain(&["s,item,b,,,,,b,utf8mb4_0900_ai_ci,"]);
    let all = Key::of_rows(all.map(|row| Vec::from_iter(row.split(',').map(str::to_owned))));
    RecentRows {
        keys: Some(KeysInForce {
            all,
            until_us: None,
        }),
        is_for_replica: true,
        ..RecentRows::default()
    }
}

type Step<'a> = (&'a str, u8, &'a [(u8, &'a str)]);

/// The INSERTs that follow the last step.
fn repeated(recent: &mut RecentRows, steps: &[Step<'_>]) -> Result<Vec<Vec<u8>>, RowLoss> {
    let (metadata, mut events) = ([NAMES, KEY].concat(), Vec::new());
    for (shard, kind, images) in steps {
        events = take_with(recent, (shard, &metadata), *kind, images)?;
    }
    Ok(events.into_iter().skip(1).step_by(2).collect())
}

#[test]
fn a_late_release_of_a_unique_value_is_followed_by_both_rows() {
    let release: Step<'_> = ("s$a", UPDATE, &[(1, "é"), (1, "new")]);
    let insert: Step<'_> = ("s$b", INSERT, &[(2, "E")]);
    for (steps, wanted) in [
        (&[insert, release][..], Ok(&[(2, "E"), (1, "new")][..])),
        (
            &[("s$b", UPDATE, &[(2, "b"), (2, "e")]), release],
            Ok(&[(2, "e"), (1, "new")]),
        ),
        (
            &[insert, ("s$b", DELETE, &[(2, "E")]), release],
            Ok(&[(1, "new")]),
        ),
        (
            &[
                insert,
                ("s$a", INSERT, &[(1, "e")]),
                ("s$a", DELETE, &[(1, "e")]),
            ],
            Ok(&[(2, "E")]),
        ),
        (&[release, insert], Ok(&[])),
        (&[("s$b", INSERT, &[(2, "other")]), release], Ok(&[])),
        (
            &[("s$b", UPDATE, &[(2, "b"), (3, "e")]), release],
            Err(RowLoss::KeyChanged),
        ),
    ] {
        let wanted = wanted.map(|all| Vec::from_iter(all.iter().map(|it| rows(INSERT, &[*it]))));
        assert_eq!(
            repeated(&mut with_unique_text(), steps),
            wanted,
            "{steps:?}"
        );
    }
}

#[test]
fn a_child_is_sent_again_only_if_no_cascade_has_reached_it() {
    let (near, far) = (
        "s,item,k,s,team,CASCADE,,a,,a",
        "s,team,k,s,club,CASCADE,,a,,a",
    );
    for (keys, (parent, id), later_us, wanted) in [
        (&[near][..], (b"team", 9), 1, Ok(1)),
        (&[near], (b"team", 1), 1, Ok(0)),
        (
            &[&near.replace("CASCADE", "SET NULL")],
            (b"team", 1),
            1,
            Err(RowLoss::Cascaded),
        ),
        (&[near, far], (b"club", 9), 1, Err(RowLoss::Cascaded)),
        (&[near, far], (b"club", 9), 2 * SKEW_US, Ok(0)),
    ] {
        let mut recent = with_keys(keys);
        recent.begin(at(1));
        repeated(&mut recent, &[("s$b", INSERT, &[(1, "x")])]).unwrap();
        let map = [
            &[7, 0, 0, 0, 0, 0, 0, 0][..],
            b"\x01s\0\x04",
            parent,
            &[0, 3, 1, 252, 1, 1, 4, 6],
            NAMES,
            KEY,
        ];
        recent.take_table((b"s$b", parent), &event(19, &map.concat()), false);
        let mut deletion = rows(DELETE, &[(id, "")]);
        // The flags of the other events have foreign keys off.
        deletion[vt_wire::binlog::EVENT_HEADER_LENGTH + 6] = 1;
        recent.take_rows(&deletion, false).unwrap();
        recent.begin(at(1 + later_us));
        let found = repeated(
            &mut recent,
            &[("s$a", INSERT, &[(2, "x")]), ("s$a", DELETE, &[(2, "x")])],
        );
        assert_eq!(found.map(|it| it.len()), wanted, "{keys:?} {id} {later_us}");
    }
}

#[test]
fn a_part_of_an_atomic_commit_is_not_sent_as_if_forgotten_changes_had_not_happened() {
    let (start, release): (_, Step<'_>) = (at(WINDOW_US), ("s$a", DELETE, &[(1, "old")]));
    let flooded = |commit_us| {
        let mut recent = with_unique_text();
        for number in 0..2_000 {
            recent.begin(if number < 400 { start } else { at(commit_us) });
            repeated(&mut recent, &[("s$b", INSERT, &[(2, &number.to_string())])]).unwrap();
        }
        recent
    };
    let branch = |commit_us| Times { commit_us, ..start };
    let (mut recent, later) = (with_unique_text(), WINDOW_US + 4 * SKEW_US);
    recent.begin(at(later));
    assert!(recent.reaches(branch(later)));
    recent.begin(at(3 * WINDOW_US));
    assert!(!recent.reaches(branch(3 * WINDOW_US)) && !flooded(later).reaches(branch(later)));

    let mut recent = RecentRows {
        keys: recent.keys,
        ..RecentRows::before(branch(3 * WINDOW_US), true)
    };
    recent.begin(start);
    repeated(&mut recent, &[("s$b", INSERT, &[(1, "new")])]).unwrap();
    recent.begin(at(3 * WINDOW_US - 1));
    recent.begin(branch(3 * WINDOW_US));
    assert_eq!(
        repeated(&mut recent, &[release]),
        Ok(vec![rows(INSERT, &[(1, "new")])])
    );
    assert_eq!(recent.check_part(), Ok(()));

    recent.end_learning(start.commit_us + 1);
    for mut recent in [recent, flooded(WINDOW_US)] {
        assert!(repeated(&mut recent, &[release]).is_ok());
        assert_eq!(recent.check_part(), Err(RowLoss::Forgotten));
        recent.begin(at(3 * WINDOW_US));
        assert!(repeated(&mut recent, &[release]).is_ok() && recent.check_part().is_ok());
    }
}
