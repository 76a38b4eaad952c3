//! CREATE and ALTER TABLE that ask for MyISAM, rewritten for InnoDB. Installers name MyISAM for its FULLTEXT indexes,
//! which InnoDB has too.

use crate::classify::statements;
use crate::cursor::Cursor;
use crate::ddl::DdlStatement;
use crate::options::LexOptions;
use crate::splice::Splices;
use crate::statement::Kind;
use crate::token::Span;

/// A comment put before a rewritten first statement, so that the process list and the binary log show why it changed.
pub const WAS_MYISAM: &str = "/* vitrail: InnoDB in place of MyISAM */ ";

/// Replaces MyISAM by InnoDB. `None` if no statement is a CREATE or ALTER TABLE that names MyISAM.
pub fn with_innodb(sql: &[u8], options: &LexOptions) -> Option<Vec<u8>> {
    let (mut splices, mut from) = (Splices::default(), 0);
    for statement in statements(sql, options) {
        if statement.kind == Kind::Ddl {
            for (span, text) in edits(sql, from, options) {
                splices.replace(span, text);
            }
        }
        from = statement.rest.unwrap_or(sql.len());
    }
    (!splices.is_empty()).then(|| splices.apply(sql).bytes)
}

/// The replacements for the statement that begins at `from`. Empty if it needs none.
fn edits(sql: &[u8], from: usize, options: &LexOptions) -> Vec<(Span, &'static str)> {
    let items = Cursor::new(sql, from, options).of_one_statement().collect();
    let statement = DdlStatement::of_tokens(sql, items);
    // Mark only the first statement: a later one may begin inside a version comment, where comments cannot nest.
    let mut found = Vec::from_iter((from == 0).then_some((Span::new(0, 0), WAS_MYISAM)));
    let mut names_myisam = false;
    for option in statement.options().filter(|it| !it.is_of_partition) {
        match (option.name, option.value.lowercase().as_str()) {
            ("ENGINE", "myisam") => {
                found.push((option.value.span, " InnoDB "));
                names_myisam = statement.words().is(1, "TABLE");
            }
            // InnoDB refuses ROW_FORMAT=FIXED.
            ("ROW_FORMAT", "fixed") => found.push((option.value.span, "DYNAMIC")),
            _ => {}
        }
    }
    if names_myisam { found } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_engine_of_a_table_is_replaced() {
        for (sql, expected) in [
            (
                "CREATE TABLE t (a TEXT, FULLTEXT (a)) ENGINE = MyISAM;",
                Some("CREATE TABLE t (a TEXT, FULLTEXT (a)) ENGINE = InnoDB ;"),
            ),
            (
                "alter table t row_format=fixed, engine'myisam'",
                Some("alter table t row_format=DYNAMIC, engine InnoDB"),
            ),
            (
                "CREATE TABLE t (engine TEXT CHECK (engine = 'MyISAM')) /*!40101 ENGINE=MyISAM*/",
                Some(
                    "CREATE TABLE t (engine TEXT CHECK (engine = 'MyISAM')) /*!40101 ENGINE= InnoDB */",
                ),
            ),
            (
                "CREATE TABLE t SELECT * FROM u WHERE engine = 'MyISAM'",
                None,
            ),
            ("ALTER TABLE t CHANGE engine myisam INT", None),
            ("CREATE TABLE t (a INT) ENGINE = MEMORY", None),
            ("CREATE TEMPORARY TABLE t (a INT) ENGINE = MyISAM", None),
            (
                "CREATE TABLE t (a INT) ENGINE = MyISAM; DO 1",
                Some("CREATE TABLE t (a INT) ENGINE = InnoDB ; DO 1"),
            ),
        ] {
            let text = with_innodb(sql.as_bytes(), &LexOptions::default());
            let text = text.map(|it| String::from_utf8(it).unwrap());
            let words = text.map(|it| Vec::from_iter(it.split_whitespace()).join(" "));
            let expected = expected.map(|it| format!("{WAS_MYISAM}{it}"));
            assert_eq!(words, expected, "{sql}");
        }
    }

    #[test]
    fn only_the_last_statement_of_a_query_gets_its_engine_replaced_by_innodb() {
        let first = "ALTER TABLE u ROW_FORMAT=FIXED; UPDATE u SET engine = 'MyISAM';";
        let sql = format!("{first}ALTER TABLE t ENGINE=MyISAM");
        let text = with_innodb(sql.as_bytes(), &LexOptions::default()).unwrap();
        assert_eq!(
            String::from_utf8(text).unwrap(),
            format!("{first}ALTER TABLE t ENGINE= InnoDB ")
        );
    }
}
