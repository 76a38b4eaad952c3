//! Parses the FROM clause: tables, derived tables, all forms of joins, and parentheses.

use super::builder::Children;
use super::cursor::{Cursor, Parsed};
use super::error::Problem;
use super::node::{JoinKind, NodeId, NodeKind};
use super::parser::Parser;
use super::token::{Sign, What};
use super::tree::{id_of, link_of};
use super::word::{Use, Word};
use super::{HEIGHT_MAX, TABLES_MAX};
use crate::token::TokenKind;

impl Parser<'_> {
    /// Parses the table list after FROM.
    pub fn tables(&mut self) -> Parsed {
        let around = std::mem::take(&mut self.tables);
        let from = self.list(NodeKind::From, Self::table_reference)?;
        self.tables = around;
        Ok(from)
    }

    /// Parses one item of a FROM list, with all tables joined to it.
    pub fn table_reference(&mut self) -> Parsed {
        self.nested(|parser| parser.joined_tables(None))
    }

    /// Parses a chain of joins. An ON or USING belongs to the latest join that has no condition yet. Inner joins
    /// without a condition are left-associative.
    fn joined_tables(&mut self, first: Option<NodeId>) -> Parsed {
        let first = match first {
            Some(first) => first,
            None => self.table_factor()?,
        };
        let mut tables = vec![first];
        let mut waiting: Vec<JoinKind> = Vec::new();
        loop {
            if matches!(self.cursor.word(), Word::On | Word::Using) && !waiting.is_empty() {
                let condition = self.join_condition()?;
                self.join_last(&mut tables, &mut waiting, Some(condition))?;
                continue;
            }
            let Some(kind) = self.cursor.join_kind()? else {
                break;
            };
            waiting.push(kind);
            let right = self.table_factor()?;
            tables.push(right);
            if matches!(
                kind,
                JoinKind::Natural | JoinKind::NaturalLeft | JoinKind::NaturalRight
            ) {
                self.join_last(&mut tables, &mut waiting, None)?;
            }
        }
        if waiting
            .iter()
            .any(|kind| matches!(kind, JoinKind::Left | JoinKind::Right))
        {
            return self.cursor.expected("ON or USING");
        }
        while !waiting.is_empty() {
            self.join_leftmost(&mut tables, &mut waiting)?;
        }
        Ok(tables[0])
    }

    fn join_last(
        &mut self,
        tables: &mut Vec<NodeId>,
        waiting: &mut Vec<JoinKind>,
        condition: Option<NodeId>,
    ) -> Parsed<()> {
        let (Some(right), Some(left), Some(kind)) = (tables.pop(), tables.pop(), waiting.pop())
        else {
            return self.cursor.expected("a table");
        };
        let start = self.nodes[left].start;
        let mut children = self.nodes.siblings(&[left, right]);
        self.nodes.add(&mut children, condition);
        tables.push(self.finish(NodeKind::Join(kind), start, children)?);
        Ok(())
    }

    /// Groups `a JOIN b LEFT JOIN c ON ..` as `(a JOIN b) LEFT JOIN c ON ..`: the second-last table is joined to the
    /// leftmost table of the last join, so that the condition can refer to it.
    fn join_leftmost(
        &mut self,
        tables: &mut Vec<NodeId>,
        waiting: &mut Vec<JoinKind>,
    ) -> Parsed<()> {
        let (Some(right), Some(left), Some(kind)) = (tables.pop(), tables.pop(), waiting.pop())
        else {
            return self.cursor.expected("a table");
        };
        let start = self.nodes[left].start;
        let mut above: Vec<NodeId> = Vec::new();
        let mut place = right;
        while let NodeKind::Join(_) = self.nodes[place].kind
            && let Some(first) = self.nodes[place].first_child
        {
            above.push(place);
            place = id_of(first);
        }
        let behind = self.nodes[place].next_sibling.take();
        let children = self.nodes.siblings(&[left, place]);
        let end = self.nodes[place].end;
        let mut joined = self.finish(NodeKind::Join(kind), start, children)?;
        self.nodes[joined].end = end;
        self.nodes[joined].next_sibling = behind;
        while let Some(join) = above.pop() {
            let height = self.nodes[joined].height;
            let node = &mut self.nodes[join];
            node.first_child = link_of(joined);
            node.start = start;
            node.height = node.height.max(height + 1);
            joined = join;
        }
        if usize::from(self.nodes[joined].height) > HEIGHT_MAX {
            return self.cursor.fail(Problem::TooDeep);
        }
        tables.push(joined);
        Ok(())
    }

    fn join_condition(&mut self) -> Parsed {
        let start = self.cursor.here();
        if self.cursor.accept(Word::On) {
            let condition = self.expression()?;
            return self.wrap(NodeKind::On, start, condition);
        }
        self.cursor.step();
        let using = self.list_in_parentheses(NodeKind::Using, false, Self::name)?;
        self.reach(using, start);
        Ok(using)
    }

    fn table_factor(&mut self) -> Parsed {
        self.tables += 1;
        if self.tables > TABLES_MAX {
            return self.cursor.fail(Problem::TooManyTables);
        }
        match self.cursor.what() {
            What::Sign(Sign::Open) => {
                let start = self.cursor.here();
                let inner = self.nested(Self::tables_in_parentheses)?;
                match self.nodes[inner].kind {
                    NodeKind::Subquery => self.derived(start, inner, false),
                    _ => Ok(inner),
                }
            }
            What::Sign(Sign::OpenBrace) => {
                let start = self.cursor.here();
                self.cursor.step();
                self.cursor.expect(Word::Oj, "OJ")?;
                let inner = self.table_reference()?;
                if !self.cursor.accept_sign(Sign::CloseBrace) {
                    return self.cursor.expected("}");
                }
                self.wrap(NodeKind::Tables, start, inner)
            }
            What::Word(Word::Lateral) => {
                let start = self.cursor.here();
                self.cursor.step();
                let subquery = self.subquery()?;
                self.derived(start, subquery, true)
            }
            What::Word(Word::JsonTable) => self.json_table(),
            _ => self.table(),
        }
    }

    /// Parses `(SELECT ..)` or a table list in parentheses. After `((`, only later tokens tell which it is.
    fn tables_in_parentheses(&mut self) -> Parsed {
        let start = self.cursor.here();
        self.cursor.open()?;
        if self.cursor.begins_query() {
            let query = self.query()?;
            return self.close_subquery(start, query);
        }
        let mut first = None;
        if self.cursor.is_sign(Sign::Open) {
            let start_of_inner = self.cursor.here();
            let inner = self.nested(Self::tables_in_parentheses)?;
            let is_query = self.nodes[inner].kind == NodeKind::Subquery;
            if is_query && (self.cursor.is_sign(Sign::Close) || self.cursor.continues_query()) {
                let query = self.query_from(inner, None)?;
                return self.close_subquery(start, query);
            }
            first = Some(if is_query {
                self.derived(start_of_inner, inner, false)?
            } else {
                inner
            });
        }
        let mut children = Children::default();
        loop {
            let table = self.nested(|parser| parser.joined_tables(first.take()))?;
            self.nodes.add(&mut children, table);
            if !self.cursor.accept_sign(Sign::Comma) {
                break;
            }
        }
        self.cursor.close()?;
        self.finish(NodeKind::Tables, start, children)
    }

    fn derived(&mut self, start: u32, subquery: NodeId, lateral: bool) -> Parsed {
        let mut children = self.nodes.siblings(&[subquery]);
        self.child(&mut children, Self::table_alias)?;
        self.child(&mut children, Self::column_names)?;
        self.finish(NodeKind::Derived { lateral }, start, children)
    }

    /// Parses JSON_TABLE. Only its first argument can read columns; the rest is constant, and is skipped.
    fn json_table(&mut self) -> Parsed {
        let start = self.cursor.here();
        self.cursor.step();
        self.cursor.open()?;
        let value = self.expression()?;
        self.cursor.comma()?;
        let mut depth = 1;
        while depth > 0 {
            match self.cursor.what() {
                What::End => return self.cursor.expected(")"),
                What::Sign(Sign::Open) => depth += 1,
                What::Sign(Sign::Close) => depth -= 1,
                _ => {}
            }
            self.cursor.step();
        }
        let opaque = self.wrap(NodeKind::Opaque, start, value)?;
        let mut children = self.nodes.siblings(&[opaque]);
        self.child(&mut children, Self::table_alias)?;
        self.finish(NodeKind::TableFunction, start, children)
    }

    /// Parses a table name without an alias, partitions or hints.
    pub fn table_name(&mut self) -> Parsed {
        let start = self.cursor.here();
        let mut children = Children::default();
        self.path(&mut children, 2)?;
        self.finish(NodeKind::Table, start, children)
    }

    pub fn table(&mut self) -> Parsed {
        let start = self.cursor.here();
        let mut children = Children::default();
        self.path(&mut children, 2)?;
        self.child(&mut children, Self::partitions)?;
        self.child(&mut children, Self::table_alias)?;
        while matches!(self.cursor.word(), Word::Use | Word::Force | Word::Ignore) {
            self.child(&mut children, Self::index_hint)?;
        }
        self.finish(NodeKind::Table, start, children)
    }

    pub fn partitions(&mut self) -> Parsed<Option<NodeId>> {
        let start = self.cursor.here();
        if !self.cursor.accept(Word::Partition) {
            return Ok(None);
        }
        let names = self.list_in_parentheses(NodeKind::Partitions, false, Self::name)?;
        self.reach(names, start);
        Ok(Some(names))
    }

    pub fn table_alias(&mut self) -> Parsed<Option<NodeId>> {
        let start = self.cursor.here();
        if !self.cursor.accept(Word::As) {
            if !self.cursor.is_name() {
                return Ok(None);
            }
            self.cursor.refuse_new_clause()?;
        }
        let name = self.name()?;
        self.wrap(NodeKind::Alias, start, name).map(Some)
    }

    /// Parses an index hint such as `USE INDEX FOR JOIN (a, b)`, or Vitess' `USE VINDEX`.
    fn index_hint(&mut self) -> Parsed {
        let start = self.cursor.here();
        self.cursor.step();
        let mut kind = NodeKind::IndexHints;
        if self
            .cursor
            .text(self.cursor.token())
            .eq_ignore_ascii_case(b"vindex")
        {
            kind = NodeKind::VindexHints;
            self.cursor.step();
        } else if !self.cursor.accept(Word::Index) {
            self.cursor.expect(Word::Key, "INDEX")?;
        }
        if self.cursor.accept(Word::For) && !self.cursor.accept(Word::Join) {
            if !self.cursor.accept(Word::Order) {
                self.cursor
                    .expect(Word::Group, "JOIN, ORDER BY or GROUP BY")?;
            }
            self.cursor.expect(Word::By, "BY")?;
        }
        self.cursor.open()?;
        // Accept any word: PRIMARY is reserved, but is also an index name.
        while matches!(
            self.cursor.what(),
            What::Word(_) | What::Plain(TokenKind::QuotedName)
        ) {
            self.cursor.step();
            if !self.cursor.accept_sign(Sign::Comma) {
                break;
            }
        }
        self.cursor.close()?;
        self.finish(kind, start, Children::default())
    }
}

impl Cursor<'_> {
    fn join_kind(&mut self) -> Parsed<Option<JoinKind>> {
        let kind = match self.word() {
            Word::Join => JoinKind::Inner,
            Word::StraightJoin => JoinKind::Straight,
            Word::Inner | Word::Cross => {
                self.step();
                JoinKind::Inner
            }
            Word::Left | Word::Right => self.outer(JoinKind::Left, JoinKind::Right),
            Word::Natural => {
                self.step();
                match self.word() {
                    Word::Left | Word::Right => {
                        self.outer(JoinKind::NaturalLeft, JoinKind::NaturalRight)
                    }
                    _ => {
                        self.accept(Word::Inner);
                        JoinKind::Natural
                    }
                }
            }
            _ => return Ok(None),
        };
        if kind == JoinKind::Straight {
            self.step();
        } else {
            self.expect(Word::Join, "JOIN")?;
        }
        Ok(Some(kind))
    }

    fn outer(&mut self, left: JoinKind, right: JoinKind) -> JoinKind {
        let kind = match self.word() {
            Word::Right => right,
            _ => left,
        };
        self.step();
        self.accept(Word::Outer);
        kind
    }

    /// Refuses QUALIFY and TABLESAMPLE, which only newer servers reserve, unless the next token shows they are aliases.
    fn refuse_new_clause(&mut self) -> Parsed<()> {
        let name = match self.word() {
            Word::Qualify => "QUALIFY",
            Word::Tablesample => "TABLESAMPLE",
            _ => return Ok(()),
        };
        let is_alias = match self.what_at(1) {
            What::End | What::Sign(Sign::Comma | Sign::Close | Sign::CloseBrace) => true,
            What::Word(word) => word.usage() == Use::Reserved,
            _ => false,
        };
        if is_alias {
            Ok(())
        } else {
            self.unsupported(name)
        }
    }
}
