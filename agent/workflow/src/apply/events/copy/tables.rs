//! Creates a shard's empty tables, and after the copy its counters and stored programs.

use vt_backup::{definition, tables::Table};
use vt_planner::sharding::{COUNTER_COLUMNS, COUNTER_TABLE};
use vt_proto::workflow::Mark;

use super::{ShardCopier, copy_of};
use crate::apply::events::job::MoveKind;
use crate::error::{Error, Result};
use crate::frame::session::{Session, number};
use crate::plan::reverse::without_next_id;
use crate::plan::table::{Name, literal};

/// The control table key for the checksum of the definitions from which a shard's tables were created.
fn created(schema: &str) -> String {
    format!("created {schema}")
}

/// The tables without that of the routers' counters, which may appear at any time.
pub fn without_counters(tables: &[Table]) -> Vec<Table> {
    Vec::from_iter(tables.iter().filter(|it| it.name != COUNTER_TABLE).cloned())
}

async fn checksum(source: &mut Session, tables: &[Table]) -> Result<String> {
    let mut sum = crc32fast::Hasher::new();
    for table in without_counters(tables) {
        let name = Name::new(&table.schema, &table.name);
        sum.update(without_next_id(&source.definition(&name).await?).as_bytes());
    }
    Ok(sum.finalize().to_string())
}

async fn next_ids(session: &mut Session, schema: &str) -> Result<Vec<[String; 2]>> {
    let sql = format!(
        "SELECT table_name, auto_increment FROM information_schema.tables WHERE table_schema = {} AND auto_increment > 1",
        literal(schema)
    );
    session.texts(&sql).await
}

impl ShardCopier<'_> {
    /// Creates a shard's tables, unless an earlier session has created the same ones.
    pub(super) async fn create_tables(
        &mut self,
        kind: &impl MoveKind,
        schema: &str,
        source: &str,
    ) -> Result<()> {
        let tables = without_counters(&self.reader.served_tables(self.job, source).await?);
        let sum = checksum(&mut self.reader, &tables).await?;
        let present = self.control.session.all_tables(schema).await?;
        let exists = |it| present.contains(&copy_of(it, schema, self.job.parks()));
        if self.control.get(&created(schema)) == Some(&sum) && tables.iter().all(exists) {
            return self.drop_programs(schema).await;
        }
        self.control.set(&created(schema), &"").await?;
        self.forget_ranges(schema).await?;
        let own = &mut self.control.session;
        kind.make_room(own, &mut self.reader, self.job, schema)
            .await?;
        self.create(schema, &tables).await?;
        if self.job.parks() {
            // Give the tables their hidden names only after creating them all, because foreign keys follow a rename.
            self.control.session.park_open_tables(self.job).await?;
        }
        self.control.set(&created(schema), &sum).await
    }

    async fn create(&mut self, schema: &str, tables: &[Table]) -> Result<()> {
        let (id, own) = (self.job.workflow.id, &mut self.control.session);
        for table in tables {
            let columns = table.all_columns(&mut self.reader.connection).await?;
            let definition =
                definition::read(&mut self.reader.connection, table, &columns, true).await?;
            let head = format!(
                "{}CREATE TABLE {}",
                Mark::Internal.comment(id),
                copy_of(table, schema, false)
            );
            own.run_ddl(&[[head.as_bytes(), &definition].concat()])
                .await?;
            // Only such a table is altered afterwards, to set its counter.
            if String::from_utf8_lossy(&definition).contains(" AUTO_INCREMENT") {
                let copy = Name::new(schema, &table.name);
                own.check_time_defaults(&copy).await?;
                own.check_float_defaults(&copy).await?;
            }
        }
        Ok(())
    }

    /// Brings the definitions up to a snapshot of `tables` that has just been opened. The binary log is read only from
    /// there on, so it shows neither earlier DDL nor the ids of rows that were deleted before they were copied.
    pub(super) async fn renew_definitions(
        &mut self,
        source: &mut Session,
        [schema, source_schema]: [&str; 2],
        tables: &[Table],
    ) -> Result<()> {
        let present = source.served_tables(self.job, source_schema).await?;
        let sum = checksum(source, &present).await?;
        if present != tables || self.control.get(&created(schema)) != Some(&sum) {
            return Err(Error::Temporary(format!(
                "a table of {source_schema} was created, changed or dropped, so its copy begins again"
            )));
        }
        let (id, own) = (self.job.workflow.id, &mut self.control.session);
        if tables.iter().any(|it| it.name == COUNTER_TABLE) {
            own.create_counter_table(id, schema, COUNTER_COLUMNS)
                .await?;
        }
        let copied = next_ids(own, schema).await?;
        for [name, next] in next_ids(source, source_schema).await? {
            let Some(table) = tables.iter().find(|it| it.name == name) else {
                continue;
            };
            let copy = copy_of(table, schema, self.job.parks());
            let known = copied.iter().find(|it| it[0] == copy.name);
            if known.is_none_or(|it| number(&it[1]) < number(&next)) {
                let sql = format!("ALTER TABLE {copy} AUTO_INCREMENT = {}", number(&next));
                own.ddl(id, &sql).await?;
            }
        }
        Ok(())
    }

    /// Drops what an interrupted [`Self::copy_programs`] has left: copied rows must fire no trigger.
    async fn drop_programs(&mut self, schema: &str) -> Result<()> {
        if self.job.tables().is_some() {
            return Ok(());
        }
        let own = &mut self.control.session;
        own.drop_programs(self.job.workflow.id, schema).await
    }

    /// Creates a shard's routines, views and triggers. Its rows must be copied first, or they would fire the triggers.
    pub(super) async fn copy_programs(&mut self, schema: &str, tables: &[Table]) -> Result<()> {
        let (id, own) = (self.job.workflow.id, &mut self.control.session);
        let programs = self.reader.programs(schema).await?;
        for it in &programs {
            own.require_definer(&format!("{} {}", it.kind, it.name), &it.definer)
                .await?;
        }
        own.create_programs(id, schema, programs).await?;
        for table in tables {
            let name = Name::new(schema, &table.name);
            for trigger in self.reader.triggers(&name).await? {
                trigger
                    .problem()
                    .map_or(Ok(()), |it| Err(Error::Stop(it)))?;
                own.require_definer(&format!("trigger {}", trigger.name), &trigger.definer)
                    .await?;
                own.allow_any_definer().await?;
                own.create_with(&trigger.create(&name, &Mark::Internal.comment(id)))
                    .await?;
            }
        }
        Ok(())
    }
}
