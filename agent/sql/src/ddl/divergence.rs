//! Finds an ALTER TABLE that would give replicas other values than the primary. MySQL replicates its text, and each
//! server computes the rows by itself. MySQL refuses some such statements itself, such as `ADD c ... DEFAULT (UUID())`.
//! It also finds DDL that would give their FULLTEXT indexes other stopwords, and a rename that would crash the servers.

use super::clause::Action;
use super::file_names::{interim_name, may_overrun_key_name};
use super::settings::AlterSettings;
use super::statement::{DdlStatement, ObjectKind, Operation};
use super::unreplicated::{keeps_value_of, setting_at};
use super::words::{ObjectName, Words};
use super::zoned::{
    ONE_TIME_ZONE, becomes_zoned, has_one_zone, names_in_stored_expressions, reads_timestamp,
};
use crate::LexOptions;
use crate::cursor::Cursor;
use crate::splice::quoted_name;
use crate::value::string;

/// SQL condition: the table has no primary key, so each server may read its rows in a different order. (The next
/// condition finds AUTO_INCREMENT columns, whose counters can differ between servers after a rollback.)
const IS_UNORDERED: &str = "SUM(column_key = 'PRI') = 0";
const IS_NUMBERED: &str = "extra LIKE '%auto_increment%'";
const COPY_ADVICE: &str = "Change it online with `vtctl schema apply`, or fill an altered table LIKE it with INSERT ... SELECT; see docs/operations/add-a-primary-key.md";
const SETTING_ADVICE: &str =
    "is not replicated. Send the statement in a session that has not set it";

/// One way in which servers could differ. It applies if all of its queries return a row.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Divergence {
    pub schema: Option<String>,
    /// Empty for any table of the schema.
    pub table: String,
    /// The ALTER is inside a stored program, so its table may have rows by the time it runs.
    pub is_deferred: bool,
    /// SQL conditions: `session` on variables, `definition` on `information_schema.columns`, `row` on a table row.
    session: Option<String>,
    definition: Option<String>,
    row: Option<String>,
    /// A column that another table's foreign key must refer to. The table then need not have rows.
    referenced: Option<String>,
    /// The statement renames the table, which must have a foreign key with a generated name. It need not have rows.
    is_rename: bool,
    /// The statement may build a FULLTEXT index. The table then need not have rows.
    fulltext: Option<Fulltext>,
    /// The rows that are written later will differ, so the table need not have any yet.
    is_of_new_rows: bool,
    /// If the table has a trigger, the conditions apply to all tables of the schema.
    reaches_others: bool,
    reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fulltext {
    /// The statement defines one.
    Defined,
    /// The table must have one.
    Existing,
}

/// The condition on a row of `information_schema.columns` under which a clause may rebuild the table in place, or add
/// or drop a column. `None` if it never does.
fn rebuild_condition(action: &Action, words: Words<'_>) -> Option<String> {
    let has = |wanted: &str| words.outermost().any(|at| words.is_any(at, wanted));
    match action {
        Action::RenameColumn(..)
        | Action::RenameIndex
        | Action::RenameTable(_)
        | Action::DropForeignKey(_)
        | Action::Algorithm(_)
        | Action::Lock => None,
        Action::Other if words.is(0, "ALTER") => None,
        Action::Add(_) | Action::DropKey
            if action.columns().is_empty() && !has("PRIMARY FULLTEXT") =>
        {
            None
        }
        Action::Redefine(from, to) if !has("FIRST AFTER PRIMARY") => {
            let name = from.as_ref().unwrap_or(&to.name).lowercase();
            let is_nullable = if has("NOT") || to.is_numbered {
                "NO"
            } else {
                "YES"
            };
            Some(format!(
                "column_name = {} AND column_key <> 'PRI' AND is_nullable <> '{is_nullable}'",
                string("utf8mb4", name.as_bytes())
            ))
        }
        _ => Some("TRUE".to_owned()),
    }
}

fn own_stopwords() -> String {
    let differs = AlterSettings::STOPWORDS.map(|it| format!("NOT (@@{it} <=> @@GLOBAL.{it})"));
    differs.join(" OR ")
}

impl Divergence {
    /// The session variables that change the values of expressions and are not in the binary log, each with the text by
    /// which MySQL shows such an expression.
    pub const EXPRESSION_SETTINGS: [(&'static str, &'static str); 3] = [
        ("div_precision_increment", " / "),
        ("default_week_format", "week("),
        ("block_encryption_mode", "aes_"),
    ];
    pub const STOPWORD_ADVICE: &'static str = "Replicas build a FULLTEXT index with the stopwords of their configuration. \
        Set innodb_ft_enable_stopword or innodb_ft_server_stopword_table there, on all tablets";

    /// Whether a session that has set this variable needs the checks of [`Self::is_remote`].
    pub fn is_unreplicated(variable: &[u8]) -> bool {
        let names = Self::EXPRESSION_SETTINGS.map(|it| it.0);
        let mut all = names.iter().chain(&AlterSettings::STOPWORDS);
        all.any(|it| it.as_bytes() == variable)
    }

    /// Finds the ways in which one statement could make servers differ. `sql` comes from [`super::decode`].
    pub fn find(sql: &str, options: &LexOptions) -> Vec<Self> {
        let (sql, options) = (sql.as_bytes(), options.for_utf8());
        let items = Vec::from_iter(Cursor::new(sql, 0, &options));
        let (words, mut found) = (Words { sql, items: &items }, Vec::new());
        for at in (0..items.len()).filter(|it| words.is(*it, "ALTER") && words.is(it + 1, "TABLE"))
        {
            let statement = DdlStatement::of_tokens(sql, items[at..].to_vec());
            let Some((schema, table)) = statement.names.first().map(|it| it.texts()) else {
                continue;
            };
            let is_table = |at| words.name(at) == table.as_bytes();
            if (0..at).any(|it| words.is(it, "TEMPORARY") && (it + 2..it + 6).any(is_table)) {
                continue;
            }
            let base = Self {
                schema,
                table,
                is_deferred: at > 0,
                ..Self::default()
            };
            let is_copy = statement
                .actions()
                .any(|it| matches!(it, Action::Algorithm(it) if it.lowercase() == "copy"));
            for clause in &statement.clauses {
                found.extend(base.of_numbers(&clause.action, is_copy));
                found.extend(base.of_expressions(words.within(clause.span)));
            }
            if !base.is_deferred {
                found.extend(base.of_renamed_columns(&statement));
            }
        }
        found.retain(|it| !it.is_deferred || it.session.is_none() && it.definition.is_none());
        for at in 0..items.len() {
            if words.is_any(at, "ALTER RENAME") && words.is_any(at + 1, "TABLE TABLES") {
                let length = items[at..].iter().position(|it| it.symbol == b';');
                let own = items[at..at + length.unwrap_or(items.len() - at)].to_vec();
                let renames = Self::of_table_names(&DdlStatement::of_tokens(sql, own));
                let is_deferred = at > 0;
                found.extend(renames.into_iter().map(|it| Self { is_deferred, ..it }));
            }
        }
        let statement = DdlStatement::of_tokens(sql, items);
        found.extend(Self::of_stopwords(&statement));
        found.extend(Self::of_time_zone(&statement));
        found
    }

    /// The ways in which a write could differ, in a session that has set these variables. Through a trigger it may reach
    /// any table of the schema, and so may a routine, for which `table` is `None`.
    pub fn of_write(table: Option<&str>, is_set: impl Fn(&str) -> bool) -> Vec<Self> {
        let base = Self {
            table: table.unwrap_or_default().to_owned(),
            is_of_new_rows: true,
            reaches_others: true,
            ..Self::default()
        };
        let settings = Self::EXPRESSION_SETTINGS.into_iter();
        Vec::from_iter(settings.filter(|it| is_set(it.0)).map(|(name, text)| Self {
            session: Some(format!("@@{name} <> @@GLOBAL.{name}")),
            definition: Some(keeps_value_of(text)),
            reason: format!("{name} {SETTING_ADVICE}"),
            ..base.clone()
        }))
    }

    /// For OPTIMIZE TABLE and CALL, which may build any FULLTEXT index of the schema again.
    pub fn of_any_rebuild() -> Self {
        Self {
            session: Some(own_stopwords()),
            fulltext: Some(Fulltext::Existing),
            ..Self::default()
        }
    }

    /// Whether the table of this CREATE TABLE stores a value that depends on the time zone.
    pub fn stores_local_times(definition: &[u8]) -> bool {
        Self::of_time_zone(&DdlStatement::parse(definition, &LexOptions::default())).is_some()
    }

    fn of_time_zone(statement: &DdlStatement<'_>) -> Option<Self> {
        let table = match (statement.operation, statement.object) {
            (Operation::Create, ObjectKind::Index) => statement.on.as_ref(),
            (_, ObjectKind::Table) if !statement.is_temporary => statement.names.first(),
            _ => None,
        };
        let ((schema, table), (mut names, indexed)) =
            (table?.texts(), names_in_stored_expressions(statement));
        let (mut is_certain, mut conditions) = (false, Vec::new());
        let is_new =
            (statement.operation, statement.object) == (Operation::Create, ObjectKind::Table);
        for action in statement.actions() {
            for column in action.columns() {
                let (name, is_instant) = (
                    column.name.lowercase(),
                    column.type_name.eq_ignore_ascii_case("TIMESTAMP"),
                );
                is_certain |= names.remove(&name) && is_instant;
                if is_instant && matches!(action, Action::Redefine(..)) && !has_one_zone(statement)
                {
                    conditions.push(becomes_zoned(&name));
                }
            }
        }
        if !(is_new || names.is_empty() && indexed.is_empty()) {
            conditions.push(reads_timestamp(&names, &indexed));
        }
        (is_certain || !conditions.is_empty()).then(|| Self {
            schema,
            table,
            definition: (!is_certain).then(|| conditions.join(" OR ")),
            is_of_new_rows: true,
            reason: format!(
                "they read a TIMESTAMP in the time zone of any other session. Write CAST(column AT TIME ZONE '+00:00' AS DATETIME) \
                 for it, or add COMMENT '{ONE_TIME_ZONE}' if no session of this replica set ever sets another zone"
            ),
            ..Self::default()
        })
    }

    fn of_stopwords(statement: &DdlStatement<'_>) -> Option<Self> {
        let (own, like) = (statement.names.first(), statement.like.as_ref());
        let is_defined = statement.words().find("FULLTEXT").is_some();
        let name = match (statement.operation, statement.object) {
            (Operation::Create, ObjectKind::Index) if is_defined => statement.on.as_ref(),
            (Operation::Create, ObjectKind::Table) if is_defined => own,
            (Operation::Create, ObjectKind::Table) => like,
            (Operation::Alter | Operation::Truncate, ObjectKind::Table) => own,
            _ => None,
        };
        let (schema, table) = name?.texts();
        Some(Self {
            schema,
            table,
            session: Some(own_stopwords()),
            fulltext: Some(if is_defined {
                Fulltext::Defined
            } else {
                Fulltext::Existing
            }),
            ..Self::default()
        })
    }

    fn of_table_names(statement: &DdlStatement<'_>) -> Vec<Self> {
        let renames = match (statement.operation, statement.object) {
            (Operation::Rename, ObjectKind::Table) => Vec::from_iter(
                statement
                    .names
                    .as_chunks()
                    .0
                    .iter()
                    .map(|[old, new]| (old, new)),
            ),
            (Operation::Alter, ObjectKind::Table) => {
                Vec::from_iter(statement.actions().filter_map(|action| match action {
                    Action::RenameTable(to) => Some((statement.names.first()?, to)),
                    _ => None,
                }))
            }
            _ => Vec::new(),
        };
        // Each new name, with the name that its table had before the statement.
        let (mut origins, mut found) = (Vec::<(_, &ObjectName)>::new(), Vec::new());
        for (from, to) in renames {
            let ((old_schema, old), (new_schema, new)) = (from.texts(), to.texts());
            // A name without a schema may be in any.
            let is_from = |(schema, name): &(Option<String>, String)| {
                *name == old && (*schema == old_schema || schema.is_none() || old_schema.is_none())
            };
            let earlier = origins.iter().rfind(|it| is_from(&it.0));
            let origin = earlier.map_or(from, |it| it.1);
            origins.push((to.texts(), origin));
            if may_overrun_key_name(&old, &new, old_schema != new_schema) {
                let (schema, table) = origin.texts();
                let interim = quoted_name(&interim_name(&old, &new));
                found.push(Self {
                    schema,
                    table,
                    is_rename: true,
                    reason: format!(
                        "Rename it to {interim} first, and then to {}",
                        quoted_name(&new)
                    ),
                    ..Self::default()
                });
            }
        }
        found
    }

    fn of_numbers(&self, action: &Action, is_copy: bool) -> Vec<Self> {
        if !action.columns().iter().any(|it| it.is_numbered) {
            return Vec::new();
        }
        let mut own = self.clone();
        own.reason = "each server would number its rows in another order. ".to_owned();
        if let Action::Redefine(old_name, column) = action {
            let name = old_name.as_ref().unwrap_or(&column.name).lowercase();
            let is_other = format!("column_name <> {}", string("utf8mb4", name.as_bytes()));
            own.definition = Some(format!(
                "{IS_UNORDERED} AND SUM({IS_NUMBERED}) = 0 OR SUM({IS_NUMBERED} AND {is_other}) > 0"
            ));
            own.row = Some(format!("{0} IS NULL OR {0} = 0", quoted_name(&name)));
            own.reason += "First UPDATE the rows that have NULL or 0 in that column";
        } else if is_copy {
            // ALGORITHM=COPY reads rows in order with one thread, so it is safe with a primary key and no
            // AUTO_INCREMENT yet.
            own.definition = Some(format!("{IS_UNORDERED} OR SUM({IS_NUMBERED}) > 0"));
            own.reason += COPY_ADVICE;
        } else {
            own.reason +=
                &format!("{COPY_ADVICE}. If it has a primary key, adding ALGORITHM=COPY is enough");
        }
        let first_id = Self {
            session: Some("@@insert_id <> 0".to_owned()),
            definition: None,
            reason: format!("insert_id {SETTING_ADVICE}"),
            ..own.clone()
        };
        vec![own, first_id]
    }

    /// If one statement renames a referenced column and rebuilds its table, InnoDB forgets the foreign key until the
    /// server restarts. Each server then stops cascading for another length of time.
    fn of_renamed_columns(&self, statement: &DdlStatement<'_>) -> Vec<Self> {
        let clauses = statement.clauses.iter();
        let conditions = Vec::from_iter(
            clauses
                .filter_map(|it| rebuild_condition(&it.action, statement.words().within(it.span))),
        );
        if conditions.is_empty() {
            return Vec::new();
        }
        let renamed = statement.actions().filter_map(|action| match action {
            Action::RenameColumn(from, to) => Some((from, to)),
            Action::Redefine(Some(from), to) => Some((from, &to.name)),
            _ => None,
        });
        let renamed = renamed.filter(|(from, to)| from.bytes != to.bytes);
        Vec::from_iter(renamed.map(|(from, _)| Self {
            definition: Some(format!("SUM({}) > 0", conditions.join(" OR "))),
            referenced: Some(from.lowercase()),
            reason: format!(
                "MySQL would ignore the foreign keys that refer to column {} until each server restarts. \
                 Rename it in a statement of its own, with RENAME COLUMN",
                from.lowercase()
            ),
            ..self.clone()
        }))
    }

    fn of_expressions(&self, words: Words<'_>) -> Vec<Self> {
        if !words.is_any(
            0,
            "ADD MODIFY CHANGE CONVERT FORCE ENGINE ALGORITHM DROP ORDER PARTITION",
        ) {
            return Vec::new();
        }
        let setting = |name: &str| Self {
            session: Some(format!("@@{name} <> @@GLOBAL.{name}")),
            reason: format!("{name} {SETTING_ADVICE}"),
            ..self.clone()
        };
        let calls =
            |at: usize, names: &str| words.is_any(at, names) && words.symbol(at + 1) == b'(';
        let each = words.positions().filter_map(|at| match setting_at(words, at) {
            Some(name) => Some(setting(name)),
            _ if calls(at, "PS_CURRENT_THREAD_ID PS_THREAD_ID") => Some(Self {
                reason: "each server has its own thread ids. Add the column first, and set its default afterwards".to_owned(),
                ..self.clone()
            }),
            _ => None,
        });
        // A rebuild also recomputes the table's existing generated columns.
        let existing = Self::EXPRESSION_SETTINGS.map(|(name, text)| Self {
            definition: Some(format!("SUM(LOCATE('{text}', generation_expression)) > 0")),
            ..setting(name)
        });
        each.chain(existing).collect()
    }

    /// Whether this divergence is found for ordinary DDL, and applies only with unusual session settings.
    pub fn is_remote(&self) -> bool {
        self.session.is_some() && self.definition.is_some() || self.fulltext.is_some()
    }

    /// Whether it is found for any new index, and applies only to a table with an unusual generated column.
    pub fn is_unlikely(&self) -> bool {
        self.is_of_new_rows && self.definition.is_some()
    }

    /// Whether it also applies if a workflow makes the change on a copy.
    pub fn applies_online(&self) -> bool {
        self.referenced.is_some() || self.is_of_new_rows
    }

    /// The query for the session condition. It must run in the session that sends the statement.
    pub fn session_query(&self) -> Option<String> {
        Some(format!(
            "SELECT 1 FROM DUAL WHERE {} LIMIT 1",
            self.session.as_ref()?
        ))
    }

    /// The queries that check the table in this schema. An error in [`Self::MISSING`] counts as no row.
    pub fn table_queries(&self, schema: &str) -> Vec<String> {
        if self.is_deferred || self.fulltext == Some(Fulltext::Defined) {
            return Vec::new();
        }
        let text = |name: &str| string("utf8mb4", name.as_bytes());
        let (schema_text, table_text) = (text(schema), text(&self.table));
        let is_meant = if self.table.is_empty() {
            "TRUE".to_owned()
        } else if self.reaches_others {
            format!(
                "(table_name = {table_text} OR EXISTS (SELECT 1 FROM information_schema.triggers \
                 WHERE trigger_schema = {schema_text} AND event_object_table = {table_text}))"
            )
        } else {
            format!("table_name = {table_text}")
        };
        let definition = self.definition.iter().map(|condition| {
            format!("SELECT COUNT(*) FROM information_schema.columns WHERE table_schema = {schema_text} AND {is_meant} HAVING {condition} LIMIT 1")
        });
        let last = match &self.referenced {
            _ if self.is_of_new_rows => return definition.collect(),
            _ if self.fulltext.is_some() => format!(
                "SELECT 1 FROM information_schema.statistics WHERE table_schema = {schema_text} \
                 AND {is_meant} AND index_type = 'FULLTEXT' LIMIT 1"
            ),
            _ if self.is_rename => format!(
                "SELECT 1 FROM information_schema.referential_constraints WHERE constraint_schema = {schema_text} \
                 AND table_name = {table_text} AND INSTR(LOWER(constraint_name), '_ibfk_') LIMIT 1"
            ),
            Some(column) => format!(
                "SELECT 1 FROM information_schema.key_column_usage WHERE referenced_table_schema = {schema_text} \
                 AND referenced_table_name = {table_text} AND referenced_column_name = {} \
                 AND NOT (table_schema = {schema_text} AND table_name = {table_text}) LIMIT 1",
                text(column)
            ),
            None => format!(
                "SELECT 1 FROM {}.{} WHERE {} LIMIT 1",
                quoted_name(schema),
                quoted_name(&self.table),
                self.row.as_deref().unwrap_or("TRUE")
            ),
        };
        definition.chain([last]).collect()
    }

    /// The errors for an unknown schema, column or table. The ALTER itself will then fail too.
    pub const MISSING: [u16; 3] = [1049, 1054, 1146];

    pub fn refusal(&self) -> String {
        let table = match &self.table[..] {
            "" => "a table of this database".to_owned(),
            name => format!("table {name}"),
        };
        if self.fulltext.is_some() {
            return format!(
                "this session has its own stopwords, so searches in {table} would find other rows after a failover. {}",
                Self::STOPWORD_ADVICE
            );
        }
        if self.is_of_new_rows {
            return format!(
                "the replicas would compute other values for {table} than the primary, because {}",
                self.reason
            );
        }
        if self.is_rename {
            return format!(
                "this rename of table {} can crash MySQL, because it has a foreign key with a generated name. {}",
                self.table, self.reason
            );
        }
        format!(
            "ALTER TABLE {} would make the replicas differ from the primary, because {}",
            self.table, self.reason
        )
    }
}

#[cfg(test)]
mod tests;
