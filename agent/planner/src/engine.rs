//! CREATE and ALTER TABLE that ask for MyISAM, rewritten for InnoDB. Installers name MyISAM for its FULLTEXT indexes, which InnoDB has too.

use crate::classify::classify;
use crate::cursor::{Cursor, Item};
use crate::options::LexOptions;
use crate::sharding::splice::Splices;
use crate::statement::Kind;
use crate::token::Span;

/// A rewritten statement begins with it, so the process list and the binary log show why it differs from what the client sent.
pub const WAS_MYISAM: &str = "/* vitrail: InnoDB in place of MyISAM */ ";

/// The statement with InnoDB. None if the text is not a single CREATE or ALTER TABLE that names MyISAM.
pub fn with_innodb(sql: &[u8], options: &LexOptions) -> Option<Vec<u8>> {
    let statement = classify(sql, options);
    let items: Vec<Item> = Cursor::new(sql, 0, options).of_one_statement().collect();
    let span = |at: usize| items.get(at).map_or(Span::default(), |it| it.span);
    let is = |at: usize, word: &str| span(at).of(sql).eq_ignore_ascii_case(word.as_bytes());
    if statement.kind != Kind::Ddl || statement.rest.is_some() || !is(1, "table") {
        return None;
    }
    let (mut splices, mut depth, mut names_myisam) = (Splices::default(), 0_i32, false);
    for at in 2..items.len() {
        depth += i32::from(is(at, "(")) - i32::from(is(at, ")"));
        // In parentheses, in a query and after these words, `engine` is a column.
        if depth > 0 || is(at - 1, "change") || is(at - 1, "column") {
            continue;
        }
        if is(at, "select") {
            break;
        }
        let value = at + 1 + usize::from(is(at + 1, "="));
        if is(at, "engine") && span(value).name_of(sql).eq_ignore_ascii_case(b"myisam") {
            splices.replace(span(value), " InnoDB ");
            names_myisam = true;
        } else if is(at, "row_format") && is(value, "fixed") {
            // InnoDB refuses it.
            splices.replace(span(value), "DYNAMIC");
        }
    }
    splices.insert(0, WAS_MYISAM);
    names_myisam.then(|| splices.apply(sql).bytes)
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
            ("CREATE TABLE t (a INT) ENGINE = MyISAM; DO 1", None),
        ] {
            let text = with_innodb(sql.as_bytes(), &LexOptions::default());
            let text = text.map(|it| String::from_utf8(it).unwrap());
            let words = text.map(|it| Vec::from_iter(it.split_whitespace()).join(" "));
            let expected = expected.map(|it| format!("{WAS_MYISAM}{it}"));
            assert_eq!(words, expected, "{sql}");
        }
    }
}
