//! Views, stored routines and events, and the statements that bring them into another schema exactly as they are.

use serde::{Deserialize, Serialize};
use vt_proto::workflow::DDL_MARK;
use vt_sql::{
    LexOptions, classify,
    cursor::Cursor,
    ddl::{DdlStatement, Words},
    splice::Splices,
};

use super::table::{Name, literal, quoted};

/// The session variables with which a view, routine or trigger was created. MySQL stores them with it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variables {
    pub sql_mode: String,
    /// The character set of its text, and the collation of its strings.
    pub charset: String,
    pub collation: String,
}

impl From<[String; 3]> for Variables {
    fn from([sql_mode, charset, collation]: [String; 3]) -> Self {
        Self {
            sql_mode,
            charset,
            collation,
        }
    }
}

impl Variables {
    pub fn lex(&self) -> LexOptions {
        LexOptions::default().with_sql_mode(self.sql_mode.as_bytes())
    }

    /// A statement between one that sets these variables, and one that resets them.
    pub fn around(&self, statement: Vec<u8>) -> [Vec<u8>; 3] {
        let [mode, charset, collation] =
            [&self.sql_mode, &self.charset, &self.collation].map(|it| literal(it));
        let set = format!(
            "SET @mode = @@sql_mode, @client = @@character_set_client, @collation = @@collation_connection, \
             sql_mode = {mode}, character_set_client = {charset}, collation_connection = {collation}"
        );
        let reset = "SET sql_mode = @mode, character_set_client = @client, collation_connection = @collation";
        [set.into_bytes(), statement, reset.into()]
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// `view`, `function`, `procedure` or `event`.
    pub kind: String,
    pub name: String,
    /// As `user@host`.
    pub definer: String,
    pub variables: Variables,
    /// The result of SHOW CREATE.
    pub statement: Vec<u8>,
}

impl Program {
    /// Whether it is an event. Shards get no copies of it, because each would run: see [`Self::move_event`].
    pub fn is_event(&self) -> bool {
        self.kind == "event"
    }

    /// An event is moved in its own character set, in which our UTF-8 would be another name.
    pub fn problem(&self) -> Option<String> {
        let are_ascii = self.name.is_ascii() && self.definer.is_ascii();
        (self.is_event() && !are_ascii && !self.variables.charset.starts_with("utf8")).then(|| {
            format!("event {} was created in the character set {}, and its name or definer is not ASCII; create it again in utf8mb4", self.name, self.variables.charset)
        })
    }

    /// Moves an event to another schema in one statement, with its schedule, status and the time of its last run.
    /// `enables` gives it another status.
    pub fn move_event(
        &self,
        [from, to]: [&str; 2],
        enables: Option<bool>,
        mark: &str,
    ) -> [Vec<u8>; 3] {
        let (sql, lex) = (&self.statement[..], self.variables.lex());
        let (user, host) = self.definer.rsplit_once('@').unwrap_or_default();
        let [user, host] = [user, host].map(quoted);
        let [old, new] = [from, to].map(|it| Name::new(it, &self.name));
        let status = enables.map_or("", |it| if it { " ENABLE" } else { " DISABLE" });
        let mut statement =
            format!("{mark}ALTER DEFINER={user}@{host} EVENT {old} RENAME TO {new}{status}")
                .into_bytes();
        if let Some(body) = DdlStatement::parse(sql, &lex).event_body() {
            let mut edits = Splices::default();
            for span in classify(sql, &lex).schemas {
                if span.name_of(sql).eq_ignore_ascii_case(from.as_bytes()) {
                    edits.replace(span, quoted(to));
                }
            }
            statement.extend(b" DO ");
            statement.extend(edits.within(sql, body).bytes);
        }
        self.variables.around(statement)
    }

    /// Creates it in the current schema. The mark goes where MySQL keeps it for the binary log: into a view's query, or
    /// among a routine's parameters. There it is stored too, so it replaces the mark of an earlier workflow.
    pub fn create(&self, mark: &str) -> [Vec<u8>; 3] {
        let sql = &self.statement[..];
        let items = Vec::from_iter(Cursor::new(sql, 0, &self.variables.lex()));
        let words = Words { sql, items: &items };
        let before = match self.kind.as_str() {
            "view" => words.find("SELECT VALUES TABLE WITH"),
            _ => words.positions().find(|at| words.symbol(*at) == b'('),
        };
        let (head, mut rest) = sql.split_at(before.map_or(0, |at| items[at].span.end));
        if rest.trim_ascii_start().starts_with(DDL_MARK.as_bytes())
            && let Some(end) = rest.windows(2).position(|it| it == b"*/")
        {
            rest = rest[end + 2..].trim_ascii_start();
        }
        self.variables
            .around([head, b" ", mark.as_bytes(), rest].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moved_event_keeps_its_definer_and_names_the_new_schema() {
        let event = Program {
            kind: "event".to_owned(),
            name: "do".to_owned(),
            definer: "ann@%".to_owned(),
            statement: b"CREATE DEFINER=`ann`@`%` EVENT `do` ON SCHEDULE EVERY 1 DAY DISABLE COMMENT 'do' DO BEGIN DO 1; DELETE FROM a.t; END".into(),
            ..Program::default()
        };
        assert_eq!(
            String::from_utf8_lossy(&event.move_event(["a", "b"], Some(false), "M ")[1]),
            "M ALTER DEFINER=`ann`@`%` EVENT `a`.`do` RENAME TO `b`.`do` DISABLE DO BEGIN DO 1; DELETE FROM `b`.t; END"
        );
    }

    #[test]
    fn the_mark_goes_into_the_query_or_the_parameters() {
        for (kind, statement, wanted) in [
            (
                "view",
                "CREATE VIEW `select` (`a`) AS (select 1)",
                "CREATE VIEW `select` (`a`) AS (select M 1)",
            ),
            (
                "function",
                "CREATE FUNCTION `f(`() RETURNS INT RETURN (1)",
                "CREATE FUNCTION `f(`( M) RETURNS INT RETURN (1)",
            ),
            (
                "procedure",
                "CREATE PROCEDURE p( /* vitrail workflow 7 internal */ /* own */ a INT) DO 1",
                "CREATE PROCEDURE p( M/* own */ a INT) DO 1",
            ),
        ] {
            let program = Program {
                kind: kind.to_owned(),
                statement: statement.into(),
                ..Program::default()
            };
            assert_eq!(program.create("M")[1], wanted.as_bytes());
        }
    }
}
