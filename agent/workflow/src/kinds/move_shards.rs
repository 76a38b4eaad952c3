//! Moves shards, as whole schemas under their own names.

use futures_util::future::join_all;
use vt_proto::{wire::WorkflowCheckResult as Checked, workflow::Mark};

use crate::apply::events::job::{Job, MoveKind};
use crate::apply::events::parking::RENAME_MS;
use crate::error::{Error, Result};
use crate::frame::session::Session;
use crate::plan::table::{list, literal, quoted};

pub struct MoveShards;

impl MoveKind for MoveShards {
    const SWITCH_MARK: Mark = Mark::Internal;

    async fn check(
        &self,
        session: &mut Session,
        job: &Job,
        present: &[String],
        checked: &mut Checked,
    ) -> Result<()> {
        if job.is_giver {
            (checked.rows, checked.bytes) = session.sizes(&job.schemas).await?;
            return check_objects(session, job, checked).await;
        }
        let set = job.moved.sides(job.workflow.switched).1;
        let taken = job.schemas.iter().filter(|it| present.contains(it));
        checked.problems.extend(taken.map(|it| {
        format!("{set} has a schema {it} already, perhaps of a deleted keyspace or from a restore: drop it on that primary")
    }));
        Ok(())
    }

    async fn make_room(
        &self,
        own: &mut Session,
        source: &mut Session,
        job: &Job,
        schema: &str,
    ) -> Result<()> {
        let sql = format!(
            "SELECT default_collation_name FROM information_schema.schemata WHERE schema_name = {}",
            literal(schema)
        );
        let collation = source.column(&sql).await?.pop();
        let collation = collation
            .ok_or_else(|| Error::Temporary(format!("schema {schema} does not exist yet")))?;
        own.drop_schema(job.workflow.id, schema).await?;
        let sql = format!("CREATE DATABASE {} COLLATE {collation}", quoted(schema));
        own.ddl(job.workflow.id, &sql).await
    }

    /// The target's tables that have hidden names until the switch. Empty before the move's first switch, because no
    /// router knows the target's schemas yet.
    async fn parked_tables(&self, source: &mut Session, job: &Job) -> Result<Vec<Vec<String>>> {
        let mut tables = Vec::new();
        for schema in job.peer_schemas.iter().filter(|_| job.round() > 0) {
            let found = source.all_tables(schema).await?;
            tables.push(found.into_iter().map(|it| it.name).collect());
        }
        Ok(tables)
    }

    /// Closes or opens the shards by making their schemas read-only. Renaming tables would lengthen the write pause.
    async fn set_closed(&self, sessions: &mut [Session], job: &Job, is_closed: bool) -> Result<()> {
        let (id, count) = (job.workflow.id, sessions.len());
        let schemas = &if is_closed {
            job.schemas.clone()
        } else {
            sessions[0].read_only_among(&job.schemas).await?
        };
        let parts = sessions
            .iter_mut()
            .enumerate()
            .map(|(number, session)| async move {
                for schema in schemas.iter().skip(number).step_by(count) {
                    session.set_read_only(id, schema, is_closed).await?;
                }
                Ok(())
            });
        join_all(parts).await.into_iter().collect()
    }

    async fn is_closed(&self, source: &mut Session, job: &Job) -> Result<bool> {
        let closed = source.read_only_among(&job.peer_schemas).await?;
        Ok(closed.len() == job.peer_schemas.len())
    }

    async fn drop_copy(&self, session: &mut Session, job: &Job, schema: &str) -> Result<()> {
        session.drop_copy(job.workflow.id, schema).await
    }
}

async fn check_objects(session: &mut Session, job: &Job, checked: &mut Checked) -> Result<()> {
    let schemas = list(&job.schemas);
    let again = "drop it, and create it again after `vtctl workflow complete`";
    let sql = format!(
        "SELECT DISTINCT CONCAT('event ', event_name, ' would run on both replica sets: {again}') \
         FROM information_schema.events WHERE event_schema IN ({schemas}) \
         UNION ALL SELECT DISTINCT CONCAT('table ', table_name, ' uses ', engine, ': change it with ALTER TABLE ... ENGINE = InnoDB') \
         FROM information_schema.tables WHERE table_schema IN ({schemas}) AND engine <> 'InnoDB' \
         UNION ALL SELECT DISTINCT CONCAT('foreign key ', constraint_name, ' of table ', table_name, ' connects two schemas: drop it') \
         FROM information_schema.referential_constraints \
         WHERE constraint_schema <> unique_constraint_schema AND (constraint_schema IN ({schemas}) OR unique_constraint_schema IN ({schemas})) \
         UNION ALL SELECT DISTINCT CONCAT('view ', view_schema, '.', view_name, ' reads schema ', table_schema, ', which will be on another server: drop it') \
         FROM information_schema.view_table_usage WHERE (view_schema IN ({schemas})) <> (table_schema IN ({schemas})) \
         AND view_schema <> 'sys' AND table_schema <> 'information_schema' AND INSTR(view_schema, '$') = 0"
    );
    checked.problems.extend(session.column(&sql).await?);
    let sql = format!(
        "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema IN ({schemas}) AND table_type = 'BASE TABLE'"
    );
    let count = session.number(&sql).await?;
    if let seconds @ 1.. = count * RENAME_MS / 1_000 {
        checked.warnings.push(format!("`vtctl workflow back` renames {count} tables, so statements for them will wait about {seconds} s, and fail after the routers' hold_time_ms; moving fewer shards at a time shortens that"));
    }
    Ok(())
}
