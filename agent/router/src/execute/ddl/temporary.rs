//! Temporary tables of a sharded keyspace. They are in its first shard, on the session's own connection.

use std::sync::Arc;

use vt_planner::ddl::{Definition, Verb};
use vt_planner::sharding::Column;
use vt_sql::splice::qualified;

use super::tables::TableDdl;
use super::{DdlPlanner, DdlRun};
use crate::backend::Failure;
use crate::backend::own_account::if_table_exists;
use crate::catalog::Home;
use crate::error::RouterError;
use crate::execute::ServerStatement;
use crate::state::TemporaryTable;

impl DdlPlanner<'_> {
    /// Whether the DDL concerns temporary tables, and so runs only in the first shard.
    pub(super) fn is_of_temporary_tables(
        &self,
        home: &Home<'_>,
        definition: &Definition<'_>,
    ) -> Result<bool, RouterError> {
        let refuse = |what: &str| Err(RouterError::construct(what));
        let pins = &self.state.pins;
        let is_known = |name: &Vec<u8>| pins.temporary_table(home.keyspace, name).is_some();
        let changes = &definition.changes;
        let is_created = changes.verb == Verb::CreateTable;
        if !definition.is_temporary && (is_created || !changes.tables.iter().any(is_known)) {
            return Ok(false);
        }
        if !definition.is_temporary && !changes.tables.iter().all(is_known) {
            return refuse(
                "temporary and other tables in one statement; send one statement for each kind",
            );
        }
        let created = changes.tables.iter().filter(|_| is_created);
        if created
            .chain(changes.renames.iter().map(|it| &it.1))
            .any(|it| home.vschema.table(it).is_some())
        {
            return refuse(
                "a temporary table with the name of a table in the vschema; choose another name",
            );
        }
        let first = home.shards.first().ok_or(RouterError::NoKeyspace)?;
        let first = self.worker.catalog.target(first)?;
        let own = self.state.lease_target().filter(|_| self.state.is_bound());
        if is_created && own.is_some_and(|it| it.replica_set != first.replica_set) {
            return refuse(
                "a temporary table in a session that is bound to another replica set; create it before you begin a transaction or set variables",
            );
        }
        Ok(true)
    }

    /// Refuses CREATE TABLE from a temporary table, because only the first shard has that table.
    pub(super) fn check_sources(&self, definition: &Definition<'_>) -> Result<(), RouterError> {
        let known = &self.state.pins.temporary_tables;
        if known.is_empty() || definition.changes.verb != Verb::CreateTable {
            return Ok(());
        }
        let ddl = &definition.ddl;
        let query = ddl
            .words()
            .within(ddl.query.as_ref().map(|it| it.span).unwrap_or_default());
        let in_query = query
            .positions()
            .filter(|at| query.items[*at].kind.is_name());
        let like = ddl.like.iter().map(|it| it.name.bytes.clone());
        let mut names = in_query.map(|at| query.name(at)).chain(like);
        if names.any(|name| known.iter().any(|it| it.name == name)) {
            Err(RouterError::construct(
                "creating a table from a temporary one; list its columns, and fill it with INSERT ... SELECT",
            ))
        } else {
            Ok(())
        }
    }
}

impl DdlRun<'_, '_> {
    /// Reads the columns that the statement's tables have now, for the planner.
    pub(super) async fn follow_temporary_tables(
        &mut self,

        tables: &TableDdl,
    ) -> Result<(), Failure> {
        let (ddl, changes, executor) = (self.ddl, &tables.changes, &mut *self.executor);
        let is_old =
            |it: &TemporaryTable| it.keyspace == ddl.keyspace && changes.tables.contains(&it.name);
        executor
            .state
            .pins
            .temporary_tables
            .retain(|it| !is_old(it));
        let renamed = changes.renames.first().map(|it| &it.1);
        let Some(name) = renamed
            .or(changes.tables.first())
            .filter(|_| !changes.drops)
        else {
            return Ok(());
        };
        let show = ServerStatement {
            target: ddl.statements[0].target.clone(),
            sql: [
                b"SHOW FULL COLUMNS FROM ",
                &qualified(&tables.shards[0].schema, name)[..],
            ]
            .concat(),
        };
        if let Some(result) = if_table_exists(executor.result_of(&show).await)? {
            let columns = result.rows.into_iter().filter_map(Column::of_shown);
            let table = TemporaryTable {
                keyspace: ddl.keyspace.clone(),
                name: name.clone(),
                columns: columns.collect(),
            };
            executor.state.pins.temporary_tables.push(Arc::new(table));
        }
        Ok(())
    }
}
