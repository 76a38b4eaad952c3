//! The schema in which a workflow keeps its state. It is replicated with the copied rows, so a new primary can resume
//! from it. The key-based and the event-based copy each have their own tables there.

use vt_proto::workflow::SCHEMA_PREFIX;

use super::session::Session;
use crate::error::Result;
use crate::plan::table::Name;

pub fn state_schema(id: u64) -> String {
    format!("{SCHEMA_PREFIX}w{id}")
}

impl Session {
    /// Must come before the state is read. Fails unless the server is writable and no other session has the state.
    pub async fn claim_state(&mut self, id: u64) -> Result<()> {
        self.executed().await?;
        self.claim(&state_schema(id)).await
    }

    pub async fn create_state_table(&mut self, id: u64, table: &Name, columns: &str) -> Result<()> {
        let sql = format!("CREATE TABLE IF NOT EXISTS {table} ({columns}) ENGINE = InnoDB");
        self.ddl(id, &sql).await
    }

    pub async fn drop_state(&mut self, id: u64) -> Result<()> {
        self.drop_schema(id, &state_schema(id)).await
    }
}
