//! Updates a table's vschema entry for CREATE TABLE and ALTER TABLE: a new child joins its parent, a renamed column
//! keeps its vindex, and a dropped unique key takes its lookup along.

use vt_planner::ddl::{Changes, Verb, is_placed_by_router};
use vt_sql::{LexOptions, splice::quoted_name};
use vt_vschema::{AlterVschema, CompiledKeyspace, CompiledTable, Keyspace, OWN_LOOKUP_SUFFIX};

use super::renames::VschemaSteps;
use super::{Inspector, refusal};
use crate::backend::Failure;

/// A vschema as a document that can be altered, and compiled for the checks.
#[derive(Clone)]
pub struct Draft {
    document: Keyspace,
    pub compiled: CompiledKeyspace,
}

impl Draft {
    /// `compiled` is the same vschema as `text`, but may know how the servers compare names.
    pub fn new(text: &str, compiled: &CompiledKeyspace) -> Self {
        Draft {
            document: Keyspace::parse(text)
                .map(|it| it.document)
                .unwrap_or_default(),
            compiled: compiled.clone(),
        }
    }

    fn altered(&self, keyspace: &str, statements: &[String]) -> Result<Self, Failure> {
        let mut document = self.document.clone();
        for sql in statements {
            let change = AlterVschema::parse(sql.as_bytes(), &LexOptions::default());
            let altered =
                change.and_then(|it| it.map(|it| it.apply(keyspace, &document)).transpose());
            document = altered
                .map_err(|it| refusal(it.to_string()))?
                .unwrap_or(document);
        }
        let mut compiled = document
            .compile()
            .map_err(|it| refusal(it[0].to_string()))?;
        compiled.name_case = self.compiled.name_case;
        Ok(Draft { document, compiled })
    }
}

fn drop_entry(table: &[u8]) -> String {
    format!(
        "ALTER VSCHEMA DROP TABLE {}",
        quoted_name(&String::from_utf8_lossy(table))
    )
}

impl Inspector<'_> {
    /// The keyspace's present vschema.
    pub fn draft(&self, compiled: &CompiledKeyspace) -> Draft {
        let snapshot = self.account.worker.topology.load();
        let route = snapshot.keyspace(self.keyspace().name);
        Draft::new(
            route
                .and_then(|it| it.vschema.as_deref())
                .unwrap_or_default(),
            compiled,
        )
    }

    /// Plans the changes of the entry, and applies them to `draft`. Only a router can undo one if the DDL fails.
    pub async fn plan_entry(
        &self,
        changes: &Changes,
        draft: &mut Draft,
        can_undo: bool,
    ) -> Result<VschemaSteps, Failure> {
        if changes.drops && can_undo {
            let placed = changes
                .tables
                .iter()
                .filter(|it| draft.compiled.table(it).is_some_and(is_placed_by_router));
            let after = placed.map(|it| drop_entry(it)).collect();
            return Ok(VschemaSteps {
                after,
                ..VschemaSteps::default()
            });
        }
        let is_definition = matches!(changes.verb, Verb::CreateTable | Verb::AlterTable);
        let ([name], true) = (
            &changes.tables[..],
            is_definition && self.has_several_shards(),
        ) else {
            return Ok(VschemaSteps::default());
        };
        let steps = match draft.compiled.table(name) {
            None if can_undo || changes.verb == Verb::CreateTable => {
                self.place_child(changes, name, draft).await?
            }
            Some(entry) if changes.verb == Verb::AlterTable => {
                self.follow_keys(changes, (name, entry), draft, can_undo)
                    .await?
            }
            _ => VschemaSteps::default(),
        };
        let steps = self
            .unplace_if_needed(changes, (name, draft), can_undo, steps)
            .await?;
        let all = [&steps.before[..], &steps.after].concat();
        if !all.is_empty() {
            *draft = draft.altered(self.keyspace().name, &all)?;
        }
        Ok(steps)
    }

    /// Drops the entry of an empty table if the DDL does not fit it, and a router has added it or its column goes.
    async fn unplace_if_needed(
        &self,
        changes: &Changes,
        (name, draft): (&[u8], &Draft),
        can_undo: bool,
        steps: VschemaSteps,
    ) -> Result<VschemaSteps, Failure> {
        let entry = draft
            .compiled
            .table(name)
            .filter(|_| steps.before.is_empty());
        let is_placed = entry.is_some_and(is_placed_by_router);
        // Django drops the columns of a table's foreign keys before it drops the table.
        let loses_key = entry.is_some_and(|it| {
            it.vindexes.len() == 1 && it.auto_increment.is_none() && changes.removes_columns()
        });
        if (is_placed || loses_key && can_undo)
            && self
                .check_statement(changes, &draft.compiled)
                .await
                .is_err_and(|it| super::is_refusal(&it))
            && self.facts(name).await?.filled_shards.is_empty()
        {
            let restore = entry.and_then(CompiledTable::primary).map(|vindex| {
                let columns = Vec::from_iter(vindex.columns.iter().map(|it| quoted_name(it)));
                let table = quoted_name(&String::from_utf8_lossy(name));
                format!(
                    "ALTER VSCHEMA ON {table} ADD VINDEX {}({})",
                    quoted_name(&vindex.name),
                    columns.join(", ")
                )
            });
            return Ok(VschemaSteps {
                before: vec![drop_entry(name)],
                undo: Vec::from_iter(restore),
                warnings: Vec::from_iter((!is_placed).then(|| format!(
                    "the empty table {} has lost its sharding column and its vschema entry; its rows will go to the first shard",
                    String::from_utf8_lossy(name)
                ))),
                ..VschemaSteps::default()
            });
        }
        Ok(steps)
    }

    /// Gives an empty table the shards of its parent, unless something needs it in the first shard.
    async fn place_child(
        &self,
        changes: &Changes,
        name: &[u8],
        draft: &Draft,
    ) -> Result<VschemaSteps, Failure> {
        let mut steps = VschemaSteps::default();
        if changes.foreign_keys().is_empty() || changes.has_query || !changes.renames.is_empty() {
            return Ok(steps);
        }
        let facts = self.facts(name).await?;
        let is_new = facts.filled_shards.is_empty()
            && facts.is_table() == (changes.verb == Verb::AlterTable);
        let Some(statement) = changes
            .placement(&facts, &draft.compiled, &draft.document)
            .filter(|_| is_new)
        else {
            return Ok(steps);
        };
        let placed = draft.altered(self.keyspace().name, std::slice::from_ref(&statement))?;
        let checked = async {
            self.check_vschema(&draft.compiled, &placed.compiled)
                .await?;
            self.check_statement(changes, &placed.compiled).await
        };
        match checked.await {
            Err(failure) if super::is_refusal(&failure) => return Ok(steps),
            other => other?,
        };
        steps.before.push(statement);
        steps.undo.push(drop_entry(name));
        Ok(steps)
    }

    async fn follow_keys(
        &self,
        changes: &Changes,
        (name, entry): (&[u8], &CompiledTable),
        draft: &Draft,
        can_undo: bool,
    ) -> Result<VschemaSteps, Failure> {
        let (table, mut steps) = (
            quoted_name(&String::from_utf8_lossy(name)),
            VschemaSteps::default(),
        );
        // While the entry names a column that the table lacks, routers refuse the writes that could misplace a row.
        for (from, to) in changes.renamed_columns(entry).iter().filter(|_| can_undo) {
            let [from, to] = [from, to].map(|it| quoted_name(it));
            steps.before.push(format!(
                "ALTER VSCHEMA ON {table} RENAME COLUMN {from} TO {to}"
            ));
            steps.undo.push(format!(
                "ALTER VSCHEMA ON {table} RENAME COLUMN {to} TO {from}"
            ));
        }
        if entry.owned_lookups().next().is_none() {
            return Ok(steps);
        }
        for vindex in changes.obsolete_lookups(entry, &self.keys(name).await?) {
            let uses = |it: &CompiledTable| it.vindexes.iter().any(|it| it.name == vindex.name);
            if let Some((other, _)) = draft
                .compiled
                .tables()
                .find(|it| it.0 != name && uses(it.1))
            {
                return Err(refusal(format!(
                    "vindex {} would go on enforcing the dropped key of {table}, and table {} uses it too; drop it from both tables first",
                    vindex.name,
                    String::from_utf8_lossy(other)
                )));
            }
            // Without its lookup, the key is checked in all shards for as long as it exists.
            let is_late = can_undo && !changes.removes_columns();
            let statements = if is_late {
                &mut steps.after
            } else {
                &mut steps.before
            };
            let shown = quoted_name(&vindex.name);
            statements.push(format!("ALTER VSCHEMA ON {table} DROP VINDEX {shown}"));
            statements.push(format!("ALTER VSCHEMA DROP VINDEX {shown}"));
            let lookup = vindex.vindex.lookup().map(|it| it.table.clone());
            if let Some(own) =
                lookup.filter(|it| it.ends_with(OWN_LOOKUP_SUFFIX) && !it.contains('.'))
            {
                let is_listed = draft.compiled.table(own.as_bytes()).is_some();
                statements.extend(
                    is_listed.then(|| format!("ALTER VSCHEMA DROP TABLE {}", quoted_name(&own))),
                );
                steps.unused_tables.push(own);
            }
        }
        Ok(steps)
    }
}
