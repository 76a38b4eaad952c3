//! Reads which schemas a primary has, and which schema changes are recorded on it.
//!
//! These two queries take as long as all other status queries together, and normally only the agent changes their
//! result. So the result is cached for a second, or until the agent changes a schema or the tablet stops being primary.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use vt_agent_core::{SchemaChangeState, Schemas};

use super::{quoted, status::StatusError};
use crate::mysqld::{INTERNAL_SCHEMA, admin_conn::AdminConn};

/// How long the result is cached. It must expire, because somebody may drop a schema by hand.
pub const LASTS: Duration = Duration::from_secs(1);
/// The error codes for a table or schema that does not exist.
const NO_SUCH_TABLE: [u16; 2] = [1146, 1049];

/// The cached list of a primary's schemas, with the names that were asked for and the time of the query.
#[derive(Debug, Default)]
pub struct KeptSchemas {
    kept: Option<(Vec<String>, Instant, Schemas)>,
}

impl KeptSchemas {
    /// Returns the schemas and their recorded changes, cached for a second. If `wanted` is `None`, clears the cache.
    pub async fn look(
        &mut self,
        conn: &mut AdminConn,
        wanted: Option<&[String]>,
        now: Instant,
    ) -> Result<Option<Schemas>, StatusError> {
        let kept = self.kept.take();
        let Some(wanted) = wanted else {
            return Ok(None);
        };
        let kept = kept.filter(|(asked, at, _)| asked == wanted && now.duration_since(*at) < LASTS);
        let kept = match kept {
            Some(kept) => kept,
            None => {
                let schemas = Schemas {
                    present: read_present(conn, wanted).await?,
                    changes: read_changes(conn).await?,
                };
                (wanted.to_vec(), now, schemas)
            }
        };
        Ok(Some(self.kept.insert(kept).2.clone()))
    }

    /// Clears the cache, because the schemas may have changed.
    pub fn forget(&mut self) {
        self.kept = None;
    }
}

async fn read_present(
    conn: &mut AdminConn,
    wanted: &[String],
) -> Result<BTreeSet<String>, StatusError> {
    if wanted.is_empty() {
        return Ok(BTreeSet::new());
    }
    let names: Vec<String> = wanted
        .iter()
        .map(|name| format!("'{}'", quoted(name)))
        .collect();
    let query = format!(
        "SELECT schema_name FROM information_schema.schemata WHERE schema_name IN ({})",
        names.join(", ")
    );
    let found: Vec<String> = conn.rows(&query).await?;
    // With lower_case_table_names, the server answers in lower case.
    let is_found = |name: &&String| found.iter().any(|it| it.eq_ignore_ascii_case(name));
    Ok(wanted.iter().filter(is_found).cloned().collect())
}

async fn read_changes(
    conn: &mut AdminConn,
) -> Result<BTreeMap<(u64, String), SchemaChangeState>, StatusError> {
    let query = format!(
        "SELECT id, schema_name, state, COALESCE(error, '') FROM `{INTERNAL_SCHEMA}`.schema_changes"
    );
    let rows: Vec<(u64, String, String, String)> = match conn.rows(&query).await {
        Err(error)
            if error
                .code()
                .is_some_and(|code| NO_SUCH_TABLE.contains(&code)) =>
        {
            Vec::new()
        }
        other => other?,
    };
    let state = |state: &str, error: String| match state {
        "done" => SchemaChangeState::Done,
        "failed" => SchemaChangeState::Failed { error },
        _ => SchemaChangeState::Started,
    };
    Ok(rows
        .into_iter()
        .map(|(id, schema, word, error)| ((id, schema), state(&word, error)))
        .collect())
}
