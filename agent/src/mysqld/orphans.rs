//! Removes the directory left by a CREATE DATABASE that crash recovery rolled back. It removes only an empty directory
//! that mysqld names in an error.
//!
//! MySQL 8.0 leaves this directory behind after the binary log is truncated, and the applier then stops when the next
//! primary creates the same schema. Only mysqld can distinguish it from the directory of a schema without tables.

use std::{fs, path::Path};

use super::admin_conn::{AdminConn, AdminError};

/// ER_SCHEMA_DIR_EXISTS. `SHOW REPLICA STATUS` has only the number, and not the worker's message.
const ERRORS: &str = "SELECT last_error_message FROM performance_schema.replication_applier_status_by_worker \
     WHERE last_error_number = 3678";

/// Removes the leftover schema directory that stopped the applier, if there is one.
pub async fn remove(conn: &mut AdminConn, mysql_dir: &Path) -> Result<(), AdminError> {
    let messages: Vec<String> = conn.rows(ERRORS).await?;
    for message in &messages {
        let Some(name) = directory(message) else {
            continue;
        };
        let path = mysql_dir.join(name);
        let outcome = tokio::task::spawn_blocking(move || fs::remove_dir(path)).await;
        tracing::warn!(
            directory = name,
            ?outcome,
            "removing the directory of a schema that does not exist"
        );
    }
    Ok(())
}

/// Extracts the directory name from the error. MySQL encodes all characters but letters, digits and `_` with `@`.
fn directory(message: &str) -> Option<&str> {
    let (_, rest) = message.split_once("Schema directory './")?;
    let (name, _) = rest.split_once("' already exists")?;
    let is_encoded = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'@');
    (!name.is_empty() && name.bytes().all(is_encoded)).then_some(name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_path_inside_the_data_directory_is_extracted_from_a_mysqld_error() {
        for (path, expected) in [
            ("./vitrail", Some("vitrail")),
            ("./shop@0024_80", Some("shop@0024_80")),
            ("./../other", None),
            ("./", None),
            ("/etc", None),
        ] {
            let message = format!(
                "Worker 1 failed; Error 'Schema directory '{path}' already exists.' on query."
            );
            assert_eq!(super::directory(&message), expected, "{path}");
        }
    }
}
