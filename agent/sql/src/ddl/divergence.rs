//! Finds an ALTER TABLE that would give replicas other values than the primary. MySQL replicates its text, and each
//! server computes the rows by itself. MySQL refuses some such statements itself, such as `ADD c ... DEFAULT (UUID())`.

use super::clause::Action;
use super::statement::DdlStatement;
use super::words::Words;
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
    pub table: String,
    /// The ALTER is inside a stored program, so its table may have rows by the time it runs.
    pub is_deferred: bool,
    /// SQL conditions: `session` on variables, `definition` on `information_schema.columns`, `row` on a table row.
    session: Option<String>,
    definition: Option<String>,
    row: Option<String>,
    reason: String,
}

impl Divergence {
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
        }
        found.retain(|it| !it.is_deferred || it.session.is_none() && it.definition.is_none());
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
        let each = words.positions().filter_map(|at| match words.symbol(at) {
            b'/' => Some(setting("div_precision_increment")),
            _ if words.is(at, "WEEK") => Some(setting("default_week_format")),
            _ if calls(at, "PS_CURRENT_THREAD_ID PS_THREAD_ID") => Some(Self {
                reason: "each server has its own thread ids. Add the column first, and set its default afterwards".to_owned(),
                ..self.clone()
            }),
            _ => None,
        });
        // A rebuild also recomputes the table's existing generated columns.
        let existing = [
            ("div_precision_increment", "/"),
            ("default_week_format", "week("),
        ]
        .map(|(name, text)| Self {
            definition: Some(format!("SUM(LOCATE('{text}', generation_expression)) > 0")),
            ..setting(name)
        });
        each.chain(existing).collect()
    }

    /// Whether this divergence is found for every ALTER TABLE, and applies only with unusual session settings.
    pub fn is_remote(&self) -> bool {
        self.session.is_some() && self.definition.is_some()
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
        if self.is_deferred {
            return Vec::new();
        }
        let definition = self.definition.iter().map(|condition| {
            let [schema, table] = [schema, self.table.as_str()].map(|it| string("utf8mb4", it.as_bytes()));
            format!("SELECT COUNT(*) FROM information_schema.columns WHERE table_schema = {schema} AND table_name = {table} HAVING {condition} LIMIT 1")
        });
        let (table, row) = (
            quoted_name(&self.table),
            self.row.as_deref().unwrap_or("TRUE"),
        );
        let rows = format!(
            "SELECT 1 FROM {}.{table} WHERE {row} LIMIT 1",
            quoted_name(schema)
        );
        definition.chain([rows]).collect()
    }

    /// The errors for an unknown schema, column or table. The ALTER itself will then fail too.
    pub const MISSING: [u16; 3] = [1049, 1054, 1146];

    pub fn refusal(&self) -> String {
        format!(
            "ALTER TABLE {} would make the replicas differ from the primary, because {}",
            self.table, self.reason
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alter_that_would_give_replicas_different_values_is_detected() {
        for (clauses, advice) in [
            (
                "ADD id BIGINT AUTO_INCREMENT PRIMARY KEY",
                Some("ALGORITHM=COPY"),
            ),
            ("ADD COLUMN (a INT, id SERIAL)", Some("LIKE")),
            (
                "ADD id INT /*!50000 SERIAL DEFAULT VALUE */, ALGORITHM = COPY",
                Some("LIKE"),
            ),
            ("CHANGE a b INT AUTO_INCREMENT", Some("UPDATE")),
            (
                "ADD x INT AS (a / 7) STORED",
                Some("div_precision_increment"),
            ),
            ("ADD x INT DEFAULT (WEEK(d))", Some("default_week_format")),
            ("ADD x INT DEFAULT (PS_CURRENT_THREAD_ID())", Some("thread")),
            (
                "ADD serial INT, ADD a INT AFTER serial, ADD KEY serial (serial)",
                None,
            ),
            (
                "CHANGE a serial INT COMMENT 'AUTO_INCREMENT', AUTO_INCREMENT = 5",
                None,
            ),
            ("ADD (", None),
        ] {
            let found = Divergence::find(
                &format!("ALTER TABLE s.t {clauses}"),
                &LexOptions::default(),
            );
            let said = found
                .iter()
                .find(|it| !it.is_remote())
                .map(|it| it.refusal().contains(advice.unwrap_or_default()));
            assert_eq!(said, advice.map(|_| true), "{clauses}");
        }
    }

    #[test]
    fn a_stored_program_may_add_auto_increment_only_to_its_temporary_tables() {
        for (table, count) in [("t", 1), ("own", 0)] {
            let sql = format!(
                "CREATE PROCEDURE p() BEGIN CREATE TEMPORARY TABLE own (a INT); ALTER TABLE {table} ADD id SERIAL; END"
            );
            assert_eq!(Divergence::find(&sql, &LexOptions::default()).len(), count);
        }
    }
}
