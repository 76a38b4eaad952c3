//! What a plan has to know first: columns, keys, numbers of sequences, and rows that servers have.

use vt_planner::sharding::{
    Answer, Column, Fetch, Keys, Plan, Query, Question, Reading, Refusal, ResultColumn, Route,
    route,
};
use vt_wire::result_set::parse_row;

use super::Session;
use super::gather::Text;
use super::sharded::Sharded;
use super::together::fill;
use crate::router::error::RouterError;
use crate::router::executor::Failure;
use crate::router::executor::sink::KEPT_LENGTH_MAX;
use crate::router::shards::Seen;

/// Questions that one statement may have: most of them are for the columns of its tables.
pub(super) const QUESTIONS_MAX: usize = 1_024;

impl Session {
    /// Plans until everything is known that the plan needs.
    pub(super) async fn plan_query(
        &mut self,
        seen: &mut Seen,
        sql: &[u8],
        writes: bool,
    ) -> Result<Plan, Failure> {
        let (options, modes) = (self.state.lex, self.state.modes());
        let plan = |seen: &Seen, answers: &[Answer]| route(sql, &options, modes, seen, answers);
        self.converse(seen, writes, plan).await
    }

    pub(super) async fn converse(
        &mut self,
        seen: &mut Seen,
        writes: bool,
        plan: impl Fn(&Seen, &[Answer]) -> Result<Plan, Refusal>,
    ) -> Result<Plan, Failure> {
        self.worker
            .shards
            .add_sources(seen, &self.worker.topology.load());
        let increment = self.state.settings.get(&b"div_precision_increment"[..]);
        seen.has_usual_precision = increment.is_none_or(|it| it == b"4");
        let mut answers = Vec::new();
        for _ in 0..QUESTIONS_MAX {
            let plan = plan(seen, &answers).map_err(RouterError::OverShards)?;
            let Route::Ask(question) = &plan.route else {
                return Ok(plan);
            };
            match question {
                Question::Columns { keyspace, table } => {
                    self.learn_columns(seen, keyspace, table).await?;
                }
                Question::Keys { keyspace, table } => {
                    self.learn_keys(seen, keyspace, table).await?;
                }
                Question::Numbers {
                    keyspace,
                    sequence,
                    count,
                } => {
                    let home = Box::pin(self.sequence_home(seen, keyspace, sequence)).await?;
                    let first = Box::pin(self.numbers(&home, sequence, *count)).await?;
                    answers.push(Answer::Numbers(first));
                }
                Question::Rows(query) => {
                    if writes {
                        self.begin_own(None).await?;
                    }
                    let rows = Box::pin(self.literal_rows(query)).await?;
                    answers.push(Answer::Rows(rows));
                }
                Question::Lookup(query) => {
                    // Else the query itself would begin the client's transaction, and hold its locks there.
                    if writes || !self.state.is_autocommit() {
                        self.begin_own(None).await?;
                    }
                    let work = async |it: &mut Self| it.literal_rows(query).await;
                    answers.push(Answer::Rows(Box::pin(self.ahead(work)).await?));
                }
            }
        }
        let refusal = Refusal::Construct("a statement that asks for so much".to_owned());
        Err(RouterError::OverShards(refusal).into())
    }

    /// The rows of a query, as literals.
    async fn literal_rows(&mut self, query: &Query) -> Result<Vec<Vec<Vec<u8>>>, Failure> {
        let texts = match self.plan_own(&query.sql).await? {
            Sharded::One(text) => vec![text],
            Sharded::Rows(texts, None) => texts,
            Sharded::Rows(..) => {
                return Err(RouterError::OverShards(Refusal::TooManyAnswers).into());
            }
            _ => return Err(RouterError::OverShards(Refusal::Confused).into()),
        };
        let mut all = Vec::new();
        for text in texts {
            let reading = match query.reading() {
                Some(reading) => reading,
                None => self.describe(query, &text).await?,
            };
            let sql = reading.select(&text.sql);
            for row in self.result_of(&Text { sql, ..text }).await?.rows {
                all.push(reading.literals(&row).map_err(RouterError::OverShards)?);
            }
        }
        Ok(all)
    }

    /// Asks a server for the types of what a query computes.
    async fn describe<'a>(
        &mut self,
        query: &'a Query,
        text: &Text,
    ) -> Result<Reading<'a>, Failure> {
        if self.state.has_setting(b"resultset_metadata", b"NONE") {
            let what = "a statement that copies computed values between shards, with resultset_metadata = NONE; set it to FULL";
            return Err(RouterError::OverShards(Refusal::Construct(what.to_owned())).into());
        }
        let description = Text {
            target: text.target.clone(),
            sql: query.description(&text.sql),
        };
        let columns = self.result_of(&description).await?.columns;
        let columns = columns.iter().map(|it| ResultColumn {
            kind: it.kind,
            is_binary: it.is_binary,
            has_members: it.has_members,
        });
        let columns: Vec<_> = columns.collect();
        Ok(query.described(&columns).map_err(RouterError::OverShards)?)
    }

    /// A question about tables' definitions, which all shards have alike. `sql` makes it for a shard's schema.
    fn for_any_shard(
        &self,
        seen: &Seen,
        keyspace: &str,
        sql: impl FnOnce(&str) -> String,
    ) -> Result<Text, Failure> {
        let unknown = || RouterError::UnknownDatabase(keyspace.to_owned());
        let shard = seen
            .any_shard(keyspace, &self.worker.topology.load())
            .ok_or_else(unknown)?;
        Ok(Text {
            target: Some(self.worker.shards.target(shard)?),
            sql: sql(&shard.schema).into_bytes(),
        })
    }

    /// Asks a server for the columns of a table.
    pub(super) async fn learn_columns(
        &mut self,
        seen: &mut Seen,
        keyspace: &str,
        table: &[u8],
    ) -> Result<(), Failure> {
        let text = self.for_any_shard(seen, keyspace, |schema| Column::query(schema, table))?;
        let result = self.result_of(&text).await?;
        let columns: Vec<_> = result.rows.into_iter().filter_map(Column::of_row).collect();
        // A user without rights in the keyspace sees no columns.
        seen.is_private |= columns.is_empty() || self.hides_columns();
        self.worker
            .shards
            .learn_columns(seen, keyspace, table, columns);
        Ok(())
    }

    /// Asks a server what tells the rows of a table apart.
    async fn learn_keys(
        &mut self,
        seen: &mut Seen,
        keyspace: &str,
        table: &[u8],
    ) -> Result<(), Failure> {
        let text = self.for_any_shard(seen, keyspace, |schema| Keys::query(schema, table))?;
        let rows = self.result_of(&text).await?.rows;
        let as_text = |value: Option<Vec<u8>>| {
            String::from_utf8_lossy(&value.unwrap_or_default()).into_owned()
        };
        let pair = |row: Vec<Option<Vec<u8>>>| {
            let mut row = row.into_iter().map(as_text);
            Some((row.next()?, row.next()?))
        };
        let keys = Keys::of_rows(rows.into_iter().filter_map(pair));
        seen.is_private |= keys.unique.is_empty() || self.hides_columns();
        self.worker.shards.learn_keys(seen, keyspace, table, keys);
        Ok(())
    }

    /// No query can overrule this setting.
    fn hides_columns(&self) -> bool {
        let name = b"show_gipk_in_create_table_and_information_schema";
        self.state.has_setting(name, b"OFF")
    }

    /// Reads what servers have for another, at all of them at once.
    pub(super) async fn read_for_others(
        &mut self,
        seen: &Seen,
        fetches: &[Fetch],
    ) -> Result<Vec<Vec<u8>>, Failure> {
        if fetches.is_empty() {
            return Ok(Vec::new());
        }
        let requests = fetches
            .iter()
            .map(|it| self.request_for(&self.text(&it.part, &[])?));
        let requests = requests.collect::<Result<_, _>>()?;
        let read = self.read_together(requests, async |mut streams, client| {
            let mut all: Vec<_> = fetches.iter().map(|it| (it.shipment(), 0)).collect();
            while !streams.is_over() {
                fill(&mut streams, client).await?;
                for ((stream, fetch), (shipment, length)) in
                    streams.all.iter_mut().zip(fetches).zip(&mut all)
                {
                    for row in stream.rows.drain(..) {
                        *length += row.len();
                        if *length > KEPT_LENGTH_MAX {
                            return Err(RouterError::AnswerTooLong(KEPT_LENGTH_MAX).into());
                        }
                        let row = parse_row(&row, fetch.width()).map_err(RouterError::from)?;
                        shipment.add(&row).map_err(RouterError::OverShards)?;
                    }
                    fetch
                        .check_against(shipment.rows(), seen.rows_shipped_max)
                        .map_err(RouterError::OverShards)?;
                }
            }
            Ok(all.into_iter().map(|(it, _)| it.into_sql()).collect())
        });
        Ok(Box::pin(read).await?.0)
    }
}
