//! Checks a dump against the current state of a keyspace: what blocks the import, what must be skipped, and what will
//! differ from the dump.

use std::collections::{BTreeMap, BTreeSet};

use vt_planner::ddl;
use vt_sql::{
    IgnoreCase, Plan, classify,
    ddl::{NameCase, ObjectKind},
};
use vt_vschema::CompiledKeyspace;

use crate::dump::{Definition, Severity, Survey};

/// The error for a table missing from the vschema. Even an empty one is refused: its rows would all go to one shard.
const NOT_IN_VSCHEMA: &str =
    "is not in the vschema: define how it is sharded with `vtctl vschema apply`";

/// The current state, in the keyspace, of the tables that a dump names.
#[derive(Debug, Default)]
pub struct Present {
    /// The existing tables, with their column names.
    pub tables: BTreeMap<String, Vec<String>>,
    /// The visible columns and the AUTO_INCREMENT column of the tables that have one.
    pub numbered: BTreeMap<String, (Vec<String>, String)>,
    /// Tables with rows.
    pub filled: BTreeSet<String>,
    /// Tables with triggers.
    pub triggered: BTreeSet<String>,
    /// An import of the same dump was interrupted.
    pub is_resumed: bool,
    /// Whether the keyspace's servers ignore the case of table names.
    pub name_case: NameCase,
}

impl Present {
    /// Whether the table keeps a definition that may not be the dump's.
    pub(super) fn has_kept(&self, table: &str) -> bool {
        !self.is_resumed && self.tables.contains_key(table)
    }
}

/// These tables of the keyspace, and also every other spelling that the dump has for one of them.
pub(super) fn with_dump_spellings(
    tables: Vec<String>,
    survey: &Survey,
    case: NameCase,
) -> BTreeSet<String> {
    let keys = BTreeSet::from_iter(tables.iter().map(|it| case.key(it)));
    let defined = survey.definitions.iter().map(|it| &it.name);
    let dumped = defined
        .chain(survey.contents.keys())
        .chain(&survey.order.names);
    let spellings = dumped.filter(|it| keys.contains(&case.key(it)));
    spellings.cloned().chain(tables).collect()
}

/// Builds an entry of `Present::numbered` from the `Field` and `Extra` columns of SHOW COLUMNS.
pub(super) fn numbered(names: &[String], extras: &[String]) -> Option<(Vec<String>, String)> {
    let mut columns = names.iter().zip(extras);
    let visible = columns
        .clone()
        .filter(|(_, extra)| !extra.contains("INVISIBLE"));
    let (column, _) = columns.find(|(_, extra)| extra.contains("auto_increment"))?;
    Some((
        visible.map(|(name, _)| name.clone()).collect(),
        column.clone(),
    ))
}

pub(super) fn kept(what: &str) -> String {
    format!("{what} already exists and keeps its definition")
}

/// The message for a definition that MySQL refused because an object of that name already exists.
pub(super) fn skipped(definition: &Definition, error: &anyhow::Error) -> String {
    match definition.thing {
        ObjectKind::Index => format!(
            "an ALTER TABLE or CREATE INDEX for table {} failed, so none of its clauses was applied ({error:#}): compare the table with the dump",
            definition.table
        ),
        thing => kept(&format!("{} {}", thing.word(), definition.name)),
    }
}

/// Refuses a dump with two spellings of one table. `case` is unknown while the keyspace does not exist.
pub fn check_spellings(survey: &mut Survey, case: Option<NameCase>) {
    let Some([one, other]) = &survey.order.two_spellings else {
        return;
    };
    let (severity, condition) = match case {
        Some(NameCase::Sensitive) => return,
        Some(NameCase::Insensitive) => (Severity::Obstacle, ""),
        None => (Severity::Different, " if the replica set has that setting"),
    };
    let message = format!(
        "{one} and {other} are one table under lower_case_table_names: use one spelling in the dump{condition}"
    );
    survey.remark(severity, message);
}

/// The rows of an owner fill its lookup tables, so the dump's own rows for those would be duplicates.
fn leave_out_lookups(survey: &mut Survey, keyspace: &str, vschema: &CompiledKeyspace) {
    let owners = survey
        .contents
        .keys()
        .filter_map(|it| vschema.table(it.as_bytes()));
    let lookups = owners
        .flat_map(|it| it.owned_lookups())
        .map(|it| &it.1.table);
    let own = lookups.filter_map(|name| match name.split_once('.') {
        Some((there, table)) => (there == keyspace).then_some(table),
        None => Some(name),
    });
    for table in Vec::from_iter(own.map(str::to_owned)) {
        if survey.contents.remove(&table).is_some() {
            let message = format!(
                "table {table} is a lookup: it gets its rows from those of its owner, not from the dump"
            );
            survey.remark(Severity::Different, message);
            survey.filled_by_router.insert(table);
        }
    }
}

/// Checks the dump against the keyspace: adds remarks to `survey`, and removes the definitions that cannot be imported.
pub fn judge(
    survey: &mut Survey,
    keyspace: &str,
    vschema: Option<&CompiledKeyspace>,
    present: &Present,
) {
    check_spellings(survey, Some(present.name_case));
    vschema
        .into_iter()
        .for_each(|it| leave_out_lookups(survey, keyspace, it));
    let mut defined = BTreeMap::new();
    for definition in std::mem::take(&mut survey.definitions) {
        let what = format!("{} {}", definition.thing.word(), definition.name);
        let is_table = definition.thing == ObjectKind::Table;
        let is_there = is_table && present.tables.contains_key(&definition.name);
        if is_table {
            defined.insert(definition.name.clone(), definition.columns.clone());
        }
        match refusal(&definition, keyspace, vschema) {
            // The CREATE TABLE would be skipped, so the table would not get the rows that the statement selects.
            _ if is_there && definition.involves_others => survey.remark(
                Severity::Obstacle,
                format!(
                    "{what} already exists, and the dump creates it from another table: drop it"
                ),
            ),
            Some(_) if is_there => survey.remark(Severity::Different, kept(&what)),
            None if is_there && !present.is_resumed => {
                survey.remark(Severity::Different, kept(&what))
            }
            Some(why) if is_table => survey.remark(
                Severity::Obstacle,
                format!("{what}: {why}. Create the table yourself, and the import will fill it"),
            ),
            Some(why) => survey.remark(Severity::LeftOut, format!("{what}: {why}")),
            None => {
                for difference in &definition.differences {
                    survey.remark(Severity::Different, difference.clone());
                }
                survey.definitions.push(definition);
            }
        }
    }
    for table in defined.keys() {
        if vschema.is_some_and(|it| it.table(table.as_bytes()).is_none()) {
            survey.remark(
                Severity::Obstacle,
                format!("table {table} {NOT_IN_VSCHEMA}"),
            );
        }
    }
    let mut tables: BTreeSet<String> = survey.contents.keys().cloned().collect();
    if survey.order.may_rename() {
        tables.retain(|it| defined.contains_key(it) || present.tables.contains_key(it));
    }
    if survey.order.reason.is_some() {
        tables.extend(present.filled.iter().cloned());
    }
    for table in tables {
        if let Some(why) = obstacle(&table, defined.get(&table), vschema, present) {
            survey.remark(Severity::Obstacle, format!("table {table} {why}"));
        }
    }
}

/// The error with which a router would refuse this definition, if any.
pub(super) fn refusal(
    definition: &Definition,
    keyspace: &str,
    vschema: Option<&CompiledKeyspace>,
) -> Option<String> {
    let options = definition.settings.options();
    if let Plan::Refuse(why) = Plan::unsharded(&classify(&definition.sql, &options)) {
        return Some(why.to_string());
    }
    let read = ddl::Definition::read(&definition.sql, &options, keyspace, vschema?);
    read.err().map(|why| why.to_string())
}

/// The reason why the dump's rows cannot be loaded into a table, if any.
fn obstacle(
    table: &str,
    columns: Option<&Vec<String>>,
    vschema: Option<&CompiledKeyspace>,
    present: &Present,
) -> Option<&'static str> {
    let names = |columns: &[String]| columns.join("\0").to_lower_name();
    if vschema.is_some_and(|it| it.table(table.as_bytes()).is_none()) {
        return Some(NOT_IN_VSCHEMA);
    }
    match (columns, present.tables.get(table)) {
        (None, None) => Some("has rows but no definition: give the schema file too"),
        _ if present.is_resumed => None,
        _ if present.filled.contains(table) => {
            Some("already has rows: drop it, or import into another keyspace")
        }
        _ if present.triggered.contains(table) => Some(
            "has triggers, which would change the rows: drop it, and import schema and rows in one command",
        ),
        (Some(dumped), Some(there)) if names(dumped) != names(there) => {
            Some("already exists with other columns than in the dump: drop it")
        }
        _ => None,
    }
}
