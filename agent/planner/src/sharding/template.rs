//! Reusable plans for single-table statements in which one literal determines the shard and the
//! rest is passed on unchanged. Most statements of applications have this form, and they repeat.

use std::sync::Arc;

use vt_sql::{
    IgnoreCase, LexOptions, Lexer, Span, TokenKind,
    builtin::is_builtin,
    splice::push_quoted,
    string_value,
    syntax::{Literal, Modes, NodeId, NodeKind, Tree, names::Value as Told},
};
use vt_vschema::{
    CompiledTable,
    vindex::{Destination, KeyspaceId, Value, Vindex},
};

use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::catalog::sequence::Sequence;
use crate::sharding::catalog::{Catalog, Keyspace};
use crate::sharding::context::{Statement, inspect};
use crate::sharding::dml::insert_rows::{self, InsertRows};
use crate::sharding::keys::duties::{Duties, Event};
use crate::sharding::keys::related::KeyedTable;
use crate::sharding::plan::Part;
use crate::sharding::sql::key_checks;
use crate::sharding::table::{RoutedTable, facts, path, stored};

/// Longer statements are planned each time.
const LENGTH_MAX: usize = 4_096;

/// A statement split at its literals. Two statements with the same `key` differ only in their literal values.
#[derive(Debug, Default)]
pub struct Skeleton {
    pub key: Vec<u8>,
    literals: Vec<(Span, TokenKind)>,
    has_comment: bool,
    /// The last statement read, so that several of the router's caches can use it without lexing it again.
    text: Vec<u8>,
    options: LexOptions,
}

impl Skeleton {
    /// Splits `sql` at its literals. Returns false if it is too long, or has a zero byte outside its literals.
    pub fn read(&mut self, sql: &[u8], options: &LexOptions) -> bool {
        if sql.len() > LENGTH_MAX {
            return false;
        }
        if self.text == sql && self.options == *options {
            return true;
        }
        sql.clone_into(&mut self.text);
        (self.options, self.has_comment) = (*options, false);
        self.key.clear();
        self.literals.clear();
        let mut at = 0;
        for token in Lexer::new(sql, options) {
            let mark = match token.kind {
                TokenKind::Text => 1,
                TokenKind::Number => 2,
                TokenKind::Hex => 3,
                TokenKind::Bit => 4,
                TokenKind::Comment => {
                    self.has_comment = true;
                    continue;
                }
                _ => continue,
            };
            self.key.extend_from_slice(&sql[at..token.span.start]);
            self.key.extend([0, mark]);
            self.literals.push((token.span, token.kind));
            at = token.span.end;
        }
        self.key.extend_from_slice(&sql[at..]);
        // A zero byte marks a literal in the cache key. Any other zero byte could give two statements the same key.
        let is_clear = self.key.iter().filter(|it| **it == 0).count() == self.literals.len();
        if !is_clear {
            *self = Self::default();
        }
        is_clear
    }

    /// Whether the statement has a comment. Comments are part of the key, and those with a trace id never repeat.
    pub fn has_comment(&self) -> bool {
        self.has_comment
    }

    pub(super) fn literals(&self) -> &[(Span, TokenKind)] {
        &self.literals
    }

    /// The byte offset of the text that follows the first `segment` literals.
    fn start(&self, segment: usize) -> usize {
        let before = segment.checked_sub(1).and_then(|it| self.literals.get(it));
        before.map_or(0, |(span, _)| span.end)
    }
}

/// A reusable plan for all statements that differ only in their literal values.
#[derive(Debug)]
pub struct Template {
    /// The index of the literal that determines the shard.
    decides: usize,
    column: Column,
    /// For an INSERT, the sequence that fills the column. A value of 0 requests a generated id.
    sequence: Option<Sequence>,
    /// Whether this is a write, whose plan depends on the table's keys.
    needs_keys: bool,
    is_write: bool,
    /// It may change a row with another keyspace id, which has the same value of a waived key.
    is_upsert: bool,
    vindex: Arc<Vindex>,
    table: Vec<u8>,
    /// Where the table name is: the number of literals before it, then its span counted from the last of them.
    segment: usize,
    name: Span,
}

impl Template {
    /// Builds a reusable plan from a statement and `part`, the SQL that the planner produced for it.
    pub fn of(
        sql: &[u8],
        skeleton: &Skeleton,
        (options, modes): (&LexOptions, Modes),
        catalog: &dyn Catalog,
        part: &Part,
    ) -> Option<Self> {
        inspect(sql, (options, modes), catalog, |statement| {
            Self::of_statement(statement, skeleton, part)
        })
    }

    fn of_statement(statement: &Statement<'_>, skeleton: &Skeleton, part: &Part) -> Option<Self> {
        let Statement {
            sql,
            options,
            tree,
            names,
            ..
        } = *statement;
        let all = stored(statement).ok()?;
        let [table] = &all[..] else {
            return None;
        };
        let vschema = table.table.filter(|it| it.pinned.is_none())?;
        let primary = vschema.primary()?;
        let [column] = &primary.columns[..] else {
            return None;
        };
        if names.tables.len() != 1 || table.is_narrowed || changes_keys(statement, table, vschema) {
            return None;
        }
        if has_key_duties(statement, table) || calls_stored_function(statement) {
            return None;
        }
        let decides = literal(tree, deciding(statement, table, column)?, skeleton)?;
        let name = path(statement, names.table(table.id).node);
        let segment = skeleton
            .literals
            .iter()
            .filter(|(span, _)| span.end <= name.start);
        let segment = segment.count();
        let start = skeleton.start(segment);
        let is_insert = statement.is_insert();
        let template = Template {
            decides,
            column: table.column(statement, column.as_bytes())?.clone(),
            sequence: table
                .sequence(statement)
                .filter(|_| is_insert)
                .map(|it| it.0),
            needs_keys: statement.kind() != NodeKind::Query
                && KeyedTable::of(statement, table).is_some(),
            is_write: statement.kind() != NodeKind::Query,
            is_upsert: tree
                .items(tree.root(), NodeKind::OnDuplicate)
                .next()
                .is_some(),
            vindex: Arc::clone(&primary.vindex),
            table: table.name.clone(),
            segment,
            name: Span::new(name.start - start, name.end - start),
        };
        // The template is valid only if it reproduces the planned SQL, which may have had other rewrites.
        let (_, text) = template.fill(sql, skeleton, options, &table.keyspace)?;
        (text == part.text.bytes && part.text.holes.is_empty()).then_some(template)
    }

    pub fn table(&self) -> &[u8] {
        &self.table
    }

    pub fn is_write(&self) -> bool {
        self.is_write
    }

    /// Whether all rows that it reads or changes in its table have the statement's keyspace id.
    pub fn keeps_to_id(&self) -> bool {
        !self.is_upsert
    }

    pub fn needs_keys(&self) -> bool {
        self.needs_keys
    }

    /// The id that an INSERT gives explicitly, and its sequence, which must be advanced past that id first.
    pub fn explicit_id(&self, sql: &[u8], skeleton: &Skeleton) -> Option<(&Sequence, u64)> {
        let sequence = self.sequence.as_ref()?;
        let (span, _) = skeleton.literals.get(self.decides)?;
        Some((
            sequence,
            std::str::from_utf8(span.of(sql)).ok()?.parse().ok()?,
        ))
    }

    /// The shard and rewritten SQL for a matching statement. `None` if its literal alone does not determine a shard.
    pub fn fill(
        &self,
        sql: &[u8],
        skeleton: &Skeleton,
        options: &LexOptions,
        keyspace: &Keyspace<'_>,
    ) -> Option<(usize, Vec<u8>)> {
        let id = self.id(sql, skeleton, options)?;
        let [shard] = (keyspace.owners)(&id, &id.next())[..] else {
            return None;
        };
        let mut filled = Vec::new();
        let schema = &keyspace.shards[shard].schema;
        self.write(sql, self.table_name(skeleton), schema, &mut filled);
        Some((shard, filled))
    }

    /// Computes the keyspace id from the statement's sharding key literal, as [`Template::fill`] does first.
    pub fn id(&self, sql: &[u8], skeleton: &Skeleton, options: &LexOptions) -> Option<KeyspaceId> {
        let (span, literal) = *skeleton.literals.get(self.decides)?;
        let text = span.of(sql);
        match literal {
            TokenKind::Number if text.len() < 19 && text.iter().all(u8::is_ascii_digit) => {
                let digits = text.iter().map(|it| i64::from(it - b'0'));
                self.id_of_integer(digits.fold(0, |all, digit| all * 10 + digit))
            }
            TokenKind::Text => self.id_of_text(&string_value(text, options)),
            _ => None,
        }
    }

    /// The keyspace id of a key that is not negative. `None` if the column would not store the number as it is.
    pub fn id_of_integer(&self, number: i64) -> Option<KeyspaceId> {
        let ColumnKind::Integer { min, max } = self.column.kind else {
            return None;
        };
        let min = if self.sequence.is_some() { 1 } else { min };
        (min..=max).contains(&i128::from(number)).then_some(())?;
        self.id_of(Value::Signed(number))
    }

    /// The keyspace id of a string. `None` if the column or the client's character set might change it.
    pub fn id_of_text(&self, text: &[u8]) -> Option<KeyspaceId> {
        let is_stored_so = matches!(
            self.column.kind,
            ColumnKind::Text | ColumnKind::FixedText | ColumnKind::Binary
        ) && text.is_ascii()
            && !text.ends_with(b" ")
            && self.sequence.is_none()
            && self.column.holds(text);
        self.id_of(is_stored_so.then_some(Value::Bytes(text))?)
    }

    fn id_of(&self, value: Value<'_>) -> Option<KeyspaceId> {
        match self.vindex.function()?.map(&[value]) {
            Destination::One(id) => Some(id),
            _ => None,
        }
    }

    /// For an INSERT, the sequence that fills the sharding column.
    pub fn sequence(&self) -> Option<&Sequence> {
        self.sequence.as_ref()
    }

    /// Where the statement has the literal that determines the shard.
    pub fn key_literal(&self, skeleton: &Skeleton) -> Option<Span> {
        Some(skeleton.literals.get(self.decides)?.0)
    }

    /// Where the statement has the table's name.
    pub fn table_name(&self, skeleton: &Skeleton) -> Span {
        let start = skeleton.start(self.segment);
        Span::new(start + self.name.start, start + self.name.end)
    }

    /// Appends the SQL to `out`, with the table name at `name` qualified by `schema`.
    pub fn write(&self, sql: &[u8], name: Span, schema: &str, out: &mut Vec<u8>) {
        out.reserve(sql.len() + schema.len() + "``.``".len());
        out.extend_from_slice(&sql[..name.start]);
        push_quoted(schema.as_bytes(), out);
        out.push(b'.');
        push_quoted(&self.table, out);
        out.extend_from_slice(&sql[name.end..]);
    }
}

/// The syntax node of the value that the statement gives `column`, if there is exactly one such value.
fn deciding(statement: &Statement<'_>, table: &RoutedTable<'_>, column: &str) -> Option<NodeId> {
    if let NodeKind::Insert { .. } = statement.kind() {
        let given = InsertRows::of(statement, table).ok()??;
        let [row] = &given.rows[..] else {
            return None;
        };
        return match given.value(row, column) {
            insert_rows::Value::Given(node) => Some(node),
            insert_rows::Value::Default(_) => None,
        };
    }
    let mut told = facts(statement, table.id, column).map(|it| it.value);
    match (told.next(), told.next()) {
        (Some(Told::Constant(node)), None) => Some(node),
        _ => None,
    }
}

/// The index of a node among the skeleton's literals.
fn literal(tree: &Tree, node: NodeId, skeleton: &Skeleton) -> Option<usize> {
    let node = tree.bare(node);
    let is_one = matches!(
        tree.kind(node),
        NodeKind::Literal(Literal::Number | Literal::Text)
    );
    let span = tree.span(node);
    let mut all = skeleton.literals.iter();
    all.position(|(literal, _)| is_one && *literal == span)
}

/// Whether the statement writes sharding or lookup columns, so that its other literals affect the plan too.
fn changes_keys(statement: &Statement<'_>, used: &RoutedTable<'_>, table: &CompiledTable) -> bool {
    let Statement { tree, sql, .. } = statement;
    let root = tree.root();
    match tree.kind(root) {
        NodeKind::Query => false,
        NodeKind::Update { .. } => {
            let changes = tree.items(root, NodeKind::Assignments);
            let columns = changes.filter_map(|it| tree.children(tree.children(it).next()?).last());
            let mut names = columns.map(|it| tree.span(it).name_of(sql));
            names.any(|name| {
                let mut keys = table.vindexes.iter().flat_map(|it| &it.columns);
                keys.any(|it| it.eq_ignore_case(&name))
            })
        }
        // Deleted rows may have entries in lookup tables.
        NodeKind::Delete { .. } => table.vindexes.len() > 1,
        // REPLACE is excluded: it may have to check other shards.
        NodeKind::Insert { replace: false, .. } => match &table.vindexes[..] {
            [only] => used
                .sequence(statement)
                .is_some_and(|(_, column)| !only.columns.contains(&column)),
            _ => true,
        },
        _ => true,
    }
}

/// Whether the router may have to enforce keys for such a statement, with other literals or in another session.
fn has_key_duties(statement: &Statement<'_>, used: &RoutedTable<'_>) -> bool {
    let Some(table) = KeyedTable::of(statement, used) else {
        return false;
    };
    let events = match statement.kind() {
        NodeKind::Query => return false,
        NodeKind::Insert { .. } => {
            let changes = statement
                .tree
                .items(statement.tree.root(), NodeKind::OnDuplicate);
            let names =
                changes.filter_map(|it| statement.column_name(statement.tree.children(it).next()?));
            let names = Vec::from_iter(names.map(|it| String::from_utf8_lossy(&it).into_owned()));
            vec![Event::Insert, Event::Update(names)]
        }
        _ => vec![Event::of(statement, used)],
    };
    let has_keys = table
        .keys()
        .is_ok_and(|it| !it.foreign.is_empty() || !it.referencing.is_empty());
    let has_duties = |it: &Event| !Duties::of(&table, it).is_ok_and(|it| it.is_empty());
    has_keys && !key_checks::are_on(statement) || events.iter().any(has_duties)
}

/// The router checks such a function each time, because it may use tables.
fn calls_stored_function(statement: &Statement<'_>) -> bool {
    let tree = statement.tree;
    let calls = tree
        .descendants(tree.root())
        .filter(|it| matches!(tree.kind(*it), NodeKind::Call { .. }));
    calls
        .filter_map(|it| tree.children(it).next())
        .any(|name| !is_builtin(statement.text(name)))
}
