//! Reads a schema's foreign keys and triggers from the server, and gets the right to create those triggers again.

use std::collections::BTreeMap;

use vt_sql::ddl::DdlStatement;

use super::session::{Session, text};
use crate::error::{Error, Result};
use crate::plan::{
    programs::Variables,
    table::{Name, list, literal},
    ties::{ForeignKey, Rule, Trigger},
};

const UNKNOWN_VARIABLE: u16 = 1193;
/// How long a switch waits for that of another workflow. Routers hold statements meanwhile.
pub const SWITCH_WAIT_SECONDS: u32 = 2;
/// How long other work waits: longer than the switch of a table with many children.
pub const KEYS_WAIT_SECONDS: u32 = 20;

/// The named lock under which a keyspace's foreign keys are moved, so that no other workflow reads their temporary
/// state. `schema` is any of the keyspace's. The name of a lock is too short for every keyspace's name.
fn keys_lock(schema: &str) -> String {
    let keyspace = schema.split('$').next().unwrap_or(schema).to_lowercase();
    format!("'vitrail$keys{}'", crc32fast::hash(keyspace.as_bytes()))
}

impl Session {
    pub async fn lock_keys(&mut self, schema: &str, seconds_max: u32) -> Result<()> {
        let sql = format!("SELECT GET_LOCK({}, {seconds_max})", keys_lock(schema));
        match self.number(&sql).await? {
            1 => Ok(()),
            _ => Err(Error::Temporary(
                "another workflow of the keyspace is switching a table with foreign keys; try again".to_owned(),
            )),
        }
    }

    pub async fn unlock_keys(&mut self, schema: &str) -> Result<()> {
        let sql = format!("DO RELEASE_LOCK({})", keys_lock(schema));
        self.run(&sql).await.map(drop)
    }

    /// Like [`Self::foreign_keys`], at a time when no workflow moves them.
    pub async fn settled_foreign_keys(
        &mut self,
        schema: &str,
        seconds_max: u32,
    ) -> Result<Vec<ForeignKey>> {
        self.lock_keys(schema, seconds_max).await?;
        let keys = self.foreign_keys(schema).await;
        self.unlock_keys(schema).await?;
        keys
    }

    /// The foreign keys between the tables of a schema, sorted by table and name.
    pub async fn foreign_keys(&mut self, schema: &str) -> Result<Vec<ForeignKey>> {
        let schema = literal(schema);
        let sql = format!(
            "SELECT table_name, constraint_name, referenced_table_name, delete_rule, update_rule \
             FROM information_schema.referential_constraints WHERE constraint_schema = {schema} AND unique_constraint_schema = {schema}"
        );
        let mut keys = BTreeMap::new();
        for [table, name, parent, on_delete, on_update] in self.texts(&sql).await? {
            let key = ForeignKey {
                table: table.clone(),
                name: name.clone(),
                parent,
                on_delete: Rule::of(&on_delete),
                on_update: Rule::of(&on_update),
                ..ForeignKey::default()
            };
            keys.insert((table, name), key);
        }
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let sql = format!(
            "SELECT table_name, constraint_name, column_name, referenced_column_name FROM information_schema.key_column_usage \
             WHERE table_schema = {schema} AND referenced_table_name IS NOT NULL ORDER BY ordinal_position"
        );
        for [table, name, column, parent_column] in self.texts(&sql).await? {
            if let Some(key) = keys.get_mut(&(table, name)) {
                key.columns.push(column);
                key.parent_columns.push(parent_column);
            }
        }
        Ok(keys.into_values().collect())
    }

    /// The foreign keys from or to other schemas: name, child and parent. Only tables of `schemas` are named.
    pub async fn leaving_keys(&mut self, schemas: &[String]) -> Result<Vec<[String; 3]>> {
        let schemas = list(schemas);
        let sql = format!(
            "SELECT DISTINCT constraint_name, IF(constraint_schema IN ({schemas}), table_name, ''), \
             IF(unique_constraint_schema IN ({schemas}), referenced_table_name, '') FROM information_schema.referential_constraints \
             WHERE constraint_schema <> unique_constraint_schema AND (constraint_schema IN ({schemas}) OR unique_constraint_schema IN ({schemas}))"
        );
        self.texts(&sql).await
    }

    /// For each table of a schema, its indexes besides the primary key, each with its first column in lower case.
    pub async fn index_starts(
        &mut self,
        schema: &str,
        tables: &[String],
    ) -> Result<Vec<[String; 3]>> {
        let sql = format!(
            "SELECT table_name, index_name, LOWER(column_name) FROM information_schema.statistics \
             WHERE table_schema = {} AND table_name IN ({}) AND seq_in_index = 1 AND index_name <> 'PRIMARY'",
            literal(schema),
            list(tables)
        );
        self.texts(&sql).await
    }

    /// The triggers of a table, in the order in which they must be created.
    pub async fn triggers(&mut self, table: &Name) -> Result<Vec<Trigger>> {
        let sql = format!(
            "SELECT trigger_name, CONCAT(action_timing, ' ', event_manipulation), definer FROM information_schema.triggers \
             WHERE event_object_schema = {} AND event_object_table = {} ORDER BY action_order, action_timing, event_manipulation",
            literal(&table.schema),
            literal(&table.table)
        );
        let mut triggers = Vec::new();
        for [name, event, definer] in self.texts(&sql).await? {
            // Only SHOW CREATE has the body in the bytes in which it was written.
            let sql = format!("SHOW CREATE TRIGGER {}", Name::new(&table.schema, &name));
            let row = self.rows(&sql).await?.pop().unwrap_or_default();
            let statement = row.get(2).cloned().flatten().unwrap_or_default();
            let variables = Variables::from([1, 3, 4].map(|at| text(row.get(at))));
            let parsed = DdlStatement::parse(&statement, &variables.lex()).trigger;
            let body = parsed.and_then(|it| statement.get(it.body.start..));
            let unreadable = || {
                Error::Stop(format!(
                    "trigger {name} cannot be read; drop it, and create it again afterwards"
                ))
            };
            triggers.push(Trigger {
                body: body.ok_or_else(unreadable)?.to_vec(),
                table: table.table.clone(),
                name,
                event,
                definer,
                variables,
            });
        }
        Ok(triggers)
    }

    /// Lets the session add again a foreign key whose parent columns are not unique, as only MySQL 8.0 does by default.
    pub async fn allow_any_foreign_key(&mut self) -> Result<()> {
        match self
            .run("SET SESSION restrict_fk_on_non_standard_key = OFF")
            .await
        {
            Err(error) if error.code() == Some(UNKNOWN_VARIABLE) => Ok(()),
            other => other.map(drop),
        }
    }

    /// Gives the agent's account on this server the right to name other definers.
    pub async fn allow_any_definer(&mut self) -> Result<()> {
        let sql = "SELECT COUNT(*) FROM mysql.global_grants WHERE priv IN ('SET_USER_ID', 'SET_ANY_DEFINER') \
            AND CONCAT(user, '@', host) = CURRENT_USER()";
        let has_them = self.number(sql).await? > 0;
        self.run("COMMIT").await?;
        if has_them {
            return Ok(());
        }
        self.run("SET @logs = @@sql_log_bin, sql_log_bin = 0")
            .await?;
        for statement in vt_proto::user::ALLOW_ANY_DEFINER {
            self.run(statement).await?;
        }
        self.run("SET sql_log_bin = @logs").await.map(drop)
    }
}
