//! Draws a schedule from a seed. Statements at random hardly ever meet, so most schedules follow a plot, in which the
//! sessions get in each other's way.

use super::schedule::{Kind, Level, Schedule, Session, Step};
use super::statements::{Role, Writer};
use super::tables::{self, Place, Table};
use crate::generate::dice::Dice;

const LEVELS: [Level; 8] = [
    Level::ReadUncommitted,
    Level::ReadCommitted,
    Level::ReadCommitted,
    Level::ReadCommitted,
    Level::RepeatableRead,
    Level::RepeatableRead,
    Level::RepeatableRead,
    Level::Serializable,
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Act {
    Begin,
    Run(Role),
    /// The session's last statement once more, which shows a lock or a snapshot that was lost.
    Again,
    Savepoint,
    RollBackToSavepoint,
    End,
}

use Act::{Again, Begin, End, RollBackToSavepoint, Run, Savepoint};
use Role::{Add, Any, Change, Depend, Hold, Look, Move, Sweep, Uproot};

/// Each act with its session.
#[rustfmt::skip]
const PLOTS: &[&[(usize, Act)]] = &[
    // A statement waits halfway through its rows, while others change them.
    &[(0, Begin), (0, Run(Hold)), (1, Run(Sweep)), (0, Run(Move)), (0, End)],
    &[(0, Begin), (0, Run(Hold)), (1, Run(Sweep)), (2, Run(Move)), (2, End), (0, End)],
    &[(0, Begin), (0, Run(Hold)), (1, Run(Sweep)), (2, Run(Change)), (2, End), (0, End)],
    &[(0, Begin), (0, Run(Hold)), (1, Run(Sweep)), (0, Run(Add)), (0, End)],
    &[(0, Begin), (0, Run(Hold)), (1, Run(Depend)), (2, Run(Change)), (2, End), (0, End)],
    &[(0, Begin), (0, Run(Hold)), (1, Run(Uproot)), (2, Run(Move)), (2, End), (0, End)],
    &[(0, Begin), (0, Run(Hold)), (1, Run(Depend)), (2, Run(Sweep)), (2, End), (0, End)],
    // A write depends on rows that are changed after its snapshot, or are not committed yet.
    &[(0, Begin), (0, Run(Look)), (1, Run(Change)), (1, End), (0, Run(Depend))],
    &[(0, Begin), (0, Run(Change)), (1, Run(Depend)), (0, Run(Change)), (0, End)],
    &[(0, Begin), (0, Run(Add)), (1, Run(Depend)), (0, End)],
    // What a transaction has read or locked must stay so, and its snapshot must not begin too early.
    &[(0, Begin), (0, Run(Sweep)), (1, Run(Change)), (1, End), (0, Again)],
    &[(0, Begin), (0, Run(Any)), (1, Run(Change)), (1, End), (0, Run(Look))],
    &[(0, Begin), (0, Run(Any)), (0, Savepoint), (0, Run(Hold)), (0, RollBackToSavepoint), (1, Run(Change)), (1, End), (0, Again)],
    &[(0, Begin), (0, Run(Hold)), (0, Savepoint), (0, Run(Look)), (0, RollBackToSavepoint), (1, Run(Change)), (1, End), (0, Again)],
    &[(0, Begin), (1, Begin), (0, Run(Any)), (1, Run(Any)), (0, Run(Any))],
];

/// `has_two_sets`: the shards are on two replica sets.
pub fn schedule(seed: u64, has_two_sets: bool) -> Schedule {
    let mut dice = Dice::new(seed);
    let acts = acts(&mut dice);
    let has = |role| acts.iter().any(|it| it.1 == Run(role));
    let subject = subject_for(&mut dice, has);
    // Without gap locks, the most can happen behind a statement that waits.
    let levels = if has(Hold) && (has(Sweep) || has(Uproot)) && dice.chance(50) {
        &LEVELS[..4]
    } else {
        &LEVELS
    };
    let (tables, usual) = (subject.group(), *dice.pick(levels));
    let count = acts.iter().map(|it| it.0 + 1).max().unwrap_or(0);
    let session = |_| {
        let other = *dice.pick(&LEVELS);
        Session {
            level: if dice.chance(85) { usual } else { other },
            is_autocommit: dice.chance(80),
            has_safe_updates: dice.chance(6),
        }
    };
    let mut sessions = Vec::from_iter((0..count).map(session));
    let mut writer = Writer::new(dice, subject);
    let snapshot_sets = Vec::from_iter(sessions.iter().map(|_| writer.dice.below(2)));
    let (mut steps, mut has_all_snapshots) = (Vec::<Step>::new(), vec![false; count]);
    for (number, act) in acts {
        let is_repeatable = sessions[number].level == Level::RepeatableRead;
        // Each replica set opens its snapshot when it is first read, so plain reads are compared within one set only.
        let stays = has_two_sets && is_repeatable && !has_all_snapshots[number];
        writer.snapshot_set = stays.then_some(snapshot_sets[number]);
        let is_own =
            |it: &&Step| it.session == number && matches!(it.kind, Kind::Read | Kind::Write);
        let (kind, sql) = match act {
            Begin if is_repeatable && writer.dice.chance(10) => {
                has_all_snapshots[number] = true;
                (Kind::Border, "START TRANSACTION WITH CONSISTENT SNAPSHOT")
            }
            Begin if !sessions[number].is_autocommit => continue,
            Begin => (Kind::Private, "BEGIN"),
            Savepoint => (Kind::Private, "SAVEPOINT nested"),
            RollBackToSavepoint => (Kind::Border, "ROLLBACK TO SAVEPOINT nested"),
            End if writer.dice.chance(90) => (Kind::Border, "COMMIT"),
            End => (Kind::Border, "ROLLBACK"),
            Again => {
                steps.extend(steps.iter().rfind(is_own).cloned());
                continue;
            }
            Run(role) => {
                steps.push(writer.statement(number, role));
                continue;
            }
        };
        has_all_snapshots[number] &= act != End;
        steps.push(Step::new(number, kind, sql.to_owned()));
    }
    allow_joins(&mut sessions, &steps);
    Schedule {
        tables,
        sessions,
        steps,
    }
}

/// Whether `sql_safe_updates` forbids a join depends on its plan, and so on statistics, which no two runs share.
fn allow_joins(sessions: &mut [Session], steps: &[Step]) {
    for step in steps.iter().filter(|it| it.kind == Kind::Write) {
        let joins = step.sql.contains(" JOIN ") || step.sql.contains(" (SELECT ");
        sessions[step.session].has_safe_updates &= !joins;
    }
}

/// A table on which the roles that the schedule `has` can meet.
fn subject_for(dice: &mut Dice, has: impl Fn(Role) -> bool) -> &'static Table {
    let is_child = |it: &Table| it.parent.is_some();
    let moves_alone = |it: &Table| it.place == Place::ShardedBy("k") && is_child(it);
    match dice.below(10) {
        _ if has(Uproot) => subject(dice, moves_alone),
        0..4 if has(Move) => subject(dice, |it| it.place == Place::ShardedBy("k")),
        4..6 if has(Move) => subject(dice, moves_alone),
        0..4 if has(Depend) => subject(dice, is_child),
        0..4 if has(Sweep) => subject(dice, |it| it.place == Place::Reference),
        8.. if has(Add) => subject(dice, Table::is_numbered),
        9 if has(Change) => subject(dice, |it| matches!(it.place, Place::WithLookup(_))),
        _ => subject(dice, |_| true),
    }
}

fn subject(dice: &mut Dice, is_wanted: impl Fn(&Table) -> bool) -> &'static Table {
    let all = Vec::from_iter(tables::all().filter(|it| is_wanted(it)));
    dice.pick::<&Table>(&all)
}

/// A plot with a few further acts. Each session ends with the end of its transaction.
fn acts(dice: &mut Dice) -> Vec<(usize, Act)> {
    let mut acts = dice.pick(PLOTS).to_vec();
    for (_, act) in &mut acts {
        if matches!(act, Run(_)) && dice.chance(8) {
            *act = Run(Any);
        }
    }
    for _ in 0..dice.below(3) {
        let act = *dice.pick(&[Run(Any), Run(Any), Run(Look), Run(Change), Again]);
        acts.insert(dice.between(1, acts.len()), (dice.below(3), act));
    }
    for session in 0..3 {
        let own = Vec::from_iter(acts.iter().filter(|it| it.0 == session).map(|it| it.1));
        if own.first().is_some_and(|it| *it != Begin) && dice.chance(40) {
            acts.insert(0, (session, Begin));
        }
        if own.last().is_some_and(|it| *it != End) {
            acts.push((session, End));
        }
    }
    acts
}
