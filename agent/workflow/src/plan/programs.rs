//! Views and stored routines, and the statements that create them again exactly as they are.

use serde::{Deserialize, Serialize};
use vt_proto::workflow::DDL_MARK;
use vt_sql::{LexOptions, cursor::Cursor, ddl::Words};

use super::table::literal;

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
    /// `view`, `function` or `procedure`.
    pub kind: String,
    pub name: String,
    /// As `user@host`.
    pub definer: String,
    pub variables: Variables,
    /// The result of SHOW CREATE.
    pub statement: Vec<u8>,
}

impl Program {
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
