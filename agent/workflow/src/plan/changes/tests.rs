//! Tests of the change reader with synthetic binary logs.

use super::*;
use crate::plan::{
    flow::Flow,
    key::{Key, RowKey},
    table::tests::table,
    ties::Trigger,
    work::Changed,
};

impl KeySet for Vec<RowKey> {
    fn empty(&self) -> Self {
        Vec::new()
    }

    fn is_empty(&self) -> bool {
        Vec::is_empty(self)
    }

    fn add(&mut self, _: Changed, key: RowKey) -> Result<()> {
        self.push(key);
        Ok(())
    }

    fn append(&mut self, other: Self) -> Result<()> {
        self.extend(other);
        Ok(())
    }
}

fn event(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let length = (19 + body.len() as u32).to_le_bytes();
    [&[0, 0, 0, 0, kind, 0, 0, 0, 0][..], &length, &[0; 6], &body].concat()
}

fn statement(text: &str) -> Vec<u8> {
    event(2, &[&[0; 8], &[1, 0, 0, 0, 0], b"s\0", text.as_bytes()])
}

/// An UPDATE of a table with one TINYINT.
fn update(schema: &str, from: u8, to: u8) -> Vec<Vec<u8>> {
    let id = [schema.len() as u8, 0, 0, 0, 0, 0, 0, 0];
    let map = event(
        19,
        &[&id, &id[..1], schema.as_bytes(), b"\0\x01t\0", &[1, 1, 0]],
    );
    vec![map, event(31, &[&id, &[2, 0, 1, 1, 1], &[0, from, 0, to]])]
}

struct Log {
    changes: Changes<Vec<RowKey>>,
    plan: Plan,
    count: u64,
}

impl Log {
    fn new() -> Self {
        Self::of(Name::new("s", "t"), NameCase::Insensitive)
    }

    fn of(source: Name, case: NameCase) -> Self {
        let table = table(&["id tinyint"], &["id"]);
        let side = (&table, Key::candidates(&table).next().unwrap());
        let mut flow = Flow::new(side.clone(), side, |it| Some(it.to_owned()));
        (flow.sources, flow.targets) = (vec![source], vec![Name::new("copy", "t")]);
        let places = Places {
            id: 7,
            old_homes: vec!["s".to_owned()],
            new_homes: vec!["s".to_owned()],
        };
        let mut plan = Plan {
            flows: vec![flow],
            related: vec![Name::new("s", "parent")],
            ..Plan::default()
        };
        plan.ties.triggers.push(Trigger {
            name: "stamp".to_owned(),
            ..Trigger::default()
        });
        Self {
            changes: Changes::new(&places, &plan, case, GtidSet::new(), Vec::new()),
            plan,
            count: 0,
        }
    }

    fn commit(&mut self, events: &[Vec<u8>]) -> Result<()> {
        self.count += 1;
        let head = [
            &[0][..],
            &[1; 16],
            &self.count.to_le_bytes(),
            &[0; 24],
            &[0xFE],
        ]
        .concat();
        let length = 19 + head.len() + 8 + events.concat().len();
        let gtid = event(33, &[&head, &(length as u64).to_le_bytes()]);
        let mut all = [&gtid].into_iter().chain(events);
        all.try_for_each(|it| self.changes.take(it, &self.plan))
    }

    fn xa(&mut self, xid: &str, id: u8, is_one_phase: bool) {
        let (start, end) = (
            statement(&format!("XA START {xid}")),
            event(38, &[&[is_one_phase.into()]]),
        );
        self.commit(&[vec![start], update("s", id, id), vec![end]].concat())
            .unwrap();
    }
}

#[test]
fn a_primary_key_update_marks_both_the_old_and_the_new_row_for_copying() {
    let mut log = Log::new();
    log.commit(&[update("other", 8, 9), update("s", 1, 2)].concat())
        .unwrap();
    assert_eq!(log.changes.keys, ["1", "2"]);
    assert_eq!(log.changes.position().count(), 1);
}

#[test]
fn only_the_workflow_itself_may_write_to_its_target_table() {
    let mut log = Log::new();
    log.commit(&[update("vitrail$w7", 1, 1), update("copy", 1, 2)].concat())
        .unwrap();
    // LOCK TABLES logs a table map for the copy. That is accepted whether or not the engine wrote rows.
    let locked = || update("copy", 0, 0)[..1].to_vec();
    log.commit(&[locked(), update("vitrail$w7", 1, 1), update("copy", 1, 2)].concat())
        .unwrap();
    log.commit(&[locked(), update("s", 1, 1)].concat()).unwrap();
    assert!(matches!(
        log.commit(&update("copy", 1, 2)),
        Err(Error::Stop(_))
    ));
}

#[test]
fn an_xa_transaction_is_left_out_of_the_changed_rows_and_gtid_position_until_it_commits() {
    let mut log = Log::new();
    log.xa("a", 1, false);
    log.xa("b", 2, false);
    log.xa("c", 3, true);
    assert_eq!(log.changes.keys, ["3", "3"]);
    assert_eq!(
        (log.changes.seen.count(), log.changes.position().count()),
        (3, 1)
    );
    log.commit(&[statement("XA ROLLBACK b")]).unwrap();
    log.commit(&[statement("XA COMMIT a")]).unwrap();
    assert_eq!(log.changes.keys, ["3", "3", "1", "1"]);
    assert_eq!(log.changes.position().count(), 5);
}

#[test]
fn ddl_on_a_workflows_tables_stops_the_workflow_unless_the_workflow_issued_it() {
    let own = format!("{}RENAME TABLE s.t TO x.t", Mark::Switch.comment(7));
    for (sql, stops) in [
        ("TRUNCATE t", true),
        ("ALTER TABLE \"T\" FORCE", true),
        ("ALTER TABLE other.t FORCE", false),
        ("ALTER TABLE u ADD t INT", false),
        ("ANALYZE TABLE t", false),
        ("/*!80030 TRUNCATE t */", true),
        (&own, false),
        ("ALTER TABLE parent ADD a INT FIRST", true),
        ("TRUNCATE parent", false),
        (
            "CREATE TABLE sibling (p INT, FOREIGN KEY (p) REFERENCES parent (id))",
            false,
        ),
        (
            "/* vitrail workflow 8 internal */ ALTER TABLE parent DROP FOREIGN KEY a",
            false,
        ),
        (
            "/* vitrail workflow 8 internal */ RENAME TABLE parent TO hidden",
            true,
        ),
        ("DROP TRIGGER IF EXISTS Stamp", true),
        ("DROP TRIGGER other.stamp", false),
    ] {
        let mut log = Log::new();
        let outcome = log.commit(&[statement(sql)]);
        assert_eq!(
            matches!(outcome, Err(Error::TableChanged(_))),
            stops,
            "{sql}"
        );
        assert_eq!(log.changes.switch.is_some(), sql == own);
    }
}

#[test]
fn a_write_logged_as_a_statement_stops_a_workflow() {
    for (event, stops) in [
        (statement("UPDATE some_view SET n = 1"), true),
        (statement("SELECT `s`.`f`(1)"), true),
        (event(EXECUTE_LOAD_QUERY, &[&[0; 40]]), true),
        (statement("SAVEPOINT `a`"), false),
        (statement("COMMIT"), false),
    ] {
        let outcome = Log::new().commit(&[statement("BEGIN"), event]);
        assert_eq!(
            matches!(outcome, Err(Error::Stop(it)) if it.contains("STATEMENT")),
            stops
        );
    }
}

#[test]
fn table_names_are_compared_with_the_servers_case_sensitivity() {
    for (case, is_ours) in [(NameCase::Insensitive, true), (NameCase::Sensitive, false)] {
        let log = || Log::of(Name::new("S", "T"), case);
        let mut written = log();
        written.commit(&update("s", 1, 2)).unwrap();
        assert_eq!(written.changes.keys == ["1", "2"], is_ours);
        for sql in ["TRUNCATE t", "DELETE FROM t"] {
            assert_eq!(log().commit(&[statement(sql)]).is_err(), is_ours, "{sql}");
        }
    }
}
