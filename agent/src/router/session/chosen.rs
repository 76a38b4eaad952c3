//! A session whose database names shards, as `shop:-80` and `shop[40-c0]` do. Each of them gets the text as it is: no vindex is asked or kept
//! up, and their rows follow each other.

use vt_planner::Kind;
use vt_planner::sharding::Refusal;
use vt_planner::vitess::in_shard;

use super::Session;
use super::analysis::Analysis;
use super::gather::{Several, Step, Text, What};
use super::sharded::{Sharded, is_of_session};
use crate::router::error::RouterError;
use crate::router::shards::Seen;
use crate::router::state::Database;
use crate::router::users::Needs;

fn refuse<T>(what: &str) -> Result<T, RouterError> {
    Err(RouterError::OverShards(Refusal::Construct(what.to_owned())))
}

impl Session {
    /// A row that is put into one shard by name may lie where its keyspace never looks for it.
    pub(super) fn check_shard(&self, kind: &Kind) -> Result<(), RouterError> {
        let is_there =
            matches!(&self.state.database, Some(Database::Shard { range, .. }) if !range.is_full());
        let inserts = matches!(kind, Kind::Insert | Kind::Replace | Kind::LoadData { .. });
        match is_there && inserts && self.state.variables.targeted_writes != Some(1) {
            true => refuse(
                "INSERT into one shard by its name, where the keyspace might not find the row; \
                 select the keyspace without the shard, or SET vitrail_targeted_writes = 1",
            ),
            false => Ok(()),
        }
    }

    /// The text for each chosen shard.
    pub(super) fn chosen_texts(
        &self,
        seen: &Seen,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Vec<Text>, RouterError> {
        let home = seen.home().ok_or(RouterError::NoKeyspace)?;
        if analysis.first.rest.is_some() {
            return refuse("several statements in one text");
        }
        let is_other = |name: &String| name != home.keyspace && seen.has(name);
        if analysis.schemas.iter().any(is_other) {
            return refuse("another keyspace in a session that has chosen shards");
        }
        let texts = home.shards.iter().map(|shard| {
            Ok(Text {
                target: Some(self.worker.shards.target(shard)?),
                sql: in_shard(sql, &analysis.first, home.keyspace, &shard.schema),
            })
        });
        texts.collect()
    }

    pub(super) fn plan_chosen(
        &self,
        seen: &Seen,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Sharded, RouterError> {
        let kind = &analysis.first.kind;
        let mut texts = self.chosen_texts(seen, analysis, sql)?;
        if analysis.needs == Needs::NONE
            && analysis.schemas.is_empty()
            && (is_of_session(kind) || *kind == Kind::Select)
        {
            return Ok(Sharded::Anywhere);
        }
        let step = |text| Step {
            what: What::Text(text),
            counts: true,
            twice: false,
        };
        Ok(match kind {
            _ if texts.len() == 1 => Sharded::One(texts.remove(0)),
            Kind::Show(_) | Kind::Explain { .. } => Sharded::One(texts.remove(0)),
            Kind::Select => Sharded::Rows(texts, None),
            Kind::Update | Kind::Delete => Sharded::Each(Several {
                steps: texts.into_iter().map(step).collect(),
                insert_id: None,
            }),
            Kind::Ddl | Kind::Maintenance => {
                Sharded::Defined(self.define(seen, analysis.traits, sql)?)
            }
            _ => {
                return refuse(
                    "this statement in a session that has chosen several shards; choose one",
                );
            }
        })
    }
}
