//! SHOW VSCHEMA: lists the contents of vschemas, with the same columns as Vitess.

use vt_vschema::{ForeignKeyMode, Keyspace, VindexDefinition};

use super::Rows;

/// The result of SHOW VSCHEMA TABLES for the session's keyspace.
pub fn tables(keyspace: &Keyspace) -> Rows {
    let mut rows = Rows::new(&["Tables"]);
    for table in keyspace.tables.keys() {
        rows.push([table.as_str()]);
    }
    rows
}

/// The result of SHOW VSCHEMA KEYSPACES. The `Comment` column reports errors in a vschema.
pub fn keyspaces<'a>(keyspaces: impl IntoIterator<Item = (&'a str, &'a Keyspace)>) -> Rows {
    let mut rows = Rows::new(&["Keyspace", "Sharded", "Foreign Key", "Comment"]);
    for (name, keyspace) in keyspaces {
        let mode = match keyspace.foreign_key_mode {
            ForeignKeyMode::Unspecified | ForeignKeyMode::Unmanaged => "unmanaged",
            ForeignKeyMode::Disallow => "disallow",
            ForeignKeyMode::Managed => "managed",
        };
        let findings = keyspace.check();
        let wrong = findings.iter().find(|finding| finding.is_error());
        let comment = wrong.map_or(String::new(), ToString::to_string);
        let sharded = keyspace.sharded.to_string();
        rows.push([name, &sharded, mode, &comment]);
    }
    rows
}

/// The result of SHOW VSCHEMA VINDEXES.
pub fn vindexes<'a>(keyspaces: impl IntoIterator<Item = (&'a str, &'a Keyspace)>) -> Rows {
    let mut rows = Rows::new(&["Keyspace", "Name", "Type", "Params", "Owner"]);
    for (keyspace, document) in keyspaces {
        for (name, vindex) in &document.vindexes {
            let params = params(vindex);
            rows.push([keyspace, name, &vindex.type_name, &params, &vindex.owner]);
        }
    }
    rows
}

/// The result of SHOW VSCHEMA VINDEXES ON table. `None` if the table is not in the vschema.
pub fn table_vindexes(keyspace: &Keyspace, table: &str) -> Option<Rows> {
    let mut rows = Rows::new(&["Columns", "Name", "Type", "Params", "Owner"]);
    for used in &keyspace.tables.get(table)?.column_vindexes {
        let columns = used.columns.join(", ");
        let none = VindexDefinition::default();
        let vindex = keyspace.vindexes.get(&used.name).unwrap_or(&none);
        let params = params(vindex);
        let (name, type_name) = (used.name.as_str(), vindex.type_name.as_str());
        rows.push([&columns, name, type_name, &params, &vindex.owner]);
    }
    Some(rows)
}

/// Formats a vindex's parameters as `a=b; c=d`.
fn params(vindex: &VindexDefinition) -> String {
    let params = vindex
        .params
        .iter()
        .map(|(name, value)| format!("{name}={value}"));
    params.collect::<Vec<_>>().join("; ")
}
