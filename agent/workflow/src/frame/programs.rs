//! Reads the views, stored routines and events of a schema, and brings them into another.

use vt_proto::{atomic_commit::SCHEMA, workflow::Mark};

use super::session::{Session, text};
use crate::error::{Error, Result};
use crate::plan::{
    programs::Program,
    table::{list, literal, quoted},
    ties::Ties,
};

/// The errors of a view whose tables, views or functions do not exist yet.
const NEEDS_OTHER: [u16; 3] = [1146, 1305, 1356];
const NO_SUCH_TABLE: u16 = 1146;

/// The query for the views and routines of these schemas: kind, name and definer.
fn programs_query(schemas: &str) -> String {
    format!(
        "SELECT DISTINCT LOWER(routine_type), routine_name, definer FROM information_schema.routines WHERE routine_schema IN ({schemas}) \
         UNION ALL SELECT DISTINCT 'view', table_name, definer FROM information_schema.views WHERE table_schema IN ({schemas})"
    )
}

impl Session {
    /// Reports what these schemas have besides InnoDB tables and the objects of `carried`. Shards would lack it.
    pub async fn other_objects(
        &mut self,
        schemas: &[String],
        carried: &Ties,
    ) -> Result<Vec<String>> {
        let schemas = list(schemas);
        let sql = format!(
            "{} UNION ALL SELECT DISTINCT 'trigger', trigger_name, '' FROM information_schema.triggers WHERE trigger_schema IN ({schemas}) \
             UNION ALL SELECT DISTINCT 'event', event_name, '' FROM information_schema.events WHERE event_schema IN ({schemas}) \
             UNION ALL SELECT DISTINCT CONCAT(engine, ' table'), table_name, '' FROM information_schema.tables WHERE table_schema IN ({schemas}) AND engine <> 'InnoDB'",
            programs_query(&schemas)
        );
        let is_carried = |[kind, name]: &[String; 2]| {
            kind == "trigger" && carried.triggers.iter().any(|it| it.name == *name)
                || carried
                    .programs
                    .iter()
                    .any(|it| (&it.kind, &it.name) == (kind, name))
        };
        let others = self
            .texts(&sql)
            .await?
            .into_iter()
            .filter(|it| !is_carried(it));
        Ok(others.map(|[kind, name]| format!("{kind} {name} cannot be copied to the shards; drop it, and create it again after `vtctl workflow complete`")).collect())
    }

    /// The routines and views of a schema. Their statements name the schema only where their authors did.
    pub async fn programs(&mut self, schema: &str) -> Result<Vec<Program>> {
        self.definitions(schema, &programs_query(&literal(schema)))
            .await
    }

    pub async fn events(&mut self, schema: &str) -> Result<Vec<Program>> {
        let sql = format!(
            "SELECT 'event', event_name, definer FROM information_schema.events WHERE event_schema = {}",
            literal(schema)
        );
        self.definitions(schema, &sql).await
    }

    /// Moves all events of the first schema into the second.
    pub async fn move_events(&mut self, id: u64, schemas: [&str; 2]) -> Result<()> {
        for event in self.events(schemas[0]).await? {
            let status = self.pending_status(schemas[0], &event.name).await?;
            self.allow_any_definer().await?;
            let mark = Mark::Internal.comment(id);
            self.create_with(&event.move_event(schemas, status, &mark))
                .await?;
        }
        self.run("COMMIT").await.map(drop)
    }

    /// Whether the agent is about to enable an event or to disable it, as it does after a failover. It has recorded that
    /// under the event's name, so the status must be set when the event moves. `None` if the event has its status.
    async fn pending_status(&mut self, schema: &str, name: &str) -> Result<Option<bool>> {
        let (schema, name) = (literal(schema), literal(name));
        let sql = format!(
            "SELECT originator <> @@global.server_id FROM information_schema.events WHERE event_schema = {schema} \
             AND event_name = {name} AND status NOT IN ('ENABLED', 'DISABLED')"
        );
        let Some([is_received]) = self.texts(&sql).await?.pop() else {
            return Ok(None);
        };
        let sql = format!(
            "SELECT is_enabled FROM {SCHEMA}.events WHERE schema_name = {schema} AND name = {name}"
        );
        let recorded = match self.texts::<1>(&sql).await {
            Err(error) if error.code() == Some(NO_SUCH_TABLE) => None,
            rows => rows?.pop(),
        };
        Ok(Some(recorded.unwrap_or([is_received]) == ["1"]))
    }

    /// `list` is a query for the kind, name and definer of each.
    async fn definitions(&mut self, schema: &str, list: &str) -> Result<Vec<Program>> {
        let mut found = self.texts::<3>(list).await?;
        found.sort();
        if found.is_empty() {
            return Ok(Vec::new());
        }
        self.run(&format!("USE {}", quoted(schema))).await?;
        let mut programs = Vec::new();
        for [kind, name, definer] in found {
            let sql = format!("SHOW CREATE {kind} {}", quoted(&name));
            let mut row = self.rows(&sql).await?.pop().unwrap_or_default();
            if kind == "view" {
                // A view has no sql_mode of its own.
                row.insert(1, None);
            } else if kind == "event" && row.len() > 2 {
                // Its time zone, which moving leaves as it is.
                row.remove(2);
            }
            let statement = row.get(2).cloned().flatten();
            let hidden = || {
                Error::Stop(format!(
                    "{kind} {name} cannot be read; drop it, and create it again afterwards"
                ))
            };
            programs.push(Program {
                statement: statement.ok_or_else(hidden)?.to_vec(),
                variables: [1, 3, 4].map(|at| text(row.get(at))).into(),
                kind,
                name,
                definer,
            });
        }
        self.run("USE information_schema").await?;
        Ok(programs)
    }

    /// Creates those of the programs that the schema lacks. A view waits for those that it uses.
    pub async fn create_programs(
        &mut self,
        id: u64,
        schema: &str,
        mut programs: Vec<Program>,
    ) -> Result<()> {
        let present = self.texts::<2>(&programs_query(&literal(schema))).await?;
        programs.retain(|it| !present.contains(&[it.kind.clone(), it.name.clone()]));
        if programs.is_empty() {
            return Ok(());
        }
        self.allow_any_definer().await?;
        self.run(&format!("USE {}", quoted(schema))).await?;
        while !programs.is_empty() {
            let (count, mut last) = (programs.len(), None);
            for program in std::mem::take(&mut programs) {
                let Err(error) = self
                    .create_with(&program.create(&Mark::Internal.comment(id)))
                    .await
                else {
                    continue;
                };
                let (kind, name) = (&program.kind, &program.name);
                let stop = Error::Stop(format!(
                    "{kind} {name} cannot be created in {schema}: {error}; cancel the workflow, and drop or correct it"
                ));
                match error.code() {
                    _ if error.is_temporary() => return Err(error),
                    Some(code) if NEEDS_OTHER.contains(&code) => last = Some(stop),
                    _ => return Err(stop),
                }
                programs.push(program);
            }
            last.filter(|_| programs.len() == count)
                .map_or(Ok(()), Err)?;
        }
        self.run("USE information_schema").await.map(drop)
    }

    /// Drops a schema's views, routines and triggers.
    pub async fn drop_programs(&mut self, id: u64, schema: &str) -> Result<()> {
        let named = literal(schema);
        let sql = format!(
            "{} UNION ALL SELECT 'trigger', trigger_name, '' FROM information_schema.triggers WHERE trigger_schema = {named}",
            programs_query(&named)
        );
        for [kind, name] in self.texts(&sql).await? {
            let sql = format!("DROP {kind} {}.{}", quoted(schema), quoted(&name));
            self.ddl(id, &sql).await?;
        }
        Ok(())
    }

    /// Runs the statements that set variables, create an object and reset the variables. The last runs in any case.
    pub async fn create_with(&mut self, statements: &[Vec<u8>; 3]) -> Result<()> {
        let created = self.run_ddl(&statements[..2]).await;
        self.run_all(&statements[2..]).await?;
        created
    }

    /// Fails if this server lacks the account, without which an object that it defines would not run.
    pub async fn require_definer(&mut self, object: &str, definer: &str) -> Result<()> {
        let sql = format!(
            "SELECT COUNT(*) FROM mysql.user WHERE CONCAT(user, '@', host) = {}",
            literal(definer)
        );
        if self.number(&sql).await? > 0 {
            return Ok(());
        }
        Err(Error::Stop(format!(
            "the definer of {object} is {definer}, which has no account on the new replica set: create that user and resume the workflow"
        )))
    }
}
