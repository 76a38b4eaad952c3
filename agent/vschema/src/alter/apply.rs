//! Applies each form of `ALTER VSCHEMA` to the document of a keyspace. Errors that Vitess also has use its wording.

use vt_sql::IgnoreCase;

use super::{AlterVschema, AlterVschemaError, VschemaChange};
use crate::document::{AutoIncrement, ColumnVindex, Keyspace, Table, VindexDefinition};

type Result<T> = std::result::Result<T, String>;

impl AlterVschema {
    /// Returns the changed document of the keyspace `name`. Use [`Keyspace::check`] to validate the result.
    pub fn apply(
        &self,
        name: &str,
        keyspace: &Keyspace,
    ) -> std::result::Result<Keyspace, AlterVschemaError> {
        let mut keyspace = keyspace.clone();
        let changed = self.change.change(name, &mut keyspace);
        changed.map_err(AlterVschemaError::Refused)?;
        Ok(keyspace)
    }
}

impl VschemaChange {
    fn change(&self, own: &str, keyspace: &mut Keyspace) -> Result<()> {
        match self {
            VschemaChange::CreateVindex { name, definition } => {
                if keyspace.vindexes.contains_key(name) {
                    return Err(format!("vindex {name} already exists in keyspace {own}"));
                }
                create_vindex(keyspace, name, definition);
                Ok(())
            }
            VschemaChange::DropVindex { name } => drop_vindex(own, keyspace, name),
            VschemaChange::AddTable { name } => {
                let what = ("table", "add vschema table");
                add_table(own, keyspace, name, what, Table::default())
            }
            VschemaChange::CopyTable {
                from,
                to,
                with_lookups,
            } => copy_table(own, keyspace, from, to, *with_lookups),
            VschemaChange::RenameTable { from, to } => rename_table(own, keyspace, from, to),
            VschemaChange::AddSequence { name } => {
                let what = ("sequence", "add sequence table");
                let table = Table {
                    type_name: "sequence".to_owned(),
                    ..Table::default()
                };
                add_table(own, keyspace, name, what, table)
            }
            VschemaChange::DropTable { name } => match keyspace.tables.remove(name) {
                Some(_) => Ok(()),
                None => Err(no_table("table", name, own)),
            },
            VschemaChange::DropSequence { name } => {
                let is_sequence = |table: &Table| table.type_name == "sequence";
                if !keyspace.tables.get(name).is_some_and(is_sequence) {
                    return Err(no_table("sequence", name, own));
                }
                keyspace.tables.remove(name);
                Ok(())
            }
            VschemaChange::AddColumnVindex {
                table,
                vindex,
                definition,
            } => add_column_vindex(own, keyspace, table, vindex, definition.as_ref()),
            VschemaChange::DropColumnVindex { table, vindex } => {
                drop_column_vindex(own, keyspace, table, vindex)
            }
            VschemaChange::AddAutoIncrement {
                table,
                auto_increment,
            } => add_auto_increment(own, keyspace, table, auto_increment),
            VschemaChange::RenameColumn { table, from, to } => {
                rename_column(entry(own, keyspace, table)?, from, to)
            }
            VschemaChange::Waive {
                table,
                key,
                is_waived,
            } => waive(keyspace, table, key, *is_waived),
            VschemaChange::DropAutoIncrement { table } => {
                match entry(own, keyspace, table)?.auto_increment.take() {
                    Some(_) => Ok(()),
                    None => Err(format!(
                        "vschema does not contain auto increment on table {table} in keyspace {own}"
                    )),
                }
            }
        }
    }
}

fn copy_table(
    own: &str,
    keyspace: &mut Keyspace,
    from: &str,
    to: &str,
    with_lookups: bool,
) -> Result<()> {
    let mut entry = keyspace
        .tables
        .get(from)
        .ok_or_else(|| no_table("table", from, own))?
        .clone();
    if keyspace.tables.contains_key(to) {
        return Err(format!(
            "vschema already contains table {to} in keyspace {own}"
        ));
    }
    let is_owned = |name: &String| {
        keyspace
            .vindexes
            .get(name)
            .is_some_and(|it| it.owner == *from && it.params.contains_key("table"))
    };
    entry
        .column_vindexes
        .retain(|it| with_lookups || !is_owned(&it.name));
    keyspace.tables.insert(to.to_owned(), entry);
    Ok(())
}

fn rename_table(own: &str, keyspace: &mut Keyspace, from: &str, to: &str) -> Result<()> {
    let entry = keyspace
        .tables
        .remove(from)
        .ok_or_else(|| no_table("table", from, own))?;
    if keyspace
        .tables
        .insert(to.to_owned(), entry.clone())
        .is_some_and(|it| it != entry)
    {
        return Err(format!(
            "vschema already contains another table {to} in keyspace {own}"
        ));
    }
    for vindex in keyspace
        .vindexes
        .values_mut()
        .filter(|it| it.owner == *from)
    {
        to.clone_into(&mut vindex.owner);
    }
    Ok(())
}

fn entry<'a>(own: &str, keyspace: &'a mut Keyspace, table: &str) -> Result<&'a mut Table> {
    let found = keyspace.tables.get_mut(table);
    found.ok_or_else(|| no_table("table", table, own))
}

fn rename_column(table: &mut Table, from: &str, to: &str) -> Result<()> {
    let of_vindexes = table
        .column_vindexes
        .iter_mut()
        .flat_map(|it| &mut it.columns);
    let numbered = table.auto_increment.iter_mut().map(|it| &mut it.column);
    let listed = table.columns.iter_mut().map(|it| &mut it.name);
    let names = of_vindexes.chain(numbered).chain(listed);
    let names = Vec::from_iter(names.filter(|it| it.eq_ignore_case(from)));
    if names.is_empty() {
        return Err(format!("the table's vschema entry has no column {from}"));
    }
    names.into_iter().for_each(|it| to.clone_into(it));
    Ok(())
}

/// A table without an entry gets one that keeps it in the first shard.
fn waive(keyspace: &mut Keyspace, table: &str, key: &str, is_waived: bool) -> Result<()> {
    let entry = keyspace.tables.entry(table.to_owned()).or_insert(Table {
        pinned: "00".to_owned(),
        ..Table::default()
    });
    let keys = &mut entry.unenforced_keys;
    if !is_waived && !keys.iter().any(|it| it.eq_ignore_case(key)) {
        return Err(format!("{key} is not an unenforced key of table {table}"));
    }
    keys.retain(|it| !it.eq_ignore_case(key));
    keys.extend(is_waived.then(|| key.to_owned()));
    Ok(())
}

fn no_table(what: &str, name: &str, own: &str) -> String {
    format!("vschema does not contain {what} {name} in keyspace {own}")
}

/// Adds a vindex. The first one makes the keyspace sharded, which scripts that set up a keyspace rely on.
fn create_vindex(keyspace: &mut Keyspace, name: &str, definition: &VindexDefinition) {
    keyspace.sharded |= keyspace.vindexes.is_empty();
    keyspace
        .vindexes
        .insert(name.to_owned(), definition.clone());
}

fn drop_vindex(own: &str, keyspace: &mut Keyspace, name: &str) -> Result<()> {
    let uses = |table: &Table| {
        table
            .column_vindexes
            .iter()
            .any(|vindex| vindex.name == name)
    };
    if let Some((table, _)) = keyspace.tables.iter().find(|(_, table)| uses(table)) {
        return Err(format!(
            "can not drop vindex cause {name} still defined on table {table}"
        ));
    }
    match keyspace.vindexes.remove(name) {
        Some(_) => Ok(()),
        None => Err(format!("vindex {name} does not exist in keyspace {own}")),
    }
}

fn add_table(
    own: &str,
    keyspace: &mut Keyspace,
    name: &str,
    (what, action): (&str, &str),
    table: Table,
) -> Result<()> {
    if keyspace.sharded {
        return Err(format!("{action}: unsupported on sharded keyspace {own}"));
    }
    if keyspace.tables.contains_key(name) {
        return Err(format!(
            "vschema already contains {what} {name} in keyspace {own}"
        ));
    }
    keyspace.tables.insert(name.to_owned(), table);
    Ok(())
}

fn add_column_vindex(
    own: &str,
    keyspace: &mut Keyspace,
    table: &str,
    vindex: &ColumnVindex,
    definition: Option<&VindexDefinition>,
) -> Result<()> {
    let name = &vindex.name;
    match (keyspace.vindexes.get(name), definition) {
        (None, None) => return Err(format!("vindex {name} does not exist in keyspace {own}")),
        (Some(_), None) => {}
        (None, Some(definition)) => create_vindex(keyspace, name, definition),
        (Some(known), Some(definition)) => {
            let given = [&definition.type_name, &definition.owner];
            let known_as = [&known.type_name, &known.owner];
            for (what, (known, given)) in ["type", "owner"].iter().zip(known_as.iter().zip(given)) {
                if *known != given {
                    return Err(format!(
                        "vindex {name} defined with {what} {known} not {given}"
                    ));
                }
            }
            if known.params != definition.params {
                return Err(format!("vindex {name} defined with different parameters"));
            }
        }
    }
    let vindexes = &mut keyspace
        .tables
        .entry(table.to_owned())
        .or_default()
        .column_vindexes;
    if vindexes.iter().any(|known| known.name == *name) {
        return Err(format!("vindex {name} already defined on table {table}"));
    }
    vindexes.push(vindex.clone());
    Ok(())
}

/// Removes a vindex from a table. Removing the last one also removes the table from the vschema.
fn drop_column_vindex(own: &str, keyspace: &mut Keyspace, table: &str, name: &str) -> Result<()> {
    let Some(found) = keyspace.tables.get_mut(table) else {
        return Err(format!("table {own}.{table} not defined in vschema"));
    };
    let vindexes = &mut found.column_vindexes;
    let Some(at) = vindexes.iter().position(|vindex| vindex.name == name) else {
        return Err(format!("vindex {name} not defined in table {own}.{table}"));
    };
    if at == 0 && vindexes.len() > 1 {
        // Refuse this. Vitess would make the next vindex the primary one, and then no longer find the existing rows.
        return Err(format!(
            "vindex {name} is the primary vindex of table {own}.{table}: drop the table's other vindexes first"
        ));
    }
    vindexes.remove(at);
    if vindexes.is_empty() {
        keyspace.tables.remove(table);
    }
    Ok(())
}

fn add_auto_increment(
    own: &str,
    keyspace: &mut Keyspace,
    table: &str,
    auto_increment: &AutoIncrement,
) -> Result<()> {
    let found = entry(own, keyspace, table)?;
    if found.auto_increment.is_some() {
        let column = &auto_increment.column;
        return Err(format!(
            "vschema already contains auto inc {column} on table {table} in keyspace {own}"
        ));
    }
    found.auto_increment = Some(auto_increment.clone());
    Ok(())
}
