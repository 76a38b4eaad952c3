//! Moves tables to another keyspace's schema. A table cannot be made read-only, so the unused copy is renamed.

use vt_backup::tables::Table;
use vt_proto::{moves::parked_name, wire::WorkflowCheckResult as Checked, workflow::Mark};

use crate::apply::events::job::{Job, MoveKind};
use crate::error::Result;
use crate::frame::session::Session;
use crate::plan::table::{joined, list};

pub struct MoveTables;

impl MoveKind for MoveTables {
    const SWITCH_MARK: Mark = Mark::Switch;

    async fn check(
        &self,
        session: &mut Session,
        job: &Job,
        _: &[String],
        checked: &mut Checked,
    ) -> Result<()> {
        let tables = &job.moved.tables;
        let (schema, schemas) = (&job.schemas[0], list(&job.schemas));
        let sql = format!(
            "SELECT table_name, table_type = 'BASE TABLE' FROM information_schema.tables WHERE table_schema IN ({schemas})"
        );
        let present = session.texts::<2>(&sql).await?;
        if !job.is_giver {
            let taken = present.iter().filter(|it| tables.contains(&it[0]));
            checked
                .problems
                .extend(taken.map(|[name, _]| format!("{schema} has a table {name} already")));
            return Ok(());
        }
        checked.tables = present
            .into_iter()
            .filter(|it| it[1] == "1")
            .map(|[name, _]| name)
            .collect();
        let missing = tables.iter().filter(|it| !checked.tables.contains(it));
        checked
            .problems
            .extend(missing.map(|it| format!("{schema} has no table {it}")));
        let is_odd = |it: &&String| it.contains(['.', '`', '@']) || it.starts_with(' ');
        checked.problems.extend(tables.iter().filter(is_odd).map(|it| {
            format!("no routing rule can name table {it}, because of a dot, a backtick, an @ or a leading space: rename it first")
        }));
        if tables.is_empty() {
            return Ok(());
        }
        let moves = |schema: &str, table: &str| {
            format!("({schema} IN ({schemas}) AND {})", job.has_table(table))
        };
        let (table, trigger) = (
            moves("table_schema", "table_name"),
            moves("trigger_schema", "event_object_table"),
        );
        let (child, parent) = (
            moves("constraint_schema", "table_name"),
            moves("unique_constraint_schema", "referenced_table_name"),
        );
        let sql = format!(
            "SELECT CONCAT('table ', table_name, ' uses ', engine, ': change it with ALTER TABLE ... ENGINE = InnoDB') \
             FROM information_schema.tables WHERE {table} AND engine <> 'InnoDB' \
             UNION ALL SELECT CONCAT('trigger ', trigger_name, ' cannot move: drop it, and create it again after `vtctl workflow complete`') \
             FROM information_schema.triggers WHERE {trigger} \
             UNION ALL SELECT CONCAT('foreign key ', constraint_name, ' joins ', table_name, ' and ', referenced_table_name, ': move both, or drop it') \
             FROM information_schema.referential_constraints WHERE {child} <> {parent} \
             UNION ALL SELECT CONCAT('view ', view_name, ' reads ', table_name, ', which will be on another server: drop it') \
             FROM information_schema.view_table_usage WHERE {table}"
        );
        checked.problems.extend(session.column(&sql).await?);
        let sql = format!(
            "SELECT CONCAT('these stored programs will fail if they use the moved tables: ', GROUP_CONCAT(name)) FROM ( \
             SELECT routine_name AS name FROM information_schema.routines WHERE routine_schema IN ({schemas}) \
             UNION SELECT event_name FROM information_schema.events WHERE event_schema IN ({schemas}) \
             UNION SELECT trigger_name FROM information_schema.triggers WHERE trigger_schema IN ({schemas})) AS programs HAVING COUNT(*) > 0"
        );
        checked.warnings.extend(session.column(&sql).await?);
        (checked.rows, checked.bytes) = session.size_where(&table).await?;
        Ok(())
    }

    async fn make_room(
        &self,
        own: &mut Session,
        _: &mut Session,
        job: &Job,
        schema: &str,
    ) -> Result<()> {
        self.drop_copy(own, job, schema).await
    }

    async fn parked_tables(&self, _: &mut Session, job: &Job) -> Result<Vec<Vec<String>>> {
        Ok(vec![job.moved.tables.clone()])
    }

    async fn set_closed(&self, sessions: &mut [Session], job: &Job, is_closed: bool) -> Result<()> {
        let mark = if is_closed {
            Self::SWITCH_MARK
        } else {
            Mark::Internal
        };
        let (mark, tables) = (mark.comment(job.workflow.id), &job.moved.tables);
        sessions[0]
            .rename_tables(&mark, (&job.schemas[0], tables), is_closed)
            .await
    }

    async fn is_closed(&self, source: &mut Session, job: &Job) -> Result<bool> {
        let open = source.moving_tables(job, &job.peer_schemas[0]).await?;
        Ok(open.is_empty())
    }

    /// Drops the moved tables in `schema`, under their real names or the names that they have while not in use.
    async fn drop_copy(&self, session: &mut Session, job: &Job, schema: &str) -> Result<()> {
        let is_meant = |table: &Table| {
            let mut names = job.moved.tables.iter();
            names.any(|it| *it == table.name || parked_name(it.as_bytes()) == table.name)
        };
        let all = session.all_tables(schema).await?;
        let found = joined(all.into_iter().filter(is_meant), ", ");
        if !found.is_empty() {
            let sql = format!("DROP TABLE IF EXISTS {found}");
            session.run(&sql).await?;
        }
        Ok(())
    }
}
