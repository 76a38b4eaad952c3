//! Parses the FROM clause: tables, derived tables, all forms of joins, and parentheses.

use super::TABLES_MAX;
use super::error::Problem;
use super::node::{JoinKind, NodeId, NodeKind};
use super::parser::{Children, Parser, Step};
use super::token::{Sign, What};
use super::tree::{id_of, link_of};
use super::word::{Use, Word};
use crate::token::TokenKind;

impl Parser<'_> {
    /// All that stands behind FROM.
    pub fn tables(&mut self) -> Step {
        let around = std::mem::take(&mut self.tables);
        let from = self.list(NodeKind::From, Self::table_reference)?;
        self.tables = around;
        Ok(from)
    }

    /// One item of a FROM list, with all that is joined to it.
    pub fn table_reference(&mut self) -> Step {
        self.nested(|parser| parser.joined_tables(None))
    }

    /// ON and USING belong to the last join that has none yet. Inner joins that never get one hang on the left.
    fn joined_tables(&mut self, first: Option<NodeId>) -> Step {
        let first = match first {
            Some(first) => first,
            None => self.table_factor()?,
        };
        let mut tables = vec![first];
        let mut waiting: Vec<JoinKind> = Vec::new();
        loop {
            if matches!(self.word(), Word::On | Word::Using) && !waiting.is_empty() {
                let condition = self.join_condition()?;
                self.join_last(&mut tables, &mut waiting, Some(condition))?;
                continue;
            }
            let Some(kind) = self.join_kind()? else {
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
            return self.expected("ON or USING");
        }
        while !waiting.is_empty() {
            self.join_leftmost(&mut tables, &mut waiting)?;
        }
        Ok(tables[0])
    }

    /// Joins the last two tables.
    fn join_last(
        &mut self,
        tables: &mut Vec<NodeId>,
        waiting: &mut Vec<JoinKind>,
        condition: Option<NodeId>,
    ) -> Step<()> {
        let (Some(right), Some(left), Some(kind)) = (tables.pop(), tables.pop(), waiting.pop())
        else {
            return self.expected("a table");
        };
        let start = self.start_of(left);
        let mut children = self.siblings(&[left, right]);
        self.add_some(&mut children, condition);
        tables.push(self.finish(NodeKind::Join(kind), start, children)?);
        Ok(())
    }

    /// `a JOIN b LEFT JOIN c ON ..` is `(a JOIN b) LEFT JOIN c ON ..`: the last table but one goes into the leftmost place
    /// of the last one, so that the condition sees it.
    fn join_leftmost(&mut self, tables: &mut Vec<NodeId>, waiting: &mut Vec<JoinKind>) -> Step<()> {
        let (Some(right), Some(left), Some(kind)) = (tables.pop(), tables.pop(), waiting.pop())
        else {
            return self.expected("a table");
        };
        let start = self.start_of(left);
        let mut above: Vec<NodeId> = Vec::new();
        let mut place = right;
        while let NodeKind::Join(_) = self.nodes[place.0 as usize].kind
            && let Some(first) = self.nodes[place.0 as usize].first_child
        {
            above.push(place);
            place = id_of(first);
        }
        let behind = self.nodes[place.0 as usize].next_sibling.take();
        let children = self.siblings(&[left, place]);
        let end = self.nodes[place.0 as usize].end;
        let mut joined = self.finish(NodeKind::Join(kind), start, children)?;
        self.nodes[joined.0 as usize].end = end;
        self.nodes[joined.0 as usize].next_sibling = behind;
        while let Some(join) = above.pop() {
            let height = self.nodes[joined.0 as usize].height;
            let node = &mut self.nodes[join.0 as usize];
            node.first_child = link_of(joined);
            node.start = start;
            node.height = node.height.max(height + 1);
            joined = join;
        }
        self.check_height(joined)?;
        tables.push(joined);
        Ok(())
    }

    fn join_kind(&mut self) -> Step<Option<JoinKind>> {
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

    fn join_condition(&mut self) -> Step {
        let start = self.here();
        if self.accept(Word::On) {
            let condition = self.expression()?;
            return self.wrap(NodeKind::On, start, condition);
        }
        self.step();
        let using = self.list_in_parentheses(NodeKind::Using, false, Self::name)?;
        self.reach(using, start);
        Ok(using)
    }

    fn table_factor(&mut self) -> Step {
        self.tables += 1;
        if self.tables > TABLES_MAX {
            return self.fail(Problem::TooManyTables);
        }
        match self.what() {
            What::Sign(Sign::Open) => {
                let start = self.here();
                let inner = self.nested(Self::tables_in_parentheses)?;
                match self.nodes[inner.0 as usize].kind {
                    NodeKind::Subquery => self.derived(start, inner, false),
                    _ => Ok(inner),
                }
            }
            What::Sign(Sign::OpenBrace) => {
                let start = self.here();
                self.step();
                self.expect(Word::Oj, "OJ")?;
                let inner = self.table_reference()?;
                if !self.accept_sign(Sign::CloseBrace) {
                    return self.expected("}");
                }
                self.wrap(NodeKind::Tables, start, inner)
            }
            What::Word(Word::Lateral) => {
                let start = self.here();
                self.step();
                let subquery = self.subquery()?;
                self.derived(start, subquery, true)
            }
            What::Word(Word::JsonTable) => self.json_table(),
            _ => self.table(),
        }
    }

    /// `(SELECT ..)`, or tables that belong together. Which of them it is shows only behind the inner parentheses.
    fn tables_in_parentheses(&mut self) -> Step {
        let start = self.here();
        self.open()?;
        if self.begins_query() {
            let query = self.query()?;
            return self.close_subquery(start, query);
        }
        let mut first = None;
        if self.is_sign(Sign::Open) {
            let start_of_inner = self.here();
            let inner = self.nested(Self::tables_in_parentheses)?;
            let is_query = self.nodes[inner.0 as usize].kind == NodeKind::Subquery;
            if is_query && (self.is_sign(Sign::Close) || self.continues_query()) {
                let query = self.query_from(inner, None)?;
                return self.close_subquery(start, query);
            }
            first = Some(match is_query {
                true => self.derived(start_of_inner, inner, false)?,
                false => inner,
            });
        }
        let mut children = Children::default();
        loop {
            let table = self.nested(|parser| parser.joined_tables(first.take()))?;
            self.add(&mut children, table);
            if !self.accept_sign(Sign::Comma) {
                break;
            }
        }
        self.close()?;
        self.finish(NodeKind::Tables, start, children)
    }

    fn derived(&mut self, start: u32, subquery: NodeId, lateral: bool) -> Step {
        let mut children = self.siblings(&[subquery]);
        let alias = self.table_alias()?;
        self.add_some(&mut children, alias);
        let columns = self.column_names()?;
        self.add_some(&mut children, columns);
        self.finish(NodeKind::Derived { lateral }, start, children)
    }

    /// Only the first argument reads anything; the columns are constants.
    fn json_table(&mut self) -> Step {
        let start = self.here();
        self.step();
        self.open()?;
        let value = self.expression()?;
        self.comma()?;
        let mut depth = 1;
        while depth > 0 {
            match self.what() {
                What::End => return self.expected(")"),
                What::Sign(Sign::Open) => depth += 1,
                What::Sign(Sign::Close) => depth -= 1,
                _ => {}
            }
            self.step();
        }
        let opaque = self.wrap(NodeKind::Opaque, start, value)?;
        let mut children = self.siblings(&[opaque]);
        let alias = self.table_alias()?;
        self.add_some(&mut children, alias);
        self.finish(NodeKind::TableFunction, start, children)
    }

    /// The name of a table and nothing behind it.
    pub fn table_name(&mut self) -> Step {
        let start = self.here();
        let mut children = Children::default();
        self.path(&mut children, 2)?;
        self.finish(NodeKind::Table, start, children)
    }

    pub fn table(&mut self) -> Step {
        let start = self.here();
        let mut children = Children::default();
        self.path(&mut children, 2)?;
        let partitions = self.partitions()?;
        self.add_some(&mut children, partitions);
        let alias = self.table_alias()?;
        self.add_some(&mut children, alias);
        while matches!(self.word(), Word::Use | Word::Force | Word::Ignore) {
            let hints = self.index_hint()?;
            self.add(&mut children, hints);
        }
        self.finish(NodeKind::Table, start, children)
    }

    pub fn partitions(&mut self) -> Step<Option<NodeId>> {
        let start = self.here();
        if !self.accept(Word::Partition) {
            return Ok(None);
        }
        let names = self.list_in_parentheses(NodeKind::Partitions, false, Self::name)?;
        self.reach(names, start);
        Ok(Some(names))
    }

    pub fn table_alias(&mut self) -> Step<Option<NodeId>> {
        let start = self.here();
        if !self.accept(Word::As) {
            if !self.is_name() {
                return Ok(None);
            }
            self.refuse_new_clause()?;
        }
        let name = self.name()?;
        self.wrap(NodeKind::Alias, start, name).map(Some)
    }

    /// Words that only new servers reserve are aliases, unless something follows that no alias has behind it.
    fn refuse_new_clause(&mut self) -> Step<()> {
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
        match is_alias {
            true => Ok(()),
            false => self.unsupported(name),
        }
    }

    /// `USE INDEX FOR JOIN (a, b)`
    fn index_hint(&mut self) -> Step {
        let start = self.here();
        self.step();
        let mut kind = NodeKind::IndexHints;
        if self.text(self.token()).eq_ignore_ascii_case(b"vindex") {
            kind = NodeKind::VindexHints;
            self.step();
        } else if !self.accept(Word::Index) {
            self.expect(Word::Key, "INDEX")?;
        }
        if self.accept(Word::For) && !self.accept(Word::Join) {
            if !self.accept(Word::Order) {
                self.expect(Word::Group, "JOIN, ORDER BY or GROUP BY")?;
            }
            self.expect(Word::By, "BY")?;
        }
        self.open()?;
        // PRIMARY is reserved, and an index.
        while matches!(
            self.what(),
            What::Word(_) | What::Plain(TokenKind::QuotedName)
        ) {
            self.step();
            if !self.accept_sign(Sign::Comma) {
                break;
            }
        }
        self.close()?;
        self.finish(kind, start, Children::default())
    }
}
