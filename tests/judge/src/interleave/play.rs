//! Plays a schedule step by step. The next statement is sent when all earlier ones have ended or wait for a lock.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::schedule::Schedule;
use super::stage::Stage;
use super::tables::OFFICE;
use crate::statement_result::{Cells, StatementResult, run};

/// The pause between two looks at the locks.
const LOOK_AGAIN: Duration = Duration::from_millis(3);
/// A statement that has run for this long waits for something that is not a row of the schedule.
const STALLED: Duration = Duration::from_secs(3);

/// What has become of one step. Times count the statements that were sent.
#[derive(Clone, Default)]
pub struct Event {
    pub sent: Option<usize>,
    pub ended: Option<usize>,
    /// `None` while it runs, or if the step was left out.
    pub result: Option<StatementResult>,
}

impl Event {
    pub fn has_waited(&self) -> bool {
        self.ended > self.sent.map(|it| it + 1)
    }

    pub fn code(&self) -> Option<u16> {
        self.result.as_ref()?.code()
    }

    /// Whether this step had ended when the other one was sent.
    pub fn precedes(&self, other: &Event) -> bool {
        self.ended.is_some() && self.ended <= other.sent
    }
}

/// One event for each step, and the rows at the end.
pub struct History {
    pub events: Vec<Event>,
    pub rows: Vec<Vec<Cells>>,
}

/// A schedule that is being played.
pub struct Play<'a> {
    pub stage: &'a mut Stage,
    schedule: &'a Schedule,
    pub events: Vec<Event>,
    running: JoinSet<(usize, Conn, Result<StatementResult>)>,
    clock: usize,
}

impl<'a> Play<'a> {
    pub async fn begin(stage: &'a mut Stage, schedule: &'a Schedule) -> Result<Self> {
        stage.restore(schedule.tables).await?;
        for (session, conn) in schedule.sessions.iter().zip(&mut stage.sessions) {
            let conn = conn.as_mut().context("a connection")?;
            conn.query_drop(session.to_string()).await?;
        }
        Ok(Play {
            events: vec![Event::default(); schedule.steps.len()],
            running: JoinSet::new(),
            clock: 0,
            stage,
            schedule,
        })
    }

    /// The next step of each session that waits for nothing. If there is none, it first waits for a statement to end.
    pub async fn sendable(&mut self) -> Result<Vec<usize>> {
        loop {
            let steps = self.schedule.steps.iter().zip(&self.events);
            let next = |session: usize| {
                self.stage.sessions[session].as_ref()?;
                let mut steps = steps.clone();
                steps.position(|(step, event)| step.session == session && event.sent.is_none())
            };
            let mut all = Vec::from_iter((0..self.schedule.sessions.len()).filter_map(next));
            all.sort_unstable();
            if !all.is_empty() || self.running.is_empty() {
                return Ok(all);
            }
            self.take_next().await?;
            self.settle().await?;
        }
    }

    pub fn has_waiters(&self) -> bool {
        !self.running.is_empty()
    }

    /// Sends `sql` as this step. With `None`, the step is left out.
    pub async fn send(&mut self, step: usize, sql: Option<&str>) -> Result<()> {
        self.events[step].sent = Some(self.clock);
        self.clock += 1;
        let Some(sql) = sql.map(|it| it.replace(OFFICE, &self.stage.office)) else {
            self.events[step].ended = Some(self.clock);
            return Ok(());
        };
        let conn = self.stage.sessions[self.schedule.steps[step].session].take();
        let mut conn = conn.context("a session that waits for nothing")?;
        self.running.spawn(async move {
            let result = run(&mut conn, sql.as_bytes()).await;
            (step, conn, result)
        });
        self.settle().await
    }

    async fn take_next(&mut self) -> Result<()> {
        let (step, conn, result) = self.running.join_next().await.context("a statement")??;
        self.stage.sessions[self.schedule.steps[step].session] = Some(conn);
        let event = &mut self.events[step];
        (event.ended, event.result) = (Some(self.clock), Some(result?));
        Ok(())
    }

    async fn settle(&mut self) -> Result<()> {
        let (started, mut looks) = (Instant::now(), 0);
        // It looks twice, because a server needs a moment to find a deadlock.
        while !self.running.is_empty() && looks < 2 && started.elapsed() < STALLED {
            let pause = LOOK_AGAIN.max(started.elapsed() / 4);
            if let Ok(taken) = timeout(pause, self.take_next()).await {
                taken?;
                looks = 0;
            } else if self.stage.waiting().await? >= self.running.len() {
                looks += 1;
            } else {
                looks = 0;
            }
        }
        Ok(())
    }

    /// Rolls back whatever is still open.
    pub async fn abandon(mut self) -> Result<()> {
        loop {
            for conn in self.stage.sessions.iter_mut().flatten() {
                conn.query_drop("ROLLBACK").await?;
            }
            if self.running.is_empty() {
                return Ok(());
            }
            self.take_next().await?;
        }
    }

    /// Call when nothing is left to send.
    pub async fn end(self) -> Result<History> {
        Ok(History {
            rows: self.stage.rows(self.schedule.tables).await?,
            events: self.events,
        })
    }
}

/// Plays the steps in their order, as far as their sessions do not wait.
pub async fn in_order(
    stage: &mut Stage,
    schedule: &Schedule,
    skipped: &BTreeSet<usize>,
) -> Result<History> {
    let mut play = Play::begin(stage, schedule).await?;
    while let Some(&next) = play.sendable().await?.first() {
        let step = &schedule.steps[next];
        let is_undefined =
            skipped.contains(&next) || play.has_waiters() && schedule.reads_dirty(step);
        play.send(next, (!is_undefined).then_some(&step.sql))
            .await?;
    }
    play.end().await
}

fn shown(rows: &[Cells]) -> String {
    let cell = |it: &Option<Vec<u8>>| {
        String::from_utf8_lossy(it.as_deref().unwrap_or(b"NULL")).into_owned()
    };
    let row = |it: &Cells| format!("({})", Vec::from_iter(it.iter().map(cell)).join(" "));
    rows.iter().map(row).collect()
}

impl History {
    /// The steps in the order in which they were sent, with their results, and then the rows.
    pub fn describe(&self, schedule: &Schedule) -> String {
        let mut steps = Vec::from_iter(schedule.steps.iter().zip(&self.events));
        steps.sort_by_key(|it| it.1.sent);
        let mut text = String::new();
        for (step, event) in steps {
            let result = match &event.result {
                None => "left out".to_owned(),
                Some(StatementResult::Rows { rows, .. }) => format!("[{}]", shown(rows)),
                Some(StatementResult::Changed(count)) => count.to_string(),
                Some(StatementResult::Failed { code, message }) => format!("{code} {message:.90}"),
            };
            let end = event.ended.filter(|_| event.has_waited());
            let wait = end.map_or(String::new(), |it| format!("waits for {}: ", it - 1));
            let (time, name) = (event.sent.unwrap_or(0), ["A", "B", "C"][step.session]);
            let _ = writeln!(text, "  {time:2} {name}: {} -- {wait}{result}", step.sql);
        }
        for (table, rows) in schedule.tables.iter().zip(&self.rows) {
            let _ = writeln!(text, "  {}: {}", table.name, shown(rows));
        }
        text
    }
}
