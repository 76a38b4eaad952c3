//! Classifies each statement of a dump as a definition, rows, another step, or something to skip or refuse.

use std::collections::BTreeSet;

use vt_sql::{
    Assignment, Kind, LexOptions, Plan, Scope, Span, Statement, TokenKind, Traits, classify,
    summarize,
};

use super::{
    Dump, Effect, Item, Rows, Severity, Step, Thing,
    definition::{Rewrite, other_collation, subject},
    session::{Session, nearest_collation},
    words::{Words, code, edited, names, quoted},
};

/// Tokens of an INSERT up to the name of its table, at most.
const HEAD_TOKENS: usize = 8;
/// Functions that read neither tables nor the session's history. Rows that call any other one run in order.
const PLAIN_FUNCTIONS: &str = "convert cast unhex from_base64 st_geomfromtext st_geomfromwkb uuid_to_bin now current_timestamp concat \
    conv str_to_date point json_object json_array";
/// Session variables that change nothing about plain rows, but about what runs in order.
const FORWARDED: &str = "autocommit foreign_key_checks group_concat_max_len cte_max_recursion_depth \
    div_precision_increment lc_time_names block_encryption_mode default_week_format";
/// Session variables that change what plain rows or tables become.
const ORDERING: &str = "auto_increment_increment auto_increment_offset insert_id last_insert_id timestamp \
    explicit_defaults_for_timestamp default_collation_for_utf8mb4 sql_generate_invisible_primary_key";
const SYSTEM_DATABASES: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];

/// One file of statements, as far as it was read.
pub struct Script<'a> {
    pub dump: &'a Dump,
    pub session: Session,
    /// As the file's name, its first comment or USE says.
    pub database: Option<String>,
    /// See `Part::has_order`.
    pub has_order: bool,
    /// The rows were read from tables, so REPLACE and INSERT IGNORE find no duplicates and act like INSERT.
    pub has_distinct_rows: bool,
}

impl Dump {
    /// Whether what belongs to this database is wanted.
    pub(super) fn takes(&self, database: Option<&String>) -> bool {
        match (database, &self.database) {
            (None, _) => true,
            (Some(database), Some(wanted)) => database == wanted,
            (Some(database), None) => !SYSTEM_DATABASES.contains(&database.as_str()),
        }
    }
}

impl Script<'_> {
    /// The items of a statement. Rows are looked at only where `wants` says so of their table.
    pub fn read(
        &mut self,
        sql: &[u8],
        wants: &mut dyn FnMut(&str) -> bool,
    ) -> Result<Vec<Item>, String> {
        let options = self.session.settings.options();
        let head = Words::new(sql, &options, HEAD_TOKENS);
        if head.is(0, "insert replace") {
            self.session.note_write();
            return self.rows(&head, &options, wants);
        }
        let statement = classify(sql, &options);
        self.session.follow(&statement);
        let name = |span: &Span| String::from_utf8_lossy(&span.name_of(sql)).into_owned();
        let words = || Words::new(sql, &options, usize::MAX);
        match &statement.kind {
            Kind::Set(assignments) => return self.set(&statement, assignments, sql),
            Kind::Use { .. } => self.database = Some(head.name(1)),
            Kind::CreateDatabase { name: span, .. } | Kind::AlterDatabase { name: Some(span) } => {
                return Ok(self.defaults(name(span), &words()));
            }
            Kind::AlterDatabase { name: None } => {
                return Ok(self.defaults(self.database.clone().unwrap_or_default(), &words()));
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
            // They commit; the locks themselves are not needed.
            Kind::LockTables | Kind::UnlockTables => {
                return Ok(self.of_session(Effect::Session, b"COMMIT"));
            }
            Kind::Rollback(_) | Kind::RollbackToSavepoint { .. } => {
                return Ok(self.of_session(Effect::Change, sql));
            }
            Kind::Administration if head.is(0, "binlog import") => {
                return Err(foreign(sql, &options));
            }
            Kind::Empty
            | Kind::Maintenance
            | Kind::SetTransaction { .. }
            | Kind::Flush(_)
            | Kind::Show(_)
            | Kind::Explain { .. }
            | Kind::Administration => {}
            // Percona's mysqldump asks in this way whether the server has RocksDB.
            Kind::Select
            | Kind::Prepare { .. }
            | Kind::Execute { .. }
            | Kind::Deallocate { .. }
                if sql.starts_with(b"/*!") => {}
            Kind::Select if statement.is_read_only() => {}
            Kind::Ddl | Kind::Delete => return self.change(&statement, &words()),
            Kind::Select | Kind::Update | Kind::Do | Kind::Call => {
                return self.step(Effect::Change, sql, None);
            }
            _ => return Err(foreign(sql, &options)),
        }
        Ok(Vec::new())
    }

    /// A step that names no table, and so belongs to no database.
    fn of_session(&self, effect: Effect, sql: &[u8]) -> Vec<Item> {
        let step = || Item::Step(Step::new(effect, &self.session.settings, sql));
        Vec::from_iter(self.has_order.then(step))
    }

    /// Follows a SET. Its user variables and the variables that matter to rows become a step.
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

    /// Of CREATE and ALTER DATABASE.
    fn defaults(&self, database: String, words: &Words<'_>) -> Vec<Item> {
        let value = |keywords: &str| {
            let at = (2..words.tokens.len()).rfind(|at| words.is(*at, keywords))?;
            Some(words.name(words.skip(at + 1, "=")))
        };
        let (charset, mut collation) = (value("set charset"), value("collate"));
        let Some(last) = collation.clone().or(charset.clone()) else {
            return Vec::new();
        };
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
        } else if !["utf8mb4", "utf8mb4_0900_ai_ci"].contains(&last.to_lowercase().as_str()) {
            let text = format!(
                "tables created after the import, and parameters of routines, get the keyspace's default collation, not {last}: to change it, run ALTER DATABASE with `vtctl schema apply`"
            );
            items.push(Item::Remark(Severity::Different, text));
        }
        let mut options = String::new();
        options.extend(charset.map(|it| format!(" CHARACTER SET {}", quoted(&it))));
        options.extend(collation.map(|it| format!(" COLLATE {}", quoted(&it))));
        items.push(Item::Defaults(database, options));
        items
    }

    /// DDL and DELETE.
    fn change(&self, statement: &Statement, words: &Words<'_>) -> Result<Vec<Item>, String> {
        use Thing::{Event, Function, Procedure, Table, Trigger, View};
        let things = [Table, Function, Procedure, View, Trigger, Event];
        let thing = things.into_iter().find(|it| words.is(1, it.word()));
        let thing = thing.or(words.is(1, "tables").then_some(Table));
        let is_whole_table = words.is(1, "from") && words.qualified(2).1 + 1 == words.tokens.len();
        let (effect, first) = match thing {
            Some(thing) if words.is(0, "drop") => (Effect::Drop(thing), words.skip(2, "if exists")),
            _ if words.is(0, "truncate") => (Effect::Truncate, words.skip(1, "table")),
            _ if words.is(0, "delete") && is_whole_table => (Effect::Truncate, 2),
            _ if words.is(0, "drop") && words.is(1, "sequence") => return Ok(Vec::new()),
            _ if words.is(0, "create") && !words.is(1, "temporary") => {
                return self.definition(statement, words);
            }
            Some(Table) if words.is(0, "alter") => return self.definition(statement, words),
            _ => return self.step(Effect::Change, words.sql, None),
        };
        if !self.has_order {
            return Ok(Vec::new());
        }
        let is_target = |at: &usize| !words.is(*at, ", .") && !words.is(at + 1, ".");
        let targets = (first..words.tokens.len()).filter(is_target);
        self.step(
            effect,
            words.sql,
            Some(targets.map(|at| words.name(at)).collect()),
        )
    }

    /// A statement that runs as it is, with the keyspace in place of its database. `targets`: what it drops or empties.
    fn step(
        &self,
        effect: Effect,
        sql: &[u8],
        targets: Option<BTreeSet<String>>,
    ) -> Result<Vec<Item>, String> {
        let options = self.session.settings.options();
        let statement = classify(sql, &options);
        let (mut databases, mut edits) = (BTreeSet::new(), Vec::new());
        for span in &statement.schemas {
            let name = String::from_utf8_lossy(&span.name_of(sql)).into_owned();
            if !name.eq_ignore_ascii_case("information_schema") {
                databases.insert(name);
                edits.push((*span, quoted(&self.dump.keyspace)));
            }
        }
        // It may also name tables without their database.
        if databases.is_empty() || (targets.is_none() && !matches!(effect, Effect::Insert(_))) {
            databases.extend(self.database.clone());
        }
        let mut items: Vec<Item> = databases.iter().cloned().map(Item::Database).collect();
        let is_taken = databases.is_empty() || databases.iter().any(|it| self.dump.takes(Some(it)));
        // Without USE, nothing says whose the tables are that it names without a database.
        if !is_taken && (targets.is_some() || self.database.is_some()) {
            return Ok(items);
        }
        if !is_taken || databases.len() > 1 || !self.has_order {
            return Err(foreign(sql, &options));
        }
        if let Plan::Refuse(why) = Plan::unsharded(&statement) {
            return Err(why.to_string());
        }
        items.push(Item::Step(Step {
            effect,
            settings: self.session.settings.clone(),
            sql: edited(sql, edits),
            names: targets.unwrap_or_else(|| names(sql, &options)),
        }));
        Ok(items)
    }

    fn definition(&self, statement: &Statement, words: &Words<'_>) -> Result<Vec<Item>, String> {
        let settings = &self.session.settings;
        let (thing, at) = subject(words).ok_or_else(|| foreign(words.sql, &settings.options()))?;
        let (database, name) = words.qualified(at);
        let database = database.or_else(|| self.database.clone());
        let mut items: Vec<Item> = database.iter().cloned().map(Item::Database).collect();
        if self.dump.takes(database.as_ref()) && !words.is(name + 1, "disable enable") {
            let mut rewrite = Rewrite::new(words, thing, name, settings);
            if let Some(database) = &database {
                rewrite.rename(statement, database, &self.dump.keyspace);
            }
            items.push(rewrite.finish());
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
        let (named, name) = head.qualified(first);
        let database = named.or_else(|| self.database.clone());
        let mut items: Vec<Item> = database.iter().cloned().map(Item::Database).collect();
        let table = head.name(name);
        if !self.dump.takes(database.as_ref()) || !wants(&table) {
            return Ok(items);
        }
        let meets_duplicates = head.is(0, "replace") || (1..first).any(|at| head.is(at, "ignore"));
        let rest = &head.sql[head.span(name).end..];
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
                // It reads from one database and writes to another.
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

/// The list of columns, the rows and their number, where nothing else follows the name of a table.
/// With `only_constants`, None also for values that depend on earlier statements.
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
