//! Parses OVER, WINDOW and window specifications.

use super::builder::Children;
use super::cursor::Parsed;
use super::node::{NodeId, NodeKind};
use super::parser::Parser;
use super::token::{Sign, What};
use super::word::Word;
use crate::token::TokenKind;

impl Parser<'_> {
    /// Parses the window after `f(..) OVER`.
    pub fn over(&mut self, call: NodeId) -> Parsed {
        let start = self.nodes[call].start;
        let window = if self.cursor.is_sign(Sign::Open) {
            self.window()?
        } else {
            self.name()?
        };
        let children = self.nodes.siblings(&[call, window]);
        self.finish(NodeKind::Over, start, children)
    }

    pub fn windows(&mut self) -> Parsed<Option<NodeId>> {
        let start = self.cursor.here();
        if !self.cursor.accept(Word::Window) {
            return Ok(None);
        }
        let windows = self.list(NodeKind::Windows, |parser| {
            let start = parser.cursor.here();
            let name = parser.name()?;
            parser.cursor.expect(Word::As, "AS")?;
            let window = parser.window()?;
            let children = parser.nodes.siblings(&[name, window]);
            parser.finish(NodeKind::NamedWindow, start, children)
        })?;
        self.reach(windows, start);
        Ok(Some(windows))
    }

    fn window(&mut self) -> Parsed {
        let start = self.cursor.here();
        self.cursor.open()?;
        let mut children = Children::default();
        if self.cursor.is_name() {
            self.child(&mut children, Self::name)?;
        }
        let start_of_partition = self.cursor.here();
        if self.cursor.accept(Word::Partition) {
            self.cursor.expect(Word::By, "BY")?;
            let partition = self.list(NodeKind::PartitionBy, Self::expression)?;
            self.reach(partition, start_of_partition);
            self.nodes.add(&mut children, partition);
        }
        self.child(&mut children, Self::order_by)?;
        if matches!(self.cursor.word(), Word::Rows | Word::Range | Word::Groups) {
            self.child(&mut children, Self::frame)?;
        }
        self.cursor.close()?;
        self.finish(NodeKind::Window, start, children)
    }

    /// Parses a window frame such as `ROWS BETWEEN 1 PRECEDING AND CURRENT ROW`.
    fn frame(&mut self) -> Parsed {
        let start = self.cursor.here();
        self.cursor.step();
        let mut children = Children::default();
        let is_range = self.cursor.accept(Word::Between);
        self.bound(&mut children)?;
        if is_range {
            self.cursor.expect(Word::And, "AND")?;
            self.bound(&mut children)?;
        }
        self.finish(NodeKind::Frame, start, children)
    }

    fn bound(&mut self, children: &mut Children) -> Parsed<()> {
        if self.cursor.accept_both(Word::Current, Word::Row) {
            return Ok(());
        }
        if !self.cursor.accept(Word::Unbounded) {
            let distance = match self.cursor.what() {
                What::Word(Word::Interval) => self.interval_alone()?,
                What::Plain(TokenKind::Number) | What::Plain(TokenKind::Placeholder) => {
                    self.primary()?
                }
                _ => return self.cursor.expected("a window frame boundary"),
            };
            self.nodes.add(children, distance);
        }
        match self.cursor.word() {
            Word::Preceding | Word::Following => self.cursor.step(),
            _ => return self.cursor.expected("PRECEDING or FOLLOWING"),
        };
        Ok(())
    }
}
