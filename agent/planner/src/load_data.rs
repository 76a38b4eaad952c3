//! LOAD DATA LOCAL in a sharded keyspace. The router reads the file, and either divides its lines among the shards or
//! turns them into INSERT statements, which it plans like any other.

mod fields;
mod shard_files;

use vt_sql::{
    IgnoreCase, LexOptions, Span, TokenKind,
    cursor::{Cursor, Item},
    splice::quoted,
    string_value, unquote,
    value::{Form, hex},
};

use self::fields::{Field, Format};
use self::shard_files::KeyField;
pub use self::shard_files::ShardFile;
use crate::sharding::{Column, Refusal};

/// A parsed LOAD DATA statement, and how much of its file has been read.
#[derive(Debug)]
pub struct LoadData {
    pub file: Vec<u8>,
    /// The keyspace, if the statement names one.
    pub keyspace: Option<Vec<u8>>,
    pub table: Vec<u8>,
    /// The file's character set. `None` means the database's default.
    pub charset: Option<String>,
    pub replaces: bool,
    format: Format,
    lines_to_skip: u64,
    /// The column or variable for each field of a line. Empty means all columns.
    targets: Vec<Target>,
    /// For each column or variable that a field is loaded into, whether it is a column with a character set.
    is_text: Vec<bool>,
    /// For each of them, what it gets if the line lacks its field.
    missing: Vec<&'static str>,
    /// The columns of SET, with their expressions.
    computed: Vec<(Vec<u8>, Vec<Piece>)>,
    has_backslash_escapes: bool,
    /// Set if lines may be passed to the shards as they are.
    key: Option<KeyField>,
}

#[derive(Debug, PartialEq, Eq)]
enum Target {
    Column(Vec<u8>),
    /// A user variable, with its name in lower case.
    Variable(Vec<u8>),
}

#[derive(Debug)]
enum Piece {
    Text(Vec<u8>),
    /// The value of a field of the line.
    Field(usize),
}

/// One INSERT or REPLACE statement made from lines of the file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Batch {
    pub sql: Vec<u8>,
    pub rows: u64,
    /// How many bytes of the file the batch covers.
    pub length: usize,
    /// The rows with too few fields and those with too many, counted from 1.
    pub short_rows: Vec<u64>,
    pub long_rows: Vec<u64>,
}

struct Parser<'a> {
    sql: &'a [u8],
    items: std::iter::Peekable<Cursor<'a>>,
    options: &'a LexOptions,
}

fn refuse<T>(what: &str) -> Result<T, Refusal> {
    Err(Refusal::Construct(format!("LOAD DATA {what}")))
}

impl Parser<'_> {
    fn accept(&mut self, words: &str) -> bool {
        let mut ahead = self.items.clone();
        let is_next = |word: &str| {
            ahead
                .next()
                .is_some_and(|it| it.span.of(self.sql).eq_ignore_ascii_case(word.as_bytes()))
        };
        let is_there = words.split(' ').all(is_next);
        if is_there {
            self.items = ahead;
        }
        is_there
    }

    fn syntax_error(&mut self) -> Refusal {
        Refusal::Syntax(self.items.peek().map_or(self.sql.len(), |it| it.span.start))
    }

    fn next(&mut self, is_wanted: impl Fn(TokenKind) -> bool) -> Result<Item, Refusal> {
        let item = self.items.next_if(|it| is_wanted(it.kind));
        item.ok_or_else(|| self.syntax_error())
    }

    fn need(&mut self, words: &str) -> Result<(), Refusal> {
        if self.accept(words) {
            Ok(())
        } else {
            Err(self.syntax_error())
        }
    }

    fn name(&mut self) -> Result<Vec<u8>, Refusal> {
        let item = self.next(|it| it.is_name() || it == TokenKind::Text)?;
        Ok(item.span.name_of(self.sql).into_owned())
    }

    fn string(&mut self) -> Result<Vec<u8>, Refusal> {
        let item = self.next(|it| matches!(it, TokenKind::Text | TokenKind::Hex))?;
        let text = item.span.of(self.sql);
        if item.kind == TokenKind::Text {
            return Ok(string_value(text, self.options).into_owned());
        }
        let digits = text[2..].strip_suffix(b"'").unwrap_or(&text[2..]);
        let leading_zero = &b"0"[..digits.len() % 2];
        vt_sql::value::unhex(&[leading_zero, digits].concat())
            .ok_or(Refusal::Syntax(item.span.start))
    }

    fn character(&mut self) -> Result<Option<u8>, Refusal> {
        match self.string()?[..] {
            [] => Ok(None),
            [byte] => Ok(Some(byte)),
            _ => refuse(
                "with more than one byte in ENCLOSED BY or ESCAPED BY; use a single-byte character",
            ),
        }
    }

    fn format(&mut self) -> Result<Format, Refusal> {
        let mut format = Format::new(!self.options.no_backslash_escapes);
        let has_fields = self.accept("FIELDS") || self.accept("COLUMNS");
        loop {
            if has_fields && self.accept("TERMINATED BY") {
                format.field_end = self.string()?;
            } else if has_fields
                && (self.accept("OPTIONALLY ENCLOSED BY") || self.accept("ENCLOSED BY"))
            {
                format.quote = self.character()?;
            } else if has_fields && self.accept("ESCAPED BY") {
                format.escape = self.character()?;
            } else {
                break;
            }
        }
        let has_lines = self.accept("LINES");
        loop {
            if has_lines && self.accept("TERMINATED BY") {
                format.line_end = self.string()?;
            } else if has_lines && self.accept("STARTING BY") {
                format.line_start = self.string()?;
            } else {
                break;
            }
        }
        if format.field_end.is_empty() || format.line_end.is_empty() {
            refuse("with an empty TERMINATED BY; put a separator between fields and between lines")
        } else {
            Ok(format)
        }
    }

    fn targets(&mut self) -> Result<Vec<Target>, Refusal> {
        let mut targets = Vec::new();
        if !self.accept("(") || self.accept(")") {
            return Ok(targets);
        }
        loop {
            targets.push(match self.next(|it| it == TokenKind::UserVariable) {
                Ok(item) => Target::variable(item.span.of(self.sql)),
                Err(_) => Target::Column(self.name()?),
            });
            if !self.accept(",") {
                return self.need(")").map(|()| targets);
            }
        }
    }

    /// Parses an expression of the SET clause, up to the next comma outside parentheses.
    fn expression(&mut self, targets: &[Target]) -> Vec<Piece> {
        let (mut pieces, mut depth, mut last): (_, usize, Option<Span>) = (Vec::new(), 0, None);
        while let Some(item) = self.items.next_if(|it| depth > 0 || it.symbol != b',') {
            depth = (depth + usize::from(item.symbol == b'('))
                .saturating_sub(usize::from(item.symbol == b')'));
            if last
                .replace(item.span)
                .is_some_and(|it| it.end < item.span.start)
            {
                pieces.push(Piece::Text(b" ".to_vec()));
            }
            let text = item.span.of(self.sql);
            let is_it =
                |it: &Target| item.kind == TokenKind::UserVariable && *it == Target::variable(text);
            pieces.push(
                targets
                    .iter()
                    .rposition(is_it)
                    .map_or_else(|| Piece::Text(text.to_vec()), Piece::Field),
            );
        }
        pieces
    }
}

/// MySQL gives a column without a field its default only if that is NULL.
fn without_field(column: &Column) -> Option<&'static str> {
    match column.form {
        _ if column.is_numbered || column.default.as_deref() == Some("NULL") => None,
        Form::Timestamp if !column.is_nullable => Some("NOW()"),
        _ => column.implicit_value(),
    }
}

impl Target {
    fn variable(written: &[u8]) -> Self {
        Target::Variable(unquote(&written[1..]).to_ascii_lowercase())
    }
}

impl LoadData {
    pub fn parse(sql: &[u8], options: &LexOptions) -> Result<Self, Refusal> {
        let items = Cursor::new(sql, 0, options).of_one_statement().peekable();
        let mut parser = Parser {
            sql,
            items,
            options,
        };
        if !parser.accept("LOAD DATA") {
            return Err(Refusal::Construct(
                "LOAD XML; convert the file to CSV, and use LOAD DATA LOCAL".to_owned(),
            ));
        }
        let _ = parser.accept("LOW_PRIORITY") || parser.accept("CONCURRENT");
        if !parser.accept("LOCAL INFILE") {
            return refuse("of a file on a server; use LOAD DATA LOCAL");
        }
        let file = parser.string()?;
        let replaces = parser.accept("REPLACE");
        parser.accept("IGNORE");
        parser.need("INTO TABLE")?;
        let first = parser.name()?;
        let (keyspace, table) = if parser.accept(".") {
            (Some(first), parser.name()?)
        } else {
            (None, first)
        };
        if parser.accept("PARTITION") {
            return refuse("with PARTITION; remove that clause");
        }
        let has_charset = parser.accept("CHARACTER SET") || parser.accept("CHARSET");
        let charset = has_charset.then(|| parser.name()).transpose()?;
        let format = parser.format()?;
        if format.field_end == format.line_end {
            return refuse(
                "with the same terminator for fields and lines; use different terminators",
            );
        }
        let mut lines_to_skip = 0;
        if parser.accept("IGNORE") {
            let count = parser.next(|it| it == TokenKind::Number)?.span;
            let digits = String::from_utf8_lossy(count.of(sql));
            lines_to_skip = digits.parse().map_err(|_| Refusal::Syntax(count.start))?;
            let _ = parser.accept("LINES") || parser.accept("ROWS");
        }
        let targets = parser.targets()?;
        let mut computed = Vec::new();
        while parser.accept(if computed.is_empty() { "SET" } else { "," }) {
            let column = parser.name()?;
            parser.need("=")?;
            computed.push((column, parser.expression(&targets)));
        }
        if parser.items.peek().is_some() {
            return Err(parser.syntax_error());
        }
        Ok(LoadData {
            file,
            keyspace,
            table,
            charset: charset.map(|it| String::from_utf8_lossy(&it).to_lowercase()),
            replaces,
            format,
            lines_to_skip,
            targets,
            is_text: Vec::new(),
            missing: Vec::new(),
            computed,
            has_backslash_escapes: !options.no_backslash_escapes,
            key: None,
        })
    }

    /// Fills in the defaults that the statement omits: the table's columns and the database's character set.
    pub fn complete(&mut self, columns: &[Column], default_charset: &str) -> Result<(), Refusal> {
        // The supported character sets, by prefix. In others, a character's second byte can look like a separator or
        // `\`.
        const SIMPLE: [&str; 11] = [
            "utf8", "latin", "ascii", "binary", "cp12", "cp8", "koi8", "greek", "hebrew", "mac",
            "tis620",
        ];
        let charset = self
            .charset
            .get_or_insert_with(|| default_charset.to_owned());
        if !SIMPLE.iter().any(|it| charset.starts_with(it))
            || !charset.bytes().all(|it| it.is_ascii_alphanumeric())
        {
            return refuse(&format!(
                "in the character set {charset}; convert the file to utf8mb4"
            ));
        }
        if self.targets.is_empty() {
            let visible = columns.iter().filter(|it| it.is_visible);
            self.targets = visible
                .map(|it| Target::Column(it.name.clone().into_bytes()))
                .collect();
        }
        // SET is applied last, so a field for a column that SET also assigns is discarded.
        for target in &mut self.targets {
            let is_it =
                |name: &[u8]| matches!(&*target, Target::Column(it) if it.eq_ignore_case(name));
            if !self.computed.iter().any(|it| is_it(&it.0)) {
                continue;
            }
            let mut pieces = self.computed.iter().flat_map(|it| &it.1);
            if pieces.any(|it| matches!(it, Piece::Text(text) if is_it(&unquote(text)))) {
                return refuse(
                    "with SET of a column from its own field; read the field into a variable: (@v) SET c = f(@v)",
                );
            }
            *target = Target::Variable(Vec::new());
        }
        let column = |target: &Target| {
            let is_it = |it: &&Column| matches!(target, Target::Column(name) if name.eq_ignore_case(it.name.as_bytes()));
            columns.iter().find(is_it)
        };
        let is_text = |it: &Column| !it.collation.is_empty();
        let targets = self.targets.iter().map(column);
        self.is_text = targets.clone().map(|it| it.is_some_and(is_text)).collect();
        self.missing = targets
            .map(|it| it.and_then(without_field).unwrap_or("DEFAULT"))
            .collect();
        Ok(())
    }

    /// Passes over the lines of IGNORE n LINES at the start of `bytes`, and returns their length.
    pub fn skip_lines(&mut self, bytes: &[u8], is_end: bool) -> usize {
        let mut skipped = 0;
        while self.lines_to_skip > 0
            && let Some(length) = self.format.skip_line(&bytes[skipped..], is_end)
        {
            skipped += length;
            self.lines_to_skip -= 1;
        }
        skipped
    }

    /// Converts the complete lines at the start of `bytes` to one statement. `is_end` means the file has no more bytes.
    pub fn batch(&mut self, bytes: &[u8], is_end: bool) -> Batch {
        let mut batch = Batch {
            length: self.skip_lines(bytes, is_end),
            ..Batch::default()
        };
        if self.lines_to_skip > 0 {
            return batch;
        }
        batch.sql = self.head();
        let (mut fields, count) = (Vec::new(), self.targets.len());
        while let Some(line) =
            (self.format).read_line((&bytes[batch.length..], is_end), count, &mut fields)
        {
            batch.length += line.length;
            batch
                .sql
                .extend_from_slice(if batch.rows == 0 { b"(" } else { b",(" });
            batch.rows += 1;
            self.put_row(&fields, &mut batch.sql);
            if fields.len() < count {
                batch.short_rows.push(batch.rows);
            } else if line.has_surplus {
                batch.long_rows.push(batch.rows);
            }
        }
        batch
    }

    /// The columns that are filled straight from fields.
    fn stored_columns(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.targets.iter().filter_map(|it| match it {
            Target::Column(name) => Some(name),
            Target::Variable(_) => None,
        })
    }

    fn column_list(&self) -> Vec<u8> {
        let computed = self.computed.iter().map(|it| &it.0);
        let names = self.stored_columns().chain(computed).map(|it| quoted(it));
        Vec::from_iter(names).join(&b',')
    }

    /// The start of the generated INSERT. As in MySQL, LOCAL implies IGNORE, because an upload cannot be stopped.
    fn head(&self) -> Vec<u8> {
        let verb: &[u8] = if self.replaces {
            b"REPLACE INTO "
        } else {
            b"INSERT IGNORE INTO "
        };
        let path: Vec<_> = self
            .keyspace
            .iter()
            .chain([&self.table])
            .map(|it| quoted(it))
            .collect();
        [
            verb,
            &path.join(&b'.'),
            b" (",
            &self.column_list(),
            b") VALUES ",
        ]
        .concat()
    }

    fn put_row(&self, fields: &[Field], sql: &mut Vec<u8>) {
        for (index, _) in self
            .targets
            .iter()
            .enumerate()
            .filter(|it| matches!(it.1, Target::Column(_)))
        {
            match fields.get(index) {
                Some(field) => self.put_value(field, self.is_text[index], sql),
                None => sql.extend_from_slice(self.missing[index].as_bytes()),
            }
            sql.push(b',');
        }
        for (_, pieces) in &self.computed {
            for piece in pieces {
                match piece {
                    Piece::Text(text) => sql.extend_from_slice(text),
                    Piece::Field(index) => {
                        sql.push(b' ');
                        self.put_value(fields.get(*index).unwrap_or(&None), false, sql);
                    }
                }
            }
            sql.push(b',');
        }
        sql.pop_if(|it| *it == b',');
        sql.push(b')');
    }

    fn put_value(&self, field: &Field, is_text: bool, sql: &mut Vec<u8>) {
        let Some(bytes) = field else {
            return sql.extend_from_slice(b"NULL");
        };
        let is_plain = |it: &u8| {
            (b' '..=b'~').contains(it)
                && *it != b'\''
                && !(*it == b'\\' && self.has_backslash_escapes)
        };
        if bytes.iter().all(is_plain) {
            sql.push(b'\'');
            sql.extend_from_slice(bytes);
            return sql.push(b'\'');
        }
        let charset = self.charset.as_deref().unwrap_or("binary");
        // Send invalid UTF-8 as `_binary` unless the column holds text, where MySQL should reject the value.
        let is_valid =
            is_text || !charset.starts_with("utf8") || std::str::from_utf8(bytes).is_ok();
        sql.extend(
            format!(
                "_{} x'{}'",
                if is_valid { charset } else { "binary" },
                hex(bytes)
            )
            .bytes(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn load(sql: &str) -> LoadData {
        let mut load = LoadData::parse(sql.as_bytes(), &LexOptions::default()).unwrap();
        let columns = ["a", "b"].map(|it| Column::of_type(it, "text", "text"));
        load.complete(&columns, "utf8mb4").unwrap();
        load
    }

    #[test]
    fn load_data_parses_the_same_rows_wherever_its_input_is_split_into_chunks() {
        let sql = r#"LOAD DATA LOCAL INFILE 'f' INTO TABLE k.t FIELDS TERMINATED BY ',' OPTIONALLY ENCLOSED BY '"' LINES TERMINATED BY '\r\n' IGNORE 1 LINES"#;
        let file =
            "a,b\r\n1,\"x,\"\"y\r\n\"\r\n\\N,NULL\r\n\"NULL\",\"a\"b\"\r\n3\r\n4,é,5".as_bytes();
        let expected = "('1',_utf8mb4 x'782c22790d0a'),(NULL,NULL),('NULL','a\"b'),('3',''),('4',_utf8mb4 x'c3a9')";
        let head = "INSERT IGNORE INTO `k`.`t` (`a`,`b`) VALUES ";
        for cut in 0..file.len() {
            let mut load = load(sql);
            let first = load.batch(&file[..cut], false);
            let second = load.batch(&file[first.length..], true);
            let filled = [&first, &second].into_iter().filter(|it| it.rows > 0);
            let rows: Vec<_> = filled
                .map(|it| it.sql.strip_prefix(head.as_bytes()).unwrap())
                .collect();
            assert_eq!(
                String::from_utf8_lossy(&rows.join(&b',')),
                expected,
                "cut at {cut}"
            );
            assert_eq!(
                first.short_rows.len() + second.short_rows.len() + second.long_rows.len(),
                2
            );
        }
    }

    /// The expected rows are those that MySQL 9.7 stores.
    #[test]
    fn surplus_fields_and_the_end_of_the_file_are_read_as_mysql_reads_them() {
        for (escape, file, expected) in [
            ("", "1,x\n2,", "('1','x'),('2','')"),
            ("", "1,x,\"n\n7,z\"\n", "('1','x'),('7','z\"')"),
            ("\"", "1,x,\"n\"\n2,y\n3,z\n", "('1','x'),('3','z')"),
            ("\"", "1,\"x \"\"y\"\"\"", "('1','\"x \"y\"\"')"),
        ] {
            let clauses =
                format!("FIELDS TERMINATED BY ',' ENCLOSED BY '\"' ESCAPED BY '{escape}'");
            let mut load = load(&format!(
                "LOAD DATA LOCAL INFILE 'f' INTO TABLE t {clauses}"
            ));
            let sql = String::from_utf8(load.batch(file.as_bytes(), true).sql).unwrap();
            assert_eq!(sql.split_once("VALUES ").unwrap().1, expected, "{file}");
        }
    }

    #[test]
    fn user_variables_in_a_load_data_set_clause_are_replaced_by_their_input_fields() {
        let mut load = load(
            "LOAD DATA LOCAL INFILE 'f' REPLACE INTO TABLE t LINES STARTING BY '>' (@V, a, b) SET b = IF(@v = '', @other, @v)",
        );
        let batch = load.batch(b"skipped\nx>7\t8\t9\nrest", true);
        assert_eq!(
            String::from_utf8_lossy(&batch.sql),
            "REPLACE INTO `t` (`a`,`b`) VALUES ('8',IF( '7' = '', @other,  '7'))"
        );
    }
}
