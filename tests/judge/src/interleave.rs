//! The judge of interleavings. It draws schedules of several sessions, plays each through routers and on a plain server,
//! and shrinks those whose results one server could not have given.

mod draw;
mod play;
mod schedule;
mod search;
mod stage;
mod statements;
mod tables;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};
use tokio::task::JoinSet;
use vt_planner::sharding::passes_of_writes;

use self::schedule::{Kind, Schedule};
use self::search::REFUSED;
use self::stage::Stage;
use self::tables::{OFFICE, Variant};
pub use self::tables::{OFFICE_VSCHEMA, vschema};
use self::verdict::{Likeness, Verdict};
use crate::statement_result::run;

/// After this many failures, further ones are only counted, because shrinking takes long.
const SHOWN_MAX: usize = 40;

/// Two empty keyspaces. Several such pairs are played on at the same time.
#[derive(Clone)]
pub struct Keyspaces {
    /// It has four shards, and the [`vschema`].
    pub sharded: String,
    /// It is unsharded, on the replica set of the first shard, and has the [`OFFICE_VSCHEMA`].
    pub office: String,
    /// The primaries of both: one, or two with two neighbouring shards each.
    pub primaries: Vec<Opts>,
}

pub struct Wish {
    pub routers: Vec<Opts>,
    /// An empty server with the performance schema.
    pub plain: Opts,
    /// The seed of a schedule decides which pair it is played on.
    pub keyspaces: Vec<Keyspaces>,
    pub seeds: Range<u64>,
}

#[derive(Default)]
pub struct Report {
    pub schedules: usize,
    pub wrong: usize,
    /// The schedules that ended in a deadlock or a lock timeout which the plain server did not give.
    pub extra_errors: usize,
    pub statements: usize,
    pub refused: usize,
    pub waits: usize,
    likenesses: BTreeMap<Likeness, usize>,
    passes: BTreeSet<String>,
}

impl Report {
    /// The planner's passes for writes that no statement has reached.
    pub fn missed_passes(&self) -> Vec<&'static str> {
        let all = passes_of_writes();
        all.filter(|it| !self.passes.contains(*it)).collect()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} schedules, {} wrong, {} with a 1213 or 1205 that MySQL does not give; {} statements, {} waited, {} refused",
            self.schedules,
            self.wrong,
            self.extra_errors,
            self.statements,
            self.waits,
            self.refused
        )?;
        writeln!(f, "like one server: {:?}", self.likenesses)?;
        writeln!(f, "passes reached: {:?}", self.passes)?;
        writeln!(f, "passes for writes missed: {:?}", self.missed_passes())
    }
}

/// Plays the schedules, and prints each wrong one with its seed.
pub async fn compare(wish: Wish) -> Result<Report> {
    let report = Arc::new(Mutex::new(Report::default()));
    let mut runs = JoinSet::new();
    for (number, names) in (0..).zip(&wish.keyspaces) {
        let mut judge = Judge::new(&wish, names, Arc::clone(&report)).await?;
        let count = wish.keyspaces.len() as u64;
        let seeds = wish.seeds.clone().filter(move |it| it % count == number);
        runs.spawn(async move {
            for seed in seeds {
                judge.play(seed).await.context(format!("seed {seed}"))?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = runs.join_next().await {
        done??;
    }
    let mut report = report.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(std::mem::take(&mut report))
}

struct Judge {
    names: Keyspaces,
    routed: Stage,
    /// One for each [`Variant`].
    plain: [Stage; 3],
    report: Arc<Mutex<Report>>,
}

/// One schedule, played on both sides.
struct Trial {
    routed: play::History,
    damage: Vec<String>,
    verdict: Verdict,
}

impl Trial {
    fn is_wrong(&self) -> bool {
        self.verdict.likeness.is_none() || !self.damage.is_empty()
    }
}

impl Judge {
    async fn new(wish: &Wish, names: &Keyspaces, report: Arc<Mutex<Report>>) -> Result<Self> {
        let plain = async |variant, suffix: &str| {
            let names = Keyspaces {
                sharded: names.sharded.clone() + suffix,
                office: names.office.clone() + suffix,
                primaries: vec![wish.plain.clone()],
            };
            let mut conn = Conn::new(wish.plain.clone()).await?;
            for name in [&names.sharded, &names.office] {
                conn.query_drop(format!("CREATE DATABASE {name}")).await?;
            }
            Stage::build(&names, (&names.primaries, &names.primaries), variant).await
        };
        Ok(Judge {
            routed: Stage::build(names, (&wish.routers, &names.primaries), Variant::Usual).await?,
            plain: [
                plain(Variant::Usual, "").await?,
                plain(Variant::Descending, "_descending").await?,
                plain(Variant::WideKeys, "_wide").await?,
            ],
            names: names.clone(),
            report,
        })
    }

    fn count<T>(&self, change: impl FnOnce(&mut Report) -> T) -> T {
        change(&mut self.report.lock().unwrap_or_else(PoisonError::into_inner))
    }

    async fn play(&mut self, seed: u64) -> Result<()> {
        let schedule = draw::schedule(seed, self.names.primaries.len() > 1);
        let trial = self.trial(&schedule).await?;
        let events = &trial.routed.events;
        let (is_shown, lacks_passes) = self.count(|report| {
            report.schedules += 1;
            report.wrong += usize::from(trial.is_wrong());
            report.extra_errors += usize::from(trial.verdict.has_extra_error);
            report.statements += events.len();
            report.waits += events.iter().filter(|it| it.has_waited()).count();
            report.refused += events
                .iter()
                .filter(|it| it.code() == Some(REFUSED))
                .count();
            if let Some(likeness) = trial.verdict.likeness {
                *report.likenesses.entry(likeness).or_default() += 1;
            }
            if report.schedules % 1_000 == 0 {
                eprint!("{report}");
            }
            (
                report.wrong <= SHOWN_MAX,
                !report.missed_passes().is_empty(),
            )
        });
        if lacks_passes {
            self.note_passes(&schedule).await?;
        }
        if trial.is_wrong() && is_shown {
            let (schedule, trial) = self.shrink(schedule, trial).await?;
            println!("WRONG {}", self.describe(seed, &schedule, &trial));
        } else if trial.is_wrong() {
            println!("WRONG seed {seed}");
        } else if trial.verdict.has_extra_error && std::env::var_os("VT_JUDGE_DEADLOCKS").is_some()
        {
            println!("DEADLOCK {}", self.describe(seed, &schedule, &trial));
        }
        Ok(())
    }

    async fn trial(&mut self, schedule: &Schedule) -> Result<Trial> {
        let (mut skipped, mut damage) = (BTreeSet::new(), Vec::new());
        loop {
            let routed = play::in_order(&mut self.routed, schedule, &skipped).await?;
            damage.extend(self.routed.damage(schedule.tables, &routed.rows).await?);
            // A write that has waited may have read uncommitted rows before or after that. It is played again without it.
            let mut steps = schedule.steps.iter().zip(&routed.events);
            match steps.position(|(step, event)| schedule.reads_dirty(step) && event.has_waited()) {
                Some(step) => skipped.insert(step),
                None => {
                    let verdict = verdict::judge(&mut self.plain, schedule, &routed).await?;
                    return Ok(Trial {
                        routed,
                        damage,
                        verdict,
                    });
                }
            };
        }
    }

    async fn shrink(&mut self, schedule: Schedule, trial: Trial) -> Result<(Schedule, Trial)> {
        let mut least = (schedule, trial);
        'smaller: loop {
            for schedule in least.0.smaller() {
                let trial = self.trial(&schedule).await?;
                if trial.is_wrong() {
                    least = (schedule, trial);
                    continue 'smaller;
                }
            }
            return Ok(least);
        }
    }

    fn describe(&self, seed: u64, schedule: &Schedule, trial: &Trial) -> String {
        let sessions = schedule.sessions.iter().map(|it| {
            let autocommit = if it.is_autocommit {
                ""
            } else {
                ", no autocommit"
            };
            format!("{}{autocommit}", it.level.name())
        });
        format!(
            "seed {seed}, {} replica sets, sessions {:?} {}\nthrough routers:\n{}on one server:\n{}",
            self.names.primaries.len(),
            Vec::from_iter(sessions),
            trial.damage.join("; "),
            trial.routed.describe(schedule),
            trial.verdict.plain.describe(schedule),
        )
    }

    /// Asks which passes plan the schedule's writes, each at its session's isolation level.
    async fn note_passes(&mut self, schedule: &Schedule) -> Result<()> {
        self.routed.restore(schedule.tables).await?;
        for step in schedule.steps.iter().filter(|it| it.kind == Kind::Write) {
            let conn = self.routed.sessions[step.session].as_mut();
            let conn = conn.context("a connection")?;
            let sql = step.sql.replace(OFFICE, &self.names.office);
            let plan = run(conn, format!("VEXPLAIN PLAN {sql}").as_bytes()).await?;
            conn.query_drop("ROLLBACK").await?;
            for json in plan.into_rows().into_iter().flatten().flatten() {
                let mut plan: serde_json::Value = serde_json::from_slice(&json)?;
                let passes: Vec<String> = serde_json::from_value(plan["Passes"].take())?;
                self.count(|report| report.passes.extend(passes));
            }
        }
        Ok(())
    }
}
