//! Extracts the effects of a DDL statement that matter for sharding: columns, keys, names, triggers and emptied tables.

use std::ops::Range;

use vt_sql::{LexOptions, TokenKind, cursor::Cursor, ddl::Words, keyword::Keyword};
use vt_vschema::CompiledKeyspace;

use super::functions::varying_call;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Verb {
    CreateTable,
    /// Also CREATE INDEX and CREATE TRIGGER.
    AlterTable,
    /// DROP TABLE and TRUNCATE.
    RemoveRows,
    #[default]
    Other,
}

/// Names of columns are in lower case.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Changes {
    pub verb: Verb,
    /// Only [`Verb::RemoveRows`] has several.
    pub tables: Vec<Vec<u8>>,
    /// From the name before the statement to the name after it.
    pub renames: Vec<(Vec<u8>, Vec<u8>)>,
    /// The unique keys that it adds over columns.
    pub unique_keys: Vec<Vec<KeyPart>>,
    /// `AUTO_INCREMENT = n`
    pub next_id: Option<u64>,
    /// It is DROP TABLE.
    pub drops: bool,
    /// It is CREATE TABLE .. SELECT.
    pub has_query: bool,
    /// `columns` are all that the table has.
    pub(super) has_all_columns: bool,
    pub(super) columns: Vec<ColumnDefinition>,
    /// Those that are dropped or renamed.
    pub(super) gone_columns: Vec<String>,
    /// Of CONVERT TO CHARACTER SET.
    pub(super) converts_to: Option<String>,
    /// The default that ALTER TABLE sets, which holds for the columns of the same statement already.
    pub(super) collation: Option<String>,
    /// The other table of EXCHANGE PARTITION.
    pub(super) exchanges_with: Option<Vec<u8>>,
    pub(super) drops_partition: bool,
    pub(super) cascades: Vec<Cascade>,
    /// The columns that a new trigger assigns.
    pub(super) trigger_sets: Vec<String>,
    /// A function of that trigger which has another value in each shard.
    pub(super) trigger_varies: Option<String>,
    /// What a server's own names for its new indexes and constraints contain, where it gives them none.
    unnamed: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPart {
    pub column: String,
    pub prefix: Option<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct ColumnDefinition {
    pub name: String,
    pub type_name: String,
    pub size: Option<usize>,
    pub is_unsigned: bool,
    /// None: that of the table.
    pub collation: Option<String>,
    /// It is generated, or has ON UPDATE CURRENT_TIMESTAMP.
    pub is_updated: bool,
    pub is_numbered: bool,
}

/// A foreign key by which a server changes or deletes rows itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cascade {
    pub columns: Vec<String>,
    pub parent: Vec<u8>,
    pub deletes_rows: bool,
    pub copies_updates: bool,
    pub sets_null: bool,
}

impl Changes {
    pub fn retypes(&self, column: &str) -> bool {
        self.converts_to.is_some() || self.columns.iter().any(|it| it.name == column)
    }

    /// Whether it may give columns of its table a type or a collation.
    pub fn sets_types(&self) -> bool {
        self.verb == Verb::CreateTable || !self.columns.is_empty() || self.converts_to.is_some()
    }

    pub fn read(sql: &[u8], options: &LexOptions) -> Self {
        Self::read_in(&CompiledKeyspace::default(), sql, options)
    }

    /// Its tables are spelled as in the vschema.
    pub fn read_in(vschema: &CompiledKeyspace, sql: &[u8], options: &LexOptions) -> Self {
        let mut items: Vec<_> = Cursor::new(sql, 0, options).collect();
        while items
            .last()
            .is_some_and(|it| it.kind == TokenKind::Semicolon)
        {
            items.pop();
        }
        let text = Words { sql, items: &items };
        let (thing, end) = (text.thing(), items.len());
        let find = |word: &str| (0..end).find(|it| text.is(*it, word));
        let mut changes = Changes {
            tables: text.tables(thing).0,
            drops: text.is(0, "drop") && thing == Keyword::Table,
            ..Changes::default()
        };
        match (text.lowercase(0).as_str(), thing) {
            ("create" | "alter", Keyword::Table) => {
                let name = (find("table").unwrap_or(end) + 1..end)
                    .find(|it| !text.is_any(*it, "if not exists"));
                changes.read_table(&text, name.map_or(end, |it| text.table_name(it) + 1));
            }
            ("create", Keyword::Index) => {
                changes.verb = Verb::AlterTable;
                if text.is(1, "unique") {
                    changes
                        .unique_keys
                        .extend(key_parts(&text, find("on").unwrap_or(end)..end));
                }
            }
            ("create", Keyword::Trigger) => {
                changes.verb = Verb::AlterTable;
                changes
                    .tables
                    .extend(find("on").map(|it| text.name(text.table_name(it + 1))));
                changes.trigger_sets = assigned_by_trigger(sql, options);
                changes.trigger_varies = varying_call(sql, options);
            }
            ("drop" | "truncate", Keyword::Table) => changes.verb = Verb::RemoveRows,
            ("rename", Keyword::Table) => {
                for pair in std::mem::take(&mut changes.tables).chunks_exact(2) {
                    changes.rename(&vschema.spelling(&pair[0]), &vschema.spelling(&pair[1]));
                }
            }
            _ => {}
        }
        let renamed = changes.renames.iter_mut().flat_map(|(from, to)| [from, to]);
        for name in renamed.chain(&mut changes.tables) {
            *name = vschema.spelling(name).into_owned();
        }
        changes.renames.retain(|(from, to)| from != to);
        changes
    }

    /// Whether it drops or renames a column.
    pub fn removes_columns(&self) -> bool {
        !self.gone_columns.is_empty()
    }

    pub fn has_unnamed_keys(&self) -> bool {
        self.verb == Verb::AlterTable && !self.unnamed.is_empty()
    }

    /// Whether an index or constraint with this name may be one that the statement adds. A shard that has one which the last shard lacks
    /// has run the statement before, and would add a second one.
    pub fn is_done_by(&self, name: &str) -> bool {
        self.unnamed
            .iter()
            .any(|it| name.to_lowercase().contains(it))
    }

    fn rename(&mut self, from: &[u8], to: &[u8]) {
        match self.renames.iter_mut().find(|it| it.1 == from) {
            Some(earlier) => earlier.1 = to.to_vec(),
            None => self.renames.push((from.to_vec(), to.to_vec())),
        }
    }

    /// `at` is the token behind the table's name.
    fn read_table(&mut self, text: &Words<'_>, at: usize) {
        let end = text.items.len();
        let mut options = text
            .outermost(at..end)
            .filter(|it| text.is(*it, "auto_increment"));
        self.next_id =
            options.find_map(|it| number(text, it + 1 + usize::from(text.symbol(it + 1) == b'=')));
        if text.is(0, "alter") {
            self.verb = Verb::AlterTable;
            return text
                .split(at..end)
                .into_iter()
                .for_each(|it| self.read_action(text, it));
        }
        self.verb = Verb::CreateTable;
        self.has_query = (at..end).any(|it| text.is_any(it, "select table"));
        if text.symbol(at) == b'(' && !text.is_any(at + 1, "like select with table values") {
            self.has_all_columns = !self.has_query;
            text.split(text.inside(at))
                .into_iter()
                .for_each(|it| self.read_element(text, it));
        }
    }

    fn read_action(&mut self, text: &Words<'_>, action: Range<usize>) {
        let (next, end) = (action.start + 1, action.end);
        let column = next + usize::from(text.is(next, "column"));
        match text.lowercase(action.start).as_str() {
            "drop" | "truncate" if text.is(next, "partition") => self.drops_partition = true,
            "add" if text.is(next, "partition") => {}
            "add" if text.symbol(column) == b'(' => {
                text.split(text.inside(column))
                    .into_iter()
                    .for_each(|it| self.read_element(text, it));
            }
            "add" | "modify" => self.read_element(text, column..end),
            "change" => {
                if text.lowercase(column) != text.lowercase(column + 1) {
                    self.gone_columns.push(text.lowercase(column));
                }
                self.read_element(text, column + 1..end);
            }
            "drop" if !text.is_any(next, "index key primary foreign check constraint") => {
                self.gone_columns.push(text.lowercase(column));
            }
            "rename" if column > next && text.lowercase(column) != text.lowercase(column + 2) => {
                self.gone_columns.push(text.lowercase(column));
            }
            "rename" if !text.is_any(next, "column index key") => {
                let to = text.table_name(next + usize::from(text.is_any(next, "to as")));
                let pair = self.tables.first().map(|it| (it.clone(), text.name(to)));
                self.renames.extend(pair.filter(|(from, to)| from != to));
            }
            "convert" => self.converts_to = collation(text, action),
            "exchange" => {
                let table = action.clone().find(|it| text.is(*it, "table"));
                self.exchanges_with = table.map(|it| text.name(text.table_name(it + 1)));
            }
            "alter" => {}
            _ => self.collation = collation(text, action).or(self.collation.take()),
        }
    }

    /// A column, a key or a constraint.
    fn read_element(&mut self, text: &Words<'_>, element: Range<usize>) {
        const KINDS: &str = "primary unique foreign check";
        let (mut at, end) = (element.start, element.end);
        let is_named = text.is(at, "constraint") && !text.is_any(at + 1, KINDS);
        at += usize::from(text.is(at, "constraint")) + usize::from(is_named);
        let parts = key_parts(text, at..end);
        if text.is_any(at, "primary unique") {
            self.unique_keys.extend(parts.clone());
        }
        let hint = if text.is(at, "foreign") {
            self.cascades.extend(cascade(text, at..end));
            Some("_ibfk_".to_owned())
        } else if text.is(at, "check") {
            Some("_chk_".to_owned())
        } else if text.is_any(at, "primary unique key index fulltext spatial") {
            let name = (at + 1..end).find(|it| !text.is_any(*it, "key index"));
            let has_name = name.is_some_and(|it| text.symbol(it) != b'(' && !text.is(it, "using"));
            let first = parts.and_then(|it| Some(it.first()?.column.clone()));
            (!has_name && !text.is(at, "primary"))
                .then(|| first.unwrap_or("functional_index".to_owned()))
        } else {
            return self.read_column(text, element);
        };
        self.unnamed.extend(hint.filter(|_| !is_named));
    }

    fn read_column(&mut self, text: &Words<'_>, element: Range<usize>) {
        let at = element.start;
        let mut attributes = text
            .outermost(at + 2..element.end)
            .take_while(|it| !text.is(*it, "references"));
        let attributes: Vec<usize> = attributes.by_ref().collect();
        let has = |words: &str| attributes.iter().any(|it| text.is_any(*it, words));
        let name = text.lowercase(at);
        if has("unique primary key") {
            self.unique_keys.push(vec![KeyPart {
                column: name.clone(),
                prefix: None,
            }]);
        }
        self.columns.push(ColumnDefinition {
            name,
            type_name: text.lowercase(at + 1),
            size: number(text, at + 3)
                .filter(|_| text.symbol(at + 2) == b'(')
                .map(|it| it as usize),
            is_unsigned: has("unsigned zerofill"),
            collation: collation(text, at + 2..element.end),
            is_updated: has("update as"),
            is_numbered: has("auto_increment") || text.is(at + 1, "serial"),
        });
    }
}

fn number(text: &Words<'_>, at: usize) -> Option<u64> {
    text.lowercase(at).parse().ok()
}

/// The first list in parentheses. None: it has an expression.
fn key_parts(text: &Words<'_>, range: Range<usize>) -> Option<Vec<KeyPart>> {
    let open = range.into_iter().find(|it| text.symbol(*it) == b'(')?;
    let part = |range: Range<usize>| {
        let at = range.start;
        (text.symbol(at) != b'(').then(|| KeyPart {
            column: text.lowercase(at),
            prefix: number(text, at + 2)
                .filter(|_| text.symbol(at + 1) == b'(')
                .map(|it| it as usize),
        })
    };
    text.split(text.inside(open))
        .into_iter()
        .map(part)
        .collect()
}

/// The collation that COLLATE names, or the default one of a character set.
fn collation(text: &Words<'_>, range: Range<usize>) -> Option<String> {
    let words: Vec<usize> = text.outermost(range).collect();
    let behind = |wanted: &str| {
        words
            .iter()
            .find(|it| text.is_any(**it, wanted))
            .map(|it| text.lowercase(it + 1 + usize::from(text.symbol(it + 1) == b'=')))
    };
    let of_charset = |charset: String| match charset.as_str() {
        "utf8mb4" => "utf8mb4_0900_ai_ci".to_owned(),
        "latin1" => "latin1_swedish_ci".to_owned(),
        _ => format!("{charset}_general_ci"),
    };
    // With the attribute BINARY it is a `_bin` collation, of a character set that may not be named.
    let binary = behind("binary").map(|_| "BINARY".to_owned());
    behind("collate")
        .or(binary)
        .or_else(|| behind("set charset").map(of_charset))
}

fn cascade(text: &Words<'_>, range: Range<usize>) -> Option<Cascade> {
    let references = range.clone().find(|it| text.is(*it, "references"))?;
    let has = |first: &str, second: &str| {
        (references..range.end).any(|it| text.is(it, first) && text.is(it + 1, second))
    };
    let cascade = Cascade {
        columns: key_parts(text, range.clone())?
            .into_iter()
            .map(|it| it.column)
            .collect(),
        parent: text.name(text.table_name(references + 1)),
        deletes_rows: has("delete", "cascade"),
        copies_updates: has("update", "cascade"),
        sets_null: has("set", "null"),
    };
    (cascade.deletes_rows || cascade.copies_updates || cascade.sets_null).then_some(cascade)
}

/// The columns of `SET NEW.a = .., NEW.b = ..` in a trigger.
pub(super) fn assigned_by_trigger(sql: &[u8], options: &LexOptions) -> Vec<String> {
    let items: Vec<_> = Cursor::new(sql, 0, options).collect();
    let text = Words { sql, items: &items };
    let is_target = |at: &usize| {
        (text.is_any(at - 1, "set into") || text.symbol(at - 1) == b',')
            && text.lowercase(*at) == "new"
            && text.symbol(at + 1) == b'.'
    };
    let targets = text.outermost(1..items.len()).filter(is_target);
    targets.map(|it| text.lowercase(it + 2)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(sql: &str) -> Changes {
        Changes::read(sql.as_bytes(), &LexOptions::default())
    }

    #[test]
    fn renames_lead_from_the_first_name_to_the_last() {
        for (sql, expected) in [
            ("RENAME TABLE a TO old, s.new TO `a`", "a>old new>a"),
            ("RENAME TABLE a TO x, b TO a, x TO b", "a>b b>a"),
            ("RENAME TABLE a TO x, x TO a", ""),
            ("ALTER TABLE s.a ADD c INT, RENAME AS s.b;", "a>b"),
            (
                "ALTER TABLE a RENAME COLUMN b TO c, RENAME INDEX d TO e",
                "",
            ),
        ] {
            let show =
                |(from, to): (Vec<u8>, Vec<u8>)| String::from_utf8([from, to].join(&b'>')).unwrap();
            let found: Vec<_> = read(sql).renames.into_iter().map(show).collect();
            assert_eq!(found.join(" "), expected, "{sql}");
        }
    }

    #[test]
    fn unique_keys_are_found_with_their_prefixes() {
        let changes = read(
            "ALTER TABLE t ADD CONSTRAINT u UNIQUE (A, b(7) DESC), ADD UNIQUE KEY ((a + 1)), ADD KEY (c), MODIFY d INT UNIQUE, AUTO_INCREMENT = 50",
        );
        let part = |column: &str, prefix| KeyPart {
            column: column.to_owned(),
            prefix,
        };
        assert_eq!(
            changes.unique_keys,
            [
                vec![part("a", None), part("b", Some(7))],
                vec![part("d", None)]
            ]
        );
        assert_eq!(changes.next_id, Some(50));
        assert!(changes.is_done_by("c_2") && !changes.is_done_by("u"));
        assert!(
            !read("ALTER TABLE t ADD UNIQUE one (a), ADD CONSTRAINT c CHECK (a > 0)")
                .has_unnamed_keys()
        );
    }

    #[test]
    fn a_trigger_sets_what_stands_left_of_its_assignments() {
        let changes = read(
            "CREATE TRIGGER g BEFORE INSERT ON s.t FOR EACH ROW BEGIN IF NEW.a = 1 THEN SET NEW.b = IF(1, NEW.c = 1, 0); END IF; \
             SET @x = NEW.d, new.`E` := 2; END",
        );
        assert_eq!(
            (changes.tables, changes.trigger_sets),
            (vec![b"t".to_vec()], vec!["b".to_owned(), "e".to_owned()])
        );
    }
}
