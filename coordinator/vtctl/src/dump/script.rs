//! What each statement of a dump stands for.

use vt_planner::{Kind, LexOptions, Statement, classify, summarize};

use super::{
    Dump, Item, Rows, Severity,
    definition::{Rewrite, subject},
    session::Session,
    words::{Words, code},
};

/// Tokens of an INSERT up to the name of its table, at most.
const HEAD_TOKENS: usize = 8;
const SYSTEM_DATABASES: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];

/// One file of statements, as far as it was read.
pub struct Script<'a> {
    pub dump: &'a Dump,
    pub session: Session,
    /// As the file's name, its first comment or USE says.
    pub database: Option<String>,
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
            return self.rows(&head, &options, wants);
        }
        let statement = classify(sql, &options);
        let remark = |severity, text: &str| Ok(vec![Item::Remark(severity, text.to_owned())]);
        match &statement.kind {
            Kind::Set(assignments) => assignments
                .iter()
                .try_for_each(|it| self.session.assign(it, sql))?,
            Kind::Use { .. } => self.database = Some(head.name(1)),
            Kind::CreateDatabase { .. } => {
                return Ok(self.defaults(&Words::new(sql, &options, usize::MAX)));
            }
            Kind::Account => {
                return remark(
                    Severity::Different,
                    "accounts and their rights do not come: make them with `vtctl user create`",
                );
            }
            Kind::Empty
            | Kind::AlterDatabase { .. }
            | Kind::DropDatabase { .. }
            | Kind::Maintenance
            | Kind::Begin(_)
            | Kind::Commit(_)
            | Kind::LockTables
            | Kind::UnlockTables
            | Kind::SetTransaction { .. }
            | Kind::Flush(_)
            | Kind::Administration => {}
            // Percona's mysqldump asks in this way whether the server has RocksDB.
            Kind::Select
            | Kind::Prepare { .. }
            | Kind::Execute { .. }
            | Kind::Deallocate { .. }
                if sql.starts_with(b"/*!") => {}
            Kind::Ddl if head.is(0, "drop truncate") => {}
            Kind::Ddl => {
                return self.definition(&statement, &Words::new(sql, &options, usize::MAX));
            }
            _ => return Err(foreign(sql, &options)),
        }
        Ok(Vec::new())
    }

    fn defaults(&self, words: &Words<'_>) -> Vec<Item> {
        let name = words.name(words.skip(2, "if not exists"));
        let last = (0..words.tokens.len()).rfind(|at| words.is(*at, "set charset collate"));
        let value = last.map(|at| words.skip(at + 1, "="));
        let other = value.filter(|at| {
            self.dump.takes(Some(&name)) && !words.is(*at, "utf8mb4 utf8mb4_0900_ai_ci")
        });
        let text = |at| {
            format!(
                "tables that are made later get the keyspace's default collation, not {}: ALTER DATABASE in `vtctl schema apply` changes it",
                words.name(at)
            )
        };
        other
            .map(|at| Item::Remark(Severity::Different, text(at)))
            .into_iter()
            .collect()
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
        let (database, name) =
            head.qualified(head.skip(1, "low_priority delayed high_priority ignore into"));
        let database = database.or_else(|| self.database.clone());
        let mut items: Vec<Item> = database.iter().cloned().map(Item::Database).collect();
        let table = head.name(name);
        if self.dump.takes(database.as_ref()) && wants(&table) {
            let rest = &head.sql[head.span(name).end..];
            let (columns, values, count) =
                values(rest, options).ok_or_else(|| foreign(head.sql, options))?;
            let settings = self.session.settings.for_rows();
            items.push(Item::Rows(Rows {
                table,
                settings,
                columns: columns.to_vec(),
                values: values.to_vec(),
                count,
            }));
        }
        Ok(items)
    }
}

/// The list of columns, the rows and their number, where nothing else follows the name of a table.
fn values<'a>(rest: &'a [u8], options: &LexOptions) -> Option<(&'a [u8], &'a [u8], u64)> {
    let (mut keyword, mut depth, mut count, mut end) = (None, 0_u32, 0, 0);
    for token in code(rest, options) {
        end = token.span.end;
        match token.span.of(rest) {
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
        "dumps have no such statement ({}): take it out, and run it through a router afterwards",
        String::from_utf8_lossy(&summary)
    )
}
