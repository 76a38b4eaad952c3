//! Finds the tables and routines that the body of a trigger, routine or view uses. In doubt it finds too many.

use std::collections::BTreeSet;

use vt_sql::{
    LexOptions, TokenKind,
    cursor::{Cursor, Item},
    ddl::Words,
};

use super::functions::called_functions;

/// The words between a verb and its table.
const MODIFIERS: &str = "low_priority high_priority delayed quick ignore into table lateral";
/// The words that end a list of tables.
const LIST_ENDS: &str = "where set group order having limit union except intersect select values value window for do then end \
                         begin duplicate into";
/// Statements whose effect would stay in the shard that runs them.
const DEFINITIONS: &str = "create alter drop rename";

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Uses {
    /// All tables and views, those in `written` included.
    pub tables: BTreeSet<Vec<u8>>,
    pub written: BTreeSet<Vec<u8>>,
    /// The tables of `written` that may get new rows.
    pub inserted: BTreeSet<Vec<u8>>,
    /// The temporary tables that it creates.
    pub temporary: BTreeSet<Vec<u8>>,
    /// The columns and variables that it may assign, in lower case.
    pub assigned: BTreeSet<String>,
    /// The procedures and functions that it may call, in lower case.
    pub routines: BTreeSet<String>,
    pub calls_procedure: bool,
    pub has_user_variable: bool,
    /// Whether it reads or sets LAST_INSERT_ID().
    pub has_insert_id: bool,
    pub may_end_transaction: bool,
    /// Something that no sharded keyspace allows in a body.
    pub forbidden: Option<&'static str>,
}

/// What the names in a pair of parentheses are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum List {
    Other,
    Read,
    Written,
}

impl Uses {
    pub fn of(body: &[u8]) -> Self {
        let options = LexOptions::default();
        let items: Vec<Item> = Cursor::new(body, 0, &options).collect();
        let text = Words {
            sql: body,
            items: &items,
        };
        let mut uses = Uses::default();
        uses.routines
            .extend(called_functions(body, &options).into_iter().map(|it| it.0));
        let (mut list, mut outer, mut is_table_next) = (List::Other, Vec::new(), false);
        // Within parentheses, FROM belongs to a function such as EXTRACT() unless a SELECT has come before it.
        let (mut is_insert, mut is_in_statement) = (false, true);
        for at in text.positions() {
            uses.note(&text, at);
            if text.is_any(at, "insert replace delete truncate update")
                && text.symbol(at + 1) != b'('
            {
                is_insert = text.is_any(at, "insert replace");
            }
            if is_table_next && text.is_any(at, MODIFIERS) {
                continue;
            }
            is_in_statement |= text.is(at, "select");
            let expects_table = std::mem::take(&mut is_table_next);
            match text.symbol(at) {
                b'(' => {
                    outer.push((list, std::mem::take(&mut is_in_statement)));
                    list = if expects_table { list } else { List::Other };
                    is_table_next = expects_table;
                }
                b')' => (list, is_in_statement) = outer.pop().unwrap_or((List::Other, true)),
                b';' => list = List::Other,
                b',' => is_table_next = list != List::Other,
                _ if text.is(at, "from") && (!is_in_statement || is_of_fetch(&text, at)) => {}
                _ => match opened(&text, at, list) {
                    Some(next) => (list, is_table_next) = (next, next != List::Other),
                    // With ANSI_QUOTES, a string is a name.
                    None if expects_table
                        && (text.items[at].kind.is_name()
                            || text.items[at].kind == TokenKind::Text) =>
                    {
                        let name = text.name(text.table_name(at));
                        uses.written
                            .extend((list == List::Written).then(|| name.clone()));
                        uses.inserted
                            .extend((list == List::Written && is_insert).then(|| name.clone()));
                        uses.tables.insert(name);
                    }
                    None => {}
                },
            }
        }
        uses
    }

    fn note(&mut self, text: &Words<'_>, at: usize) {
        self.has_user_variable |= text.items[at].kind == TokenKind::UserVariable;
        let token = text.items[at].span.of(text.sql).to_ascii_lowercase();
        self.has_insert_id |= token.ends_with(b"last_insert_id") || token == b"@@identity";
        if at == 0 || text.is(at - 1, "set") || text.symbol(at - 1) == b',' {
            let mut last = at;
            while text.symbol(last + 1) == b'.' {
                last += 2;
            }
            if matches!(text.symbol(last + 1), b'=' | b':') {
                self.assigned.insert(text.lowercase(last));
            }
        } else if text.symbol(at - 1) == b'.' {
            return;
        }
        let is_call = text.symbol(at + 1) == b'(';
        self.may_end_transaction |= text.is_any(
            at,
            "commit rollback savepoint transaction autocommit truncate",
        ) && !is_call;
        if text.is(at, "call") {
            self.calls_procedure = true;
            self.routines
                .insert(text.lowercase(text.table_name(at + 1)));
        } else if text.is(at, "prepare") && text.is(at + 2, "from")
            || text.is(at, "execute") && starts_statement(text, at)
        {
            self.forbidden = Some("dynamic SQL");
        } else if text.is(at, "create") && text.is(at + 1, "temporary") {
            let name = text.table_name(text.skip(at + 1, "temporary table if not exists"));
            self.temporary.insert(text.name(name));
        } else if text.is_any(at, DEFINITIONS) && !is_of_temporary_table(text, at) {
            self.forbidden = Some("DDL");
        } else if text.is_any(at, "database schema") && is_call {
            self.forbidden = Some("DATABASE(), which would name a shard");
        }
    }

    /// Whether it may change rows.
    pub fn writes_rows(&self) -> bool {
        !self.written.is_empty() || self.calls_procedure
    }
}

/// Whether the DDL at `verb` says TEMPORARY, or names one table that the body has created as a temporary one.
fn is_of_temporary_table(text: &Words<'_>, verb: usize) -> bool {
    let table = |verb: usize| text.skip(verb + 1, "temporary table if not exists");
    let creates = |at: usize| {
        text.is(at, "create")
            && text.is(at + 1, "temporary")
            && text.name(table(at)) == text.name(table(verb))
    };
    text.is(verb + 1, "temporary")
        || text.is(verb + 1, "table")
            && text.symbol(table(verb) + 1) != b','
            && (0..verb).any(creates)
}

fn is_of_fetch(text: &Words<'_>, from: usize) -> bool {
    from > 0 && text.is(from - 1, "fetch")
        || from > 1 && text.is(from - 2, "fetch") && text.is(from - 1, "next")
}

fn starts_statement(text: &Words<'_>, at: usize) -> bool {
    at == 0 || text.symbol(at - 1) == b';' || text.is_any(at - 1, "begin then else do loop repeat")
}

/// The list that this word begins, if it begins or ends one. `list` is the one before it.
fn opened(text: &Words<'_>, at: usize, list: List) -> Option<List> {
    let after = |words: &str| at > 0 && text.is_any(at - 1, words);
    let is_call = text.symbol(at + 1) == b'(';
    if at > 0 && text.symbol(at - 1) == b'.' {
        None
    } else if text.is(at, "update") {
        Some(if after("for key") {
            List::Other
        } else {
            List::Written
        })
    } else if text.is(at, "delete") || text.is_any(at, "insert replace truncate") && !is_call {
        Some(List::Written)
    } else if text.is_any(at, "from join straight_join table")
        || text.is(at, "using") && list == List::Written
    {
        // Any table of an UPDATE or DELETE may be one that it changes.
        Some(if list == List::Written && !text.is(at, "table") {
            list
        } else {
            List::Read
        })
    } else if text.is(at, "for") && text.is_any(at + 1, "join order group")
        || after("for") && text.is_any(at, "order group")
    {
        // This is an index hint.
        None
    } else {
        text.is_any(at, LIST_ENDS).then_some(List::Other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_found_in_every_kind_of_statement_and_written_ones_are_marked() {
        for (body, expected) in [
            (
                "SELECT city, f(a, b) INTO x, y FROM s.a AS u, (b, c) JOIN d USING (e) WHERE g IN (h, i)",
                "a b c d",
            ),
            (
                "SELECT 1 FROM a JOIN b ON a.x = IF(p, q, r), c FOR UPDATE",
                "a b c",
            ),
            (
                "SET n = (SELECT MAX(x) FROM (SELECT x FROM a) t, b); SET m = REPLACE(n, o, p)",
                "a b",
            ),
            (
                "INSERT IGNORE INTO a (x, y) SELECT x, y FROM b ON DUPLICATE KEY UPDATE x = 1, y = 2",
                "a! b",
            ),
            (
                "IF n THEN REPLACE a SET x = 1, y = 2; ELSE INSERT b TABLE c; END IF",
                "a! b! c",
            ),
            (
                "UPDATE LOW_PRIORITY a, b JOIN c SET x = (SELECT 1 FROM d), y = 2",
                "a! b! c! d",
            ),
            (
                "DELETE FROM a WHERE x IN (TABLE b); DELETE t FROM c t; TRUNCATE TABLE d",
                "a! b c! d! t!",
            ),
            (
                "SET n = EXTRACT(DAY FROM d) + (SELECT TRIM('x' FROM e) FROM a); FETCH NEXT FROM c INTO n",
                "a",
            ),
            ("SELECT 1 FROM a USE INDEX FOR ORDER BY (i), b", "a b"),
        ] {
            let uses = Uses::of(body.as_bytes());
            let shown = uses.tables.iter().map(|it| {
                let mark = if uses.written.contains(it) { "!" } else { "" };
                format!("{}{mark}", String::from_utf8_lossy(it))
            });
            assert_eq!(Vec::from_iter(shown).join(" "), expected, "{body}");
        }
    }

    #[test]
    fn dynamic_sql_and_ddl_are_forbidden_but_temporary_tables_are_not() {
        for (body, expected) in [
            ("PREPARE s FROM @q", Some("dynamic SQL")),
            ("IF a THEN ALTER TABLE t ADD c INT; END IF", Some("DDL")),
            (
                "CREATE TEMPORARY TABLE t (a INT); DROP TABLE IF EXISTS t",
                None,
            ),
        ] {
            assert_eq!(Uses::of(body.as_bytes()).forbidden, expected, "{body}");
        }
    }
}
