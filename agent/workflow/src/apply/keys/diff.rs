//! Compares the tables in use with their copies while both change. They are on one server, so one snapshot shows both.
//! A row may differ in it only if the binary log has a change of that row which is not copied yet.

use std::{collections::BTreeSet, time::Duration};

use super::copier::Copier;
use crate::error::{Error, Result};
use crate::frame::compare::{Cursor, Range, Reading};
use crate::plan::key::RowKey;

/// How many times a row must differ before that counts: a commit is visible just before it enters `gtid_executed`.
const ROUNDS: u32 = 3;
const ROUND_PAUSE: Duration = Duration::from_millis(50);

pub struct Diff {
    /// The number of the comparison request that this run serves.
    pub request: u32,
    pub cursor: Cursor,
}

impl Diff {
    pub fn new(request: u32) -> Self {
        Self {
            request,
            cursor: Cursor::default(),
        }
    }

    /// Compares the next range. Returns whether all tables have been compared, and fails if a row differs.
    pub async fn step(&mut self, copier: &mut Copier) -> Result<bool> {
        let number = self.cursor.flow;
        let Some(flow) = copier.plan.flows.get(number) else {
            return Ok(true);
        };
        copier.session.adapt_to(flow).await?;
        let range = self.cursor.range(&mut copier.session, flow).await?;
        let reading = read(copier, number, &range).await?;
        self.cursor
            .advance(&range, reading.rows, copier.rows_min[number]);
        confirm(copier, number, &range, reading.different).await?;
        Ok(self.cursor.flow == copier.plan.flows.len())
    }
}

async fn read(copier: &mut Copier, number: usize, range: &Range) -> Result<Reading> {
    let (session, flow) = (&mut copier.session, &copier.plan.flows[number]);
    session.adapt_to(flow).await?;
    session.run("COMMIT").await?;
    session
        .run("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        .await?;
    session
        .run("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
        .await?;
    let mut reading = Reading::take(session, None, flow, range).await?;
    session.run("COMMIT").await?;
    let has_switched = !copier.state.switch_gtid.is_empty();
    let opposite = has_switched.then(|| &copier.plan.opposite[number]);
    reading
        .check_conversions(session, &copier.places, (flow, opposite), range)
        .await?;
    Ok(reading)
}

/// Confirms differences by comparing the whole range again. Looking rows up by key, as the copy does, would hide a key
/// that fails to match its row.
async fn confirm(
    copier: &mut Copier,
    number: usize,
    range: &Range,
    mut different: BTreeSet<RowKey>,
) -> Result<()> {
    for round in 1.. {
        if different.is_empty() {
            break;
        }
        copier.read_log(false).await?;
        copier.changes.keys.remove_from(number, &mut different)?;
        let Some(first) = different.first() else {
            break;
        };
        if round == ROUNDS {
            return Err(Error::Different(format!(
                "{} differs from its copy, as do {} more rows near it. A change has bypassed the binary log, or a \
                 generated column was computed in another time zone",
                copier.plan.flows[number].row(first),
                different.len() - 1
            )));
        }
        tokio::time::sleep(ROUND_PAUSE).await;
        let again = read(copier, number, range).await?.different;
        different.retain(|it| again.contains(it));
    }
    Ok(())
}
