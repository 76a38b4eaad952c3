//! Classifies each statement of a dump as a definition, rows, another step, or something to skip or refuse.

use std::collections::BTreeSet;

use vt_sql::{
    Assignment, Kind, LexOptions, Plan, Scope, Span, Statement, TokenKind, Traits, classify,
    cursor::{self, Cursor},
    ddl::{Action, DdlStatement, Name, ObjectKind, Operation, Words},
    splice::Splices,
    summarize,
};

use super::{
    Dump, DumpStep, Effect, Item, Rows, Severity,
    definition::{Rewrite, other_collation},
    session::{Session, nearest_collation},
    text::{code, names, quoted},
};

/// The most tokens that an INSERT can have up to its table name.
const HEAD_TOKENS: usize = 8;
/// Functions that depend on neither tables nor session state. Rows that call any other force the dump to run in order.
const PLAIN_FUNCTIONS: &str = "convert cast unhex from_base64 st_geomfromtext st_geomfromwkb uuid_to_bin now current_timestamp concat \
    conv str_to_date point json_object json_array";
/// Session variables that are ignored in a parallel import, but are set when a dump runs statement by statement.
const FORWARDED: &str = "autocommit foreign_key_checks group_concat_max_len cte_max_recursion_depth \
    div_precision_increment lc_time_names block_encryption_mode default_week_format";
/// Session variables that change inserted rows or created tables, and so force the dump to run statement by statement.
const ORDERING: &str = "auto_increment_increment auto_increment_offset insert_id last_insert_id timestamp \
    explicit_defaults_for_timestamp default_collation_for_utf8mb4 sql_generate_invisible_primary_key";
const SYSTEM_DATABASES: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];

/// The state of reading one SQL file.
pub struct Script<'a> {
    pub dump: &'a Dump,
    pub session: Session,
    /// The current database, from the file's name, its first comment or USE.
    pub database: Option<String>,
    /// Whether the order of this file's statements matters. False in a folder of mydumper or MySQL Shell.
    pub has_order: bool,
    /// The rows were read from tables, so REPLACE and INSERT IGNORE find no duplicates and act like INSERT.
    pub has_distinct_rows: bool,
}

impl Dump {
    /// Whether the contents of this database are to be imported.
    pub(super) fn takes(&self, database: Option<&String>) -> bool {
        match (database, &self.database) {
            (None, _) => true,
            (Some(database), Some(wanted)) => database == wanted,
            (Some(database), None) => !SYSTEM_DATABASES.contains(&database.as_str()),
        }
    }
}

impl Script<'_> {
    /// Converts a statement to items. Rows are parsed only for tables that `wants` accepts.
    pub fn read(
        &mut self,
        sql: &[u8],
        wants: &mut dyn FnMut(&str) -> bool,
    ) -> Result<Vec<Item>, String> {
        let options = self.session.settings.options();
        let items = head_tokens(sql, &options);
        let head = Words { sql, items: &items };
        if head.is_any(0, "insert replace") {
            self.session.note_write();
            return self.rows(&head, &options, wants);
        }
        let statement = classify(sql, &options);
        self.session.follow(&statement);
        let name = |span: &Span| String::from_utf8_lossy(&span.name_of(sql)).into_owned();
        let ddl = || DdlStatement::parse(sql, &options);
        match &statement.kind {
            Kind::Set(assignments) => return self.set(&statement, assignments, sql),
            Kind::Use { database } => self.database = Some(name(database)),
            Kind::CreateDatabase { name: span, .. } | Kind::AlterDatabase { name: Some(span) } => {
                return Ok(self.defaults(name(span), &ddl()));
            }
            Kind::AlterDatabase { name: None } => {
                return Ok(self.defaults(self.database.clone().unwrap_or_default(), &ddl()));
            }
            Kind::DropDatabase { name: span, .. } => {
                return Ok(vec![Item::DropDatabase(name(span))]);
            }
            Kind::Account => {
                let text = "accounts and their privileges are not imported: create them with `vtctl user create`";
                return Ok(vec![Item::Remark(Severity::Different, text.to_owned())]);
            }
            Kind::Begin(_)
            | Kind::Commit(_)
            | Kind::Savepoint { .. }
            | Kind::ReleaseSavepoint { .. } => {
                return Ok(self.of_session(Effect::Session, sql));
            }
            // LOCK and UNLOCK TABLES are replaced by the COMMIT that they imply. The locks are not needed.
            Kind::LockTables | Kind::UnlockTables => {
                return Ok(self.of_session(Effect::Session, b"COMMIT"));
            }
            Kind::Rollback(_) | Kind::RollbackToSavepoint { .. } => {
                return Ok(self.of_session(Effect::Change, sql));
            }
            Kind::Administration if head.is_any(0, "binlog import") => {
                return Err(foreign(sql, &options));
            }
            Kind::Empty
            | Kind::Maintenance
            | Kind::SetTransaction { .. }
            | Kind::Flush(_)
            | Kind::Show(_)
            | Kind::Explain { .. }
            | Kind::Administration => {}
            // Percona's mysqldump uses these statements to check whether the server has RocksDB.
            Kind::Select
            | Kind::Prepare { .. }
            | Kind::Execute { .. }
            | Kind::Deallocate { .. }
                if sql.starts_with(b"/*!") => {}
            Kind::Select if statement.is_read_only() => {}
            Kind::Ddl => return self.change(&statement, &ddl()),
            Kind::Delete => return self.delete(&head),
            Kind::Select | Kind::Update | Kind::Do | Kind::Call => {
                return self.step(Effect::Change, sql, None);
            }
            _ => return Err(foreign(sql, &options)),
        }
        Ok(Vec::new())
    }

    /// The item for a statement that only affects the session, such as COMMIT. Empty if statement order is irrelevant.
    fn of_session(&self, effect: Effect, sql: &[u8]) -> Vec<Item> {
        let step = || Item::Step(DumpStep::new(effect, &self.session.settings, sql));
        Vec::from_iter(self.has_order.then(step))
    }

    /// Tracks a SET. Its assignments to user variables, and to variables that affect rows, are kept to be run.
    fn set(
        &mut self,
        statement: &Statement,
        assignments: &[Assignment],
        sql: &[u8],
    ) -> Result<Vec<Item>, String> {
        let mut kept = Vec::new();
        let mut needs_order = statement.traits.contains(Traits::STORED_FUNCTION);
        for assignment in assignments {
            let name = String::from_utf8_lossy(&assignment.name);
            let is_in = |list: &str| list.split(' ').any(|it| it == name);
            let target = match assignment.scope {
                Scope::User => format!("@{} = ", quoted(&name)),
                Scope::Session if is_in(FORWARDED) || is_in(ORDERING) => {
                    needs_order |= is_in(ORDERING);
                    format!("SESSION {name} = ")
                }
                _ => continue,
            };
            kept.push([target.as_bytes(), assignment.value.of(sql)].concat());
        }
        let text = [b"SET ".to_vec(), kept.join(&b',')].concat();
        let effect = if needs_order {
            Effect::Change
        } else {
            Effect::Session
        };
        let items = if kept.is_empty() || !self.has_order {
            Vec::new()
        } else if statement.schemas.is_empty() {
            self.of_session(effect, &text)
        } else {
            self.step(effect, &text, None)?
        };
        for assignment in assignments {
            self.session.assign(assignment, sql)?;
        }
        Ok(items)
    }

    /// The character set and collation from a CREATE DATABASE or ALTER DATABASE.
    fn defaults(&self, database: String, ddl: &DdlStatement<'_>) -> Vec<Item> {
        let Some(Action::SetDefaults(encoding)) = ddl.actions().next() else {
            return Vec::new();
        };
        let charset = encoding.charset.as_ref().map(Name::text);
        let mut collation = encoding.collation.as_ref().map(Name::text);
        let last = collation.clone().or(charset.clone()).unwrap_or_default();
        if !database.is_empty() && !self.dump.takes(Some(&database)) {
            return Vec::new();
        }
        let mut items = Vec::new();
        if let Some(nearest) = nearest_collation(&last) {
            items.push(Item::Remark(
                Severity::Different,
                other_collation(&last, nearest),
            ));
            collation = Some(nearest.to_owned());
        }
        let mut options = String::new();
        options.extend(charset.map(|it| format!(" CHARACTER SET {}", quoted(&it))));
        options.extend(collation.map(|it| format!(" COLLATE {}", quoted(&it))));
        items.push(Item::Defaults(database, options));
        items
    }

    fn change(&self, statement: &Statement, ddl: &DdlStatement<'_>) -> Result<Vec<Item>, String> {
        let words = ddl.words();
        let remove = |effect| {
            let targets = match statement.rest {
                // Under another DELIMITER, one text may hold several statements.
                Some(_) => names(words.sql, &self.session.settings.options()),
                None => ddl.names.iter().map(|it| it.name.text()).collect(),
            };
            self.remove(effect, words.sql, targets)
        };
        let is_object = !matches!(ddl.object, ObjectKind::Database | ObjectKind::Other);
        match ddl.operation {
            _ if ddl.is_temporary => self.step(Effect::Change, words.sql, None),
            Operation::Drop if words.is(1, "sequence") => Ok(Vec::new()),
            Operation::Drop if is_object && ddl.object != ObjectKind::Index => {
                remove(Effect::Drop(ddl.object))
            }
            Operation::Truncate => remove(Effect::Truncate),
            Operation::Create if is_object => self.definition(statement, ddl, ddl.object),
            Operation::Create => Err(foreign(words.sql, &self.session.settings.options())),
            Operation::Alter if words.is(1, "table") => {
                self.definition(statement, ddl, ObjectKind::Index)
            }
            _ => self.step(Effect::Change, words.sql, None),
        }
    }

    fn delete(&self, head: &Words<'_>) -> Result<Vec<Item>, String> {
        let is_whole_table = head.is(1, "from") && head.table_name(2) + 1 == head.items.len();
        match head.object_name(2).filter(|_| is_whole_table) {
            Some(table) => self.remove(Effect::Truncate, head.sql, [table.name.text()].into()),
            None => self.step(Effect::Change, head.sql, None),
        }
    }

    /// A statement that drops or empties these objects.
    fn remove(
        &self,
        effect: Effect,
        sql: &[u8],
        targets: BTreeSet<String>,
    ) -> Result<Vec<Item>, String> {
        if !self.has_order {
            return Ok(Vec::new());
        }
        self.step(effect, sql, Some(targets))
    }

    /// A statement that runs unchanged, except that the keyspace replaces its database. `targets` are the objects that
    /// it drops or empties.
    fn step(
        &self,
        effect: Effect,
        sql: &[u8],
        targets: Option<BTreeSet<String>>,
    ) -> Result<Vec<Item>, String> {
        let options = self.session.settings.options();
        let statement = classify(sql, &options);
        let (mut databases, mut edits) = (BTreeSet::new(), Splices::default());
        for span in &statement.schemas {
            let name = String::from_utf8_lossy(&span.name_of(sql)).into_owned();
            if !name.eq_ignore_ascii_case("information_schema") {
                databases.insert(name);
                edits.replace(*span, quoted(&self.dump.keyspace));
            }
        }
        // The statement may also name unqualified tables, which are in the current database.
        if databases.is_empty() || (targets.is_none() && !matches!(effect, Effect::Insert(_))) {
            databases.extend(self.database.clone());
        }
        let mut items: Vec<Item> = databases.iter().cloned().map(Item::Database).collect();
        let is_taken = databases.is_empty() || databases.iter().any(|it| self.dump.takes(Some(it)));
        // A statement for another database is skipped, unless it may have unqualified tables and no USE says where they
        // are.
        if !is_taken && (targets.is_some() || self.database.is_some()) {
            return Ok(items);
        }
        if !is_taken || databases.len() > 1 || !self.has_order {
            return Err(foreign(sql, &options));
        }
        if let Plan::Refuse(why) = Plan::unsharded(&statement) {
            return Err(why.to_string());
        }
        items.push(Item::Step(DumpStep {
            effect,
            settings: self.session.settings.clone(),
            sql: edits.apply(sql).bytes,
            names: targets.unwrap_or_else(|| names(sql, &options)),
        }));
        Ok(items)
    }

    fn definition(
        &self,
        statement: &Statement,
        ddl: &DdlStatement<'_>,
        thing: ObjectKind,
    ) -> Result<Vec<Item>, String> {
        let settings = &self.session.settings;
        let Some(name) = ddl.names.first() else {
            return Err(foreign(ddl.words().sql, &settings.options()));
        };
        let (database, name) = name.texts();
        let database = database.or_else(|| self.database.clone());
        let mut items: Vec<Item> = database.iter().cloned().map(Item::Database).collect();
        if self.dump.takes(database.as_ref()) && !ddl.body().is_any(0, "disable enable") {
            let mut rewrite = Rewrite::new(ddl, thing, name, settings);
            if let Some(database) = &database {
                rewrite.rename(statement, database, &self.dump.keyspace);
            }
            items.push(rewrite.finish(statement));
        }
        Ok(items)
    }

    fn rows(
        &self,
        head: &Words<'_>,
        options: &LexOptions,
        wants: &mut dyn FnMut(&str) -> bool,
    ) -> Result<Vec<Item>, String> {
        let first = head.skip(1, "low_priority delayed high_priority ignore into");
        let Some(name) = head.object_name(first) else {
            return Err(foreign(head.sql, options));
        };
        let (named, table) = name.texts();
        let database = named.or_else(|| self.database.clone());
        let mut items: Vec<Item> = database.iter().cloned().map(Item::Database).collect();
        if !self.dump.takes(database.as_ref()) || !wants(&table) {
            return Ok(items);
        }
        let meets_duplicates = head.is(0, "replace") || (1..first).any(|at| head.is(at, "ignore"));
        let rest = &head.sql[name.name.span.end..];
        let plain = values(rest, options, self.has_order);
        match plain.filter(|_| self.has_distinct_rows || !meets_duplicates) {
            Some((columns, values, count)) => items.push(Item::Rows(Rows {
                table,
                settings: self.session.settings.for_rows(),
                columns: columns.to_vec(),
                values: values.to_vec(),
                count,
            })),
            None => {
                let step = self.step(Effect::Insert(table), head.sql, None)?;
                // A statement that reads from one database and writes to another is refused.
                let is_other = |it: &Item| matches!(it, Item::Database(name) if database.as_ref().is_some_and(|own| own != name));
                if step.iter().any(is_other) {
                    return Err(foreign(head.sql, options));
                }
                items.extend(step);
            }
        }
        Ok(items)
    }
}

/// The first tokens of a statement, up to the first parenthesis. A dump may have millions of short INSERTs.
fn head_tokens(sql: &[u8], options: &LexOptions) -> Vec<cursor::Item> {
    let mut items = Vec::with_capacity(HEAD_TOKENS);
    for item in Cursor::new(sql, 0, options).take(HEAD_TOKENS) {
        items.push(item);
        if item.symbol == b'(' {
            break;
        }
    }
    items
}

/// Splits the text after an INSERT's table name into columns, rows and row count. None if it has anything else or, with
/// `only_constants`, values that depend on earlier statements.
fn values<'a>(
    rest: &'a [u8],
    options: &LexOptions,
    only_constants: bool,
) -> Option<(&'a [u8], &'a [u8], u64)> {
    let (mut keyword, mut depth, mut count, mut end) = (None, 0_u32, 0, 0);
    let mut previous: &[u8] = &[];
    for token in code(rest, options) {
        end = token.span.end;
        let text = token.span.of(rest);
        let before = std::mem::replace(&mut previous, text);
        let is_plain = || {
            PLAIN_FUNCTIONS
                .split(' ')
                .any(|it| before.eq_ignore_ascii_case(it.as_bytes()))
        };
        let is_computed = match token.kind {
            TokenKind::UserVariable | TokenKind::SystemVariable => true,
            TokenKind::Word => text.eq_ignore_ascii_case(b"select"),
            _ => text == b"(" && depth > 0 && !is_plain(),
        };
        if is_computed && only_constants {
            return None;
        }
        match text {
            b"(" => depth += 1,
            b")" => {
                depth = depth.checked_sub(1)?;
                count += u64::from(depth == 0 && keyword.is_some());
            }
            b"," => {}
            _ if depth > 0 => {}
            word if keyword.is_none() && word.eq_ignore_ascii_case(b"values") => {
                keyword = Some(token.span)
            }
            _ => return None,
        }
    }
    let keyword = keyword.filter(|_| depth == 0 && count > 0)?;
    Some((
        rest[..keyword.start].trim_ascii(),
        rest[keyword.end..end].trim_ascii(),
        count,
    ))
}

fn foreign(sql: &[u8], options: &LexOptions) -> String {
    let summary = summarize(sql, options);
    format!(
        "the import cannot run this statement ({}): remove it from the dump, and run it through a router afterwards",
        String::from_utf8_lossy(&summary)
    )
}
