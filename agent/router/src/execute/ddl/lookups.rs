//! Applies a table's DDL to the lookup tables that it owns: their rows are deleted with its rows, and their column
//! types follow its column types.

use vt_interpreter::{Changes, run_steps};
use vt_sql::splice::qualified;
use vt_vschema::CompiledTable;

use super::tables::inner_step;
use super::{DdlRun, run_own_ddl, warning};
use crate::backend::Failure;
use crate::backend::own_account::if_table_exists;

impl DdlRun<'_, '_> {
    /// Empties the lookup tables that an emptied table owns, unless rows have been inserted into it meanwhile.
    pub(super) async fn clear_lookups(
        &mut self,
        table: &[u8],
        entry: &CompiledTable,
    ) -> Result<Changes, Failure> {
        let (keyspace, mut total) = (self.ddl.keyspace.as_str(), Changes::default());
        for (vindex, lookup) in entry.owned_lookups() {
            let path = qualified(
                lookup.keyspace().unwrap_or(keyspace),
                lookup.table_name().as_bytes(),
            );
            let delete = [b"DELETE FROM ", &path[..], b" WHERE TRUE"].concat();
            self.executor.begin_at(None).await?;
            self.executor.transaction.set_implicit(true);
            let cleared = async {
                if_table_exists(run_steps(self.executor, &[inner_step(delete)], None).await)?;
                if self.inspector()?.has_any_row(table).await? {
                    return Ok(false);
                }
                self.executor.commit_silently().await.map(|()| true)
            };
            let cleared = cleared.await;
            self.executor
                .end_implicit(!matches!(cleared, Ok(true)))
                .await;
            let reason = match cleared {
                Ok(true) => continue,
                Ok(false) => "the table already has new rows".to_owned(),
                Err(Failure::Answer(error)) => error.to_string(),
                Err(failure) => return Err(failure),
            };
            total.add(warning(&format!(
                "the old rows of lookup vindex {} were not deleted from {}: {reason}",
                vindex.name, lookup.table
            )));
        }
        Ok(total)
    }

    /// Alters the column types of lookup tables that a router created, and warns about the others.
    pub(super) async fn retype_lookups(&mut self, table: &[u8]) -> Result<Changes, Failure> {
        let mut total = Changes::default();
        for (sql, is_own) in self.inspector()?.lookup_changes(table).await? {
            let reason = if is_own {
                match Box::pin(run_own_ddl(self.executor, &sql)).await {
                    Ok(()) => continue,
                    Err(Failure::Answer(error)) => format!(" ({error})"),
                    Err(failure) => return Err(failure),
                }
            } else {
                String::new()
            };
            let sql = String::from_utf8_lossy(&sql);
            total.add(warning(&format!(
                "the column types of a lookup table differ from those of its owner table{reason}; run: {sql}"
            )));
        }
        Ok(total)
    }
}
