//! Carries out plans as a router does, with every replica set on one server. Changes need a transaction around them.

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use vt_planner::LexOptions;
use vt_planner::sharding::{
    Answer, Column, Keys, Leftovers, Merged, Part, Plan, Query, Question, Refusal, ResultColumn,
    Route, Step, StepKind, merged, route,
};
use vt_planner::syntax::Modes;

use crate::outcome::{Cells, Outcome, run};
use crate::world::World;

/// Questions that one statement may have.
const QUESTIONS_MAX: usize = 256;
/// With this number sequences begin, for each statement anew.
pub const FIRST_NUMBER: u64 = 1000;

pub struct Carrier {
    pub world: World,
    pub conn: Conn,
    schema: String,
    numbers: u64,
    /// What servers got for the last statement.
    sent: Vec<(usize, Vec<u8>)>,
    /// The schemas that those texts name.
    pub reached: BTreeSet<String>,
    /// The planner ended the last statement itself.
    pub has_refused: bool,
    leftovers: Leftovers,
}

/// Why a statement ends early.
enum End {
    Failed(Outcome),
    Refused(Refusal),
    Broken(anyhow::Error),
}

impl From<anyhow::Error> for End {
    fn from(error: anyhow::Error) -> Self {
        End::Broken(error)
    }
}

impl Carrier {
    pub fn new(world: World, conn: Conn) -> Self {
        Carrier {
            world,
            conn,
            schema: String::new(),
            numbers: FIRST_NUMBER,
            sent: Vec::new(),
            reached: BTreeSet::new(),
            has_refused: false,
            leftovers: Leftovers::default(),
        }
    }

    /// What the client sees. An error rolls the transaction back.
    pub async fn carry(&mut self, sql: &[u8]) -> Result<Outcome> {
        self.sent.clear();
        self.reached.clear();
        self.numbers = FIRST_NUMBER;
        self.leftovers = Leftovers::default();
        let mut done = self.statement(sql, None).await;
        if done.is_ok() {
            done = self.tidy().await.and(done);
        }
        self.has_refused = matches!(done, Err(End::Refused(_)));
        let mut syntax_error = None;
        if let Err(End::Refused(Refusal::Syntax(_))) = done {
            let said = run(&mut self.conn, &[b"EXPLAIN ", sql].concat()).await?;
            syntax_error = Some(said).filter(|it| it.code() == Some(1064));
        }
        let failed = match done {
            Ok(outcome) => return Ok(outcome),
            Err(End::Broken(error)) => return Err(error),
            Err(End::Failed(outcome)) => outcome,
            Err(End::Refused(Refusal::Syntax(_))) if let Some(error) = &syntax_error => {
                self.has_refused = false;
                error.clone()
            }
            Err(End::Refused(refusal)) => Outcome::Failed {
                code: refusal.code(),
                message: refusal.to_string(),
            },
        };
        self.conn.query_drop("ROLLBACK").await?;
        Ok(failed)
    }

    /// The texts of the last statement, a line each.
    pub fn sent(&self) -> String {
        self.sent
            .iter()
            .map(|(set, sql)| format!("set {set}: {}\n", String::from_utf8_lossy(sql)))
            .collect()
    }

    async fn tidy(&mut self) -> Result<(), End> {
        let reached = self.reached.clone();
        for entries in std::mem::take(&mut self.leftovers).into_entries() {
            let plan = self.plan(|world, answers| {
                entries.tidy(&LexOptions::default(), Modes::default(), world, answers)
            });
            if let Route::Steps(steps) = plan.await?.route {
                self.steps(&steps, &[]).await?;
            }
        }
        self.reached = reached;
        Ok(())
    }

    /// With a query of the planner's own, the rows are its literals.
    async fn statement(&mut self, sql: &[u8], query: Option<&Query>) -> Result<Outcome, End> {
        let plan = self.plan(|world, answers| {
            route(
                sql,
                &LexOptions::default(),
                Modes::default(),
                world,
                answers,
            )
        });
        let plan = plan.await?;
        // Routers merge where rows are too many to travel. Here they never are, so every other such statement is merged.
        if !plan.fetches.is_empty()
            && query.is_none()
            && sql.len().is_multiple_of(2)
            && let Some(merged) = merged(sql, &LexOptions::default(), Modes::default(), &self.world)
        {
            return self.merge(&merged).await;
        }
        let mut fetched = Vec::new();
        for fetch in &plan.fetches {
            let rows = self.part(&fetch.part, &[]).await?.into_rows();
            fetch.check(rows.len()).map_err(End::Refused)?;
            let mut shipment = fetch.shipment();
            let added = rows.iter().try_for_each(|row| shipment.add(row));
            added.map_err(End::Refused)?;
            fetched.push(shipment.into_sql());
        }
        match plan.route {
            Route::Anywhere => {
                let home = self.world.places[0].shards[0].clone();
                self.answer(&Part::new(home.set, home.schema, sql), &[], query)
                    .await
            }
            Route::One(part) => self.answer(&part, &fetched, query).await,
            Route::Appended(parts) | Route::Each(parts) => {
                let mut all = Outcome::Changed(0);
                for part in &parts {
                    match (&mut all, self.answer(part, &fetched, query).await?) {
                        (Outcome::Rows { rows, .. }, next) => rows.extend(next.into_rows()),
                        (Outcome::Changed(sum), Outcome::Changed(more)) => *sum += more,
                        (_, next) => all = next,
                    }
                }
                Ok(all)
            }
            Route::Steps(steps) => self.steps(&steps, &fetched).await,
            Route::Ask(_) => Err(anyhow!("a question is no plan").into()),
        }
    }

    async fn answer(
        &mut self,
        part: &Part,
        fetched: &[Vec<u8>],
        query: Option<&Query>,
    ) -> Result<Outcome, End> {
        let Some(query) = query else {
            return self.part(part, fetched).await;
        };
        let text = part.sql(fetched);
        let there = |sql| Part::new(part.set, part.schema.clone(), sql);
        let reading = match query.reading() {
            Some(reading) => reading,
            None => {
                let description = there(query.description(&text));
                let Outcome::Rows { columns, .. } = self.part(&description, &[]).await? else {
                    return Err(anyhow!("a question has no columns").into());
                };
                let columns: Vec<ResultColumn> = columns.iter().map(|it| it.result).collect();
                query.described(&columns).map_err(End::Refused)?
            }
        };
        let mut rows = Vec::new();
        for row in self
            .part(&there(reading.select(&text)), &[])
            .await?
            .into_rows()
        {
            let literals = reading.literals(&row).map_err(End::Refused)?;
            rows.push(literals.into_iter().map(Some).collect());
        }
        let columns = Vec::new();
        Ok(Outcome::Rows { columns, rows })
    }

    async fn steps(&mut self, steps: &[Step], fetched: &[Vec<u8>]) -> Result<Outcome, End> {
        let mut sum = 0;
        for step in steps {
            let done = match &step.what {
                StepKind::Part(part) => self.part(part, fetched).await?,
                StepKind::Statement(sql) | StepKind::Lookup(sql) => {
                    Box::pin(self.statement(sql, None)).await?
                }
                StepKind::Leave(entries) => {
                    self.leftovers.add(entries).map_err(End::Refused)?;
                    continue;
                }
                StepKind::TakeOver(entries) => {
                    self.leftovers.check(entries).map_err(End::Refused)?;
                    continue;
                }
            };
            if let (Outcome::Changed(rows), true) = (done, step.counts) {
                sum += rows * (1 + u64::from(step.twice));
            }
        }
        Ok(Outcome::Changed(sum))
    }

    async fn merge(&mut self, merged: &Merged) -> Result<Outcome, End> {
        let (mut columns, mut rows) = (Vec::new(), Vec::new());
        for part in &merged.parts {
            if let Outcome::Rows {
                columns: own,
                rows: more,
            } = self.part(part, &[]).await?
            {
                columns = own;
                rows.extend(
                    more.into_iter()
                        .map(|mut it| (it.pop().flatten().unwrap_or_default(), it)),
                );
            }
        }
        columns.pop();
        rows.sort_by(|one, other| merged.compare(&one.0, &other.0));
        Ok(Outcome::Rows {
            columns,
            rows: rows.into_iter().map(|it| it.1).collect(),
        })
    }

    async fn plan(
        &mut self,
        plan: impl Fn(&World, &[Answer]) -> Result<Plan, Refusal>,
    ) -> Result<Plan, End> {
        let mut answers = Vec::new();
        for _ in 0..QUESTIONS_MAX {
            let plan = plan(&self.world, &answers).map_err(End::Refused)?;
            match plan.route {
                Route::Ask(Question::Columns { keyspace, table }) => {
                    let rows = self.describe(Column::query, &keyspace, &table).await?;
                    self.world.learn(
                        &keyspace,
                        table,
                        rows.into_iter().filter_map(Column::of_row).collect(),
                    );
                }
                Route::Ask(Question::Keys { keyspace, table }) => {
                    let rows = self.describe(Keys::query, &keyspace, &table).await?;
                    let text = |cell: &Option<Vec<u8>>| {
                        String::from_utf8_lossy(cell.as_deref().unwrap_or_default()).into_owned()
                    };
                    self.world.learn_keys(
                        &keyspace,
                        table,
                        Keys::of_rows(rows.iter().map(|it| (text(&it[0]), text(&it[1])))),
                    );
                }
                Route::Ask(Question::Numbers { count, .. }) => {
                    answers.push(Answer::Numbers(self.numbers));
                    self.numbers += count;
                }
                Route::Ask(Question::Rows(query) | Question::Lookup(query)) => {
                    let rows = Box::pin(self.statement(&query.sql, Some(&query))).await?;
                    let rows = rows.into_rows().into_iter();
                    let rows = rows.map(|row| row.into_iter().flatten().collect());
                    answers.push(Answer::Rows(rows.collect()));
                }
                _ => return Ok(plan),
            }
        }
        Err(anyhow!("the planner goes on asking").into())
    }

    async fn describe(
        &mut self,
        query: fn(&str, &[u8]) -> String,
        keyspace: &str,
        table: &[u8],
    ) -> Result<Vec<Cells>> {
        let place = self
            .world
            .place(keyspace)
            .context("the planner asks about no keyspace")?;
        Ok(run(
            &mut self.conn,
            query(&place.shards[0].schema, table).as_bytes(),
        )
        .await?
        .into_rows())
    }

    async fn part(&mut self, part: &Part, fetched: &[Vec<u8>]) -> Result<Outcome, End> {
        self.sent.push((part.set, part.text.bytes.clone()));
        for shard in self.world.named(&part.text.bytes) {
            if shard.set != part.set {
                let message = format!("set {} is asked for {}", part.set, shard.schema);
                return Err(End::Failed(Outcome::Failed { code: 0, message }));
            }
            self.reached.insert(shard.schema.clone());
        }
        if self.schema != part.schema {
            run(&mut self.conn, format!("USE `{}`", part.schema).as_bytes()).await?;
            self.schema.clone_from(&part.schema);
        }
        match run(&mut self.conn, &part.sql(fetched)).await? {
            failed @ Outcome::Failed { .. } => Err(End::Failed(failed)),
            outcome => Ok(outcome),
        }
    }
}
