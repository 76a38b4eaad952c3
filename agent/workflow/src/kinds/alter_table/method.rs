//! Finds out whether MySQL can make a change in metadata alone, by trying it on an empty table with the same definition
//! and foreign keys.

use std::collections::BTreeSet;

use vt_proto::wire::SchemaChangeMethod as Method;
use vt_sql::ddl::TableChange;

use super::copies::Copies;
use crate::error::Result;
use crate::frame::session::Session;
use crate::plan::{
    table::{Name, joined, literal},
    ties::Ties,
};

/// After this many instant changes, MySQL before 9.1 has to rebuild a table.
const ROW_VERSIONS_MAX: u64 = 64;

/// The cheapest method for a large table, or `Blocking` if MySQL itself would copy its rows. Fails with MySQL's error if
/// that refuses the statement. The schema of `trial` must be empty.
pub async fn method(
    session: &mut Session,
    trial: &Copies<'_>,
    homes: &[String],
    change: &TableChange,
    ties: &Ties,
) -> Result<Method> {
    create_tables(session, trial, &change.table, ties).await?;
    // Existing keys may have parents that are not unique, but the statement must not make more of them.
    session
        .run("/*!80400 SET SESSION restrict_fk_on_non_standard_key = DEFAULT */")
        .await?;
    let (own, table) = ([trial.schema.to_owned()], &change.table);
    // The real table may have a past that the empty one lacks: instant changes, or a FULLTEXT index's hidden column.
    let columns = stored(session, "n_cols", &own, table).await?;
    let is_worn_out = stored(session, "total_row_versions", homes, table).await?
        >= ROW_VERSIONS_MAX
        || stored(session, "n_cols", homes, table).await? > columns
            && has_had_fulltext(session, homes, table).await?;
    let before = index_ids(session, trial.schema).await?;
    for (method, options) in [
        (Method::Instant, "ALGORITHM=INSTANT"),
        (Method::Inplace, "ALGORITHM=INPLACE, LOCK=NONE"),
    ] {
        let sql = change.statement_for_copy(options, &[]);
        match trial.alter_with(session, &trial.settings, &sql).await {
            Err(error) if error.is_temporary() => return Err(error),
            Err(_) => continue,
            Ok(()) => {}
        }
        // Reject an INPLACE change that rebuilds the table or builds an index: it would stall each replica as long.
        let after = index_ids(session, trial.schema).await?;
        let builds = after.iter().any(|it| !before.contains(it));
        let changes_columns = stored(session, "total_row_versions", &own, table).await? > 0
            || stored(session, "n_cols", &own, table).await? != columns;
        return Ok(if builds || is_worn_out && changes_columns {
            Method::Online
        } else {
            method
        });
    }
    let sql = change.statement_for_copy("", &[]);
    trial
        .alter_leniently(session, &trial.settings, table, &sql)
        .await?;
    Ok(Method::Blocking)
}

/// Creates the table, its parents, and one child for each list of referenced columns.
async fn create_tables(
    session: &mut Session,
    trial: &Copies<'_>,
    table: &str,
    ties: &Ties,
) -> Result<()> {
    let mut referenced = BTreeSet::new();
    let keys = ties.keys[0].iter();
    let keys = Vec::from_iter(keys.filter(|it| {
        it.table == table || it.parent == table && referenced.insert(&it.parent_columns)
    }));
    let parents = ties
        .keys
        .iter()
        .flatten()
        .filter(|it| it.table == table)
        .map(|it| &*it.parent);
    for name in BTreeSet::from_iter(
        keys.iter()
            .map(|it| &*it.table)
            .chain(parents)
            .chain([table]),
    ) {
        if session.exists(&Name::new(trial.home, name)).await? {
            let own = keys.iter().filter(|it| it.table == name);
            trial
                .create_like(session, name, own.map(|it| trial.constraint(it)).collect())
                .await?;
        }
    }
    Ok(())
}

/// A LIKE pattern for InnoDB's name of a table. InnoDB encodes special characters, such as `$` as `@0024`.
fn innodb_pattern(schema: &str, table: &str) -> String {
    let plain = |name: &str| {
        String::from_iter(
            name.chars()
                .map(|it| if it.is_ascii_alphanumeric() { it } else { '%' }),
        )
    };
    literal(&format!("{}/{}", plain(schema), plain(table)))
}

async fn index_ids(session: &mut Session, schema: &str) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT index_id FROM information_schema.innodb_indexes JOIN information_schema.innodb_tables t USING (table_id) WHERE t.name LIKE {}",
        innodb_pattern(schema, "%")
    );
    session.column(&sql).await
}

fn is_among(schemas: &[String], table: &str) -> String {
    let names = schemas
        .iter()
        .map(|it| format!("t.name LIKE {}", innodb_pattern(it, table)));
    format!("({})", joined(names, " OR "))
}

/// The highest value of a column of `innodb_tables`. 0 if the server lacks it: row versions began with MySQL 8.0.29.
async fn stored(
    session: &mut Session,
    column: &str,
    schemas: &[String],
    table: &str,
) -> Result<u64> {
    const UNKNOWN_COLUMN: u16 = 1054;
    let sql = format!(
        "SELECT MAX({column}) FROM information_schema.innodb_tables t WHERE {}",
        is_among(schemas, table)
    );
    match session.number(&sql).await {
        Err(error) if error.code() == Some(UNKNOWN_COLUMN) => Ok(0),
        other => other,
    }
}

/// InnoDB keeps the hidden index of a FULLTEXT index until the table is rebuilt.
async fn has_had_fulltext(session: &mut Session, schemas: &[String], table: &str) -> Result<bool> {
    let sql = format!(
        "SELECT COUNT(*) FROM information_schema.innodb_indexes i JOIN information_schema.innodb_tables t USING (table_id) \
         WHERE i.name = 'FTS_DOC_ID_INDEX' AND {}",
        is_among(schemas, table)
    );
    Ok(session.number(&sql).await? > 0)
}
