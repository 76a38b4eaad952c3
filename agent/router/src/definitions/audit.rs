//! Audits existing tables for definitions and ids that did not pass through a router's checks; the leading coordinator
//! reports them as findings. It runs alongside applications, so it reads only samples of rows.

use std::collections::{BTreeMap, BTreeSet};

use vt_planner::ddl::{Proof, TableFacts, check_entry, unenforceable_keys};
use vt_planner::sharding::{ColumnKind, Shard};
use vt_proto::commit_marks;
use vt_proto::wire::TableProblem;
use vt_sql::{
    IgnoreCase,
    splice::{qualified, quoted},
    value::hex,
};
use vt_vschema::{CompiledKeyspace, CompiledTable, TableVindex};
use vt_wire::error_code::UNKNOWN_COLUMN;

use super::Inspector;
use super::proofs::SAMPLE_ROWS;
use crate::backend::Failure;
use crate::backend::own_account::{WITHOUT_INTERNAL_TABLE, if_table_exists, number};

/// The most problems reported at once. Further ones are found after these are fixed.
pub(super) const PROBLEMS_MAX: usize = 20;

fn text(sql: &[u8]) -> String {
    String::from_utf8_lossy(sql).into_owned()
}

/// A missing table or column is no error: it may be dropped during the audit, or exist only in some shards.
fn if_unchanged(found: Result<Option<String>, Failure>) -> Result<Option<String>, Failure> {
    match if_table_exists(found) {
        Err(Failure::Answer(error)) if error.code() == UNKNOWN_COLUMN => Ok(None),
        found => found.map(Option::flatten),
    }
}

/// The differences between replica sets that readers have lately found to last, and have corrected in the keyspace's.
pub(super) async fn torn_commits(inspector: &Inspector<'_>) -> Result<Vec<TableProblem>, Failure> {
    let (mut problems, mut done) = (Vec::new(), BTreeSet::new());
    for shard in inspector
        .keyspace()
        .shards
        .iter()
        .filter(|it| done.insert(it.set))
    {
        let Some(own) = inspector.account.worker.catalog.set(shard.set) else {
            continue;
        };
        let rows = match inspector
            .catalog_at(shard, commit_marks::corrections(&own))
            .await
        {
            Err(Failure::Answer(error)) if WITHOUT_INTERNAL_TABLE.contains(&error.code()) => {
                continue;
            }
            rows => rows?,
        };
        for row in rows.into_iter().flat_map(<[_; 2]>::try_from) {
            let [peer, time] = row.map(super::facts::text);
            problems.push(TableProblem {
                message: format!(
                    "at {time} UTC, only one of {own} and {peer} had its part of some transaction"
                ),
                is_torn_commit: true,
                ..TableProblem::default()
            });
        }
    }
    Ok(problems)
}

impl Inspector<'_> {
    pub(super) async fn audit(
        &self,
        vschema: &CompiledKeyspace,
    ) -> Result<Vec<TableProblem>, Failure> {
        let mut problems = self.differing_tables(vschema).await?;
        problems.truncate(PROBLEMS_MAX);
        let present = self.table_names().await?;
        for (name, entry) in vschema
            .tables()
            .filter(|it| present.iter().any(|name| vschema.is_same_table(name, it.0)))
        {
            let facts = self.facts(name).await?;
            let hidden = if_unchanged(self.hidden_rows(&facts, entry).await)?;
            let doubled = if_unchanged(self.doubled_id(&facts, entry).await)?;
            for (message, has_doubled_ids) in [(hidden, false), (doubled, true)] {
                problems.extend(message.map(|message| TableProblem {
                    table: facts.name(),
                    message,
                    has_doubled_ids,
                    ..TableProblem::default()
                }));
            }
            let unenforced = unenforceable_keys(&facts, &self.keys(name).await?, vschema);
            problems.extend(unenforced.into_iter().map(|message| TableProblem {
                table: facts.name(),
                message,
                is_unenforced_key: true,
                ..TableProblem::default()
            }));
            if problems.len() >= PROBLEMS_MAX {
                break;
            }
        }
        Ok(problems)
    }

    /// The reason why the table's vschema entry would be refused if it were new, if there is one.
    async fn hidden_rows(
        &self,
        facts: &TableFacts,
        entry: &CompiledTable,
    ) -> Result<Option<String>, Failure> {
        let proofs = match check_entry(facts, None, entry) {
            Ok(proofs) => proofs,
            Err(reason) => return Ok(Some(reason)),
        };
        let is_readable = |vindex: &TableVindex| {
            let mut kinds = vindex
                .columns
                .iter()
                .filter_map(|it| Some(facts.column(it)?.kind));
            kinds.all(|it| it.is_string() || matches!(it, ColumnKind::Integer { .. }))
        };
        for proof in proofs {
            let holds = match &proof {
                Proof::InShard(_) => self.holds(&proof, facts, entry).await?,
                Proof::Placed(vindex) if is_readable(vindex) => {
                    self.are_placed(facts, vindex, entry.primary() == Some(vindex), false)
                        .await?
                }
                // Check only owned lookups: in others, a NULL or a deleted owner row may explain a missing entry.
                Proof::LookedUp(vindex)
                    if is_readable(vindex) && vindex.is_owned && vindex.columns.len() == 1 =>
                {
                    self.are_first_rows_looked_up(facts, vindex).await?
                }
                Proof::Copied => {
                    facts.filled_shards.len() == self.keyspace().shards.len()
                        || self.has_changed(facts).await?
                }
                _ => true,
            };
            if !holds {
                return Ok(Some(proof.failure(facts)));
            }
        }
        Ok(None)
    }

    /// Whether the set of non-empty shards has changed, as it does while a reference table gets its first rows.
    async fn has_changed(&self, facts: &TableFacts) -> Result<bool, Failure> {
        Ok(self.facts(&facts.name).await?.filled_shards != facts.filled_shards)
    }

    /// Whether the table's first rows have lookup entries. A lookup added to a non-empty table lacks the oldest rows.
    async fn are_first_rows_looked_up(
        &self,
        facts: &TableFacts,
        vindex: &TableVindex,
    ) -> Result<bool, Failure> {
        let lookup = vindex.vindex.lookup().filter(|it| !it.is_of_loose_text);
        let (Some(lookup), Some(column)) = (lookup, facts.column(&vindex.columns[0])) else {
            return Ok(true);
        };
        let home = Inspector::new(
            self.account,
            lookup.keyspace().unwrap_or(self.keyspace().name),
        )?;
        let name = text(&quoted(column.name.as_bytes()));
        let (shown, introducer) = if column.collation.is_empty() {
            (name.clone(), "_binary")
        } else {
            (format!("CONVERT({name} USING utf8mb4)"), "_utf8mb4")
        };
        for shard in facts
            .filled_shards
            .iter()
            .map(|it| &self.keyspace().shards[*it])
        {
            let table = text(&qualified(&shard.schema, &facts.name));
            let sql = format!(
                "SELECT CAST({shown} AS BINARY) FROM (SELECT {name} FROM {table} LIMIT {SAMPLE_ROWS}) s WHERE {name} IS NOT NULL LIMIT 1"
            );
            let Some(value) = self
                .rows_at(shard, &*sql)
                .await?
                .into_iter()
                .flatten()
                .flatten()
                .next()
            else {
                continue;
            };
            let literal = match column.kind {
                ColumnKind::Integer { .. } => text(&value),
                _ => format!("{introducer} x'{}'", hex(&value)),
            };
            let condition = format!("{} = {literal}", text(&quoted(lookup.from[0].as_bytes())));
            let found = home
                .is_in_any(
                    home.keyspace().shards,
                    lookup.table_name().as_bytes(),
                    &condition,
                )
                .await;
            // A concurrent DELETE also removes the lookup row, so check that the row still exists.
            if if_table_exists(found)? != Some(true)
                && self.rows_at(shard, sql).await? == [[Some(value)]]
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Looks for an id that occurs in two shards. That is likely if each shard uses its own AUTO_INCREMENT counter.
    async fn doubled_id(
        &self,
        facts: &TableFacts,
        entry: &CompiledTable,
    ) -> Result<Option<String>, Failure> {
        let column = facts
            .columns
            .iter()
            .find(|it| it.is_numbered)
            .zip(entry.primary());
        let Some((column, _)) =
            column.filter(|(column, primary)| primary.columns != [column.name.to_lower_name()])
        else {
            return Ok(None);
        };
        // With a key such as (tenant, id), duplicate ids may be intended.
        let keys = self.keys(&facts.name).await?;
        if !keys.unique.iter().any(|it| {
            it.columns
                .first()
                .is_some_and(|it| it.eq_ignore_case(&column.name))
        }) {
            return Ok(None);
        }
        let name = text(&quoted(column.name.as_bytes()));
        let mut seen: BTreeMap<u64, &Shard> = BTreeMap::new();
        for shard in facts
            .filled_shards
            .iter()
            .map(|it| &self.keyspace().shards[*it])
        {
            let table = text(&qualified(&shard.schema, &facts.name));
            let ends = ["ASC", "DESC"].map(|it| {
                format!("(SELECT {name} FROM {table} ORDER BY {name} {it} LIMIT {SAMPLE_ROWS})")
            });
            for id in self
                .rows_at(shard, ends.join(" UNION "))
                .await?
                .iter()
                .filter_map(|it| number(it.first()))
            {
                // Check again, because the row may have moved from the other shard to this one.
                if let Some(other) = seen.insert(id, shard)
                    && self
                        .is_in_any([other], &facts.name, &format!("{name} = {id}"))
                        .await?
                {
                    return Ok(Some(format!(
                        "several rows of {} have {id} in the AUTO_INCREMENT column {}",
                        facts.name(),
                        column.name
                    )));
                }
            }
        }
        Ok(None)
    }
}
