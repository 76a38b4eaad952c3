//! Parses OVER, WINDOW and window specifications.

use super::node::{NodeId, NodeKind};
use super::parser::{Children, Parser, Step};
use super::token::{Sign, What};
use super::word::Word;
use crate::token::TokenKind;

impl Parser<'_> {
    /// Behind `f(..) OVER`.
    pub fn over(&mut self, call: NodeId) -> Step {
        let start = self.start_of(call);
        let window = match self.is_sign(Sign::Open) {
            true => self.window()?,
            false => self.name()?,
        };
        let children = self.siblings(&[call, window]);
        self.finish(NodeKind::Over, start, children)
    }

    pub fn windows(&mut self) -> Step<Option<NodeId>> {
        let start = self.here();
        if !self.accept(Word::Window) {
            return Ok(None);
        }
        let windows = self.list(NodeKind::Windows, |parser| {
            let start = parser.here();
            let name = parser.name()?;
            parser.expect(Word::As, "AS")?;
            let window = parser.window()?;
            let children = parser.siblings(&[name, window]);
            parser.finish(NodeKind::NamedWindow, start, children)
        })?;
        self.reach(windows, start);
        Ok(Some(windows))
    }

    fn window(&mut self) -> Step {
        let start = self.here();
        self.open()?;
        let mut children = Children::default();
        if self.is_name() {
            let name = self.name()?;
            self.add(&mut children, name);
        }
        let start_of_partition = self.here();
        if self.accept(Word::Partition) {
            self.expect(Word::By, "BY")?;
            let partition = self.list(NodeKind::PartitionBy, Self::expression)?;
            self.reach(partition, start_of_partition);
            self.add(&mut children, partition);
        }
        let order = self.order_by()?;
        self.add_some(&mut children, order);
        if matches!(self.word(), Word::Rows | Word::Range | Word::Groups) {
            let frame = self.frame()?;
            self.add(&mut children, frame);
        }
        self.close()?;
        self.finish(NodeKind::Window, start, children)
    }

    /// `ROWS BETWEEN 1 PRECEDING AND CURRENT ROW`
    fn frame(&mut self) -> Step {
        let start = self.here();
        self.step();
        let mut children = Children::default();
        let is_range = self.accept(Word::Between);
        self.bound(&mut children)?;
        if is_range {
            self.expect(Word::And, "AND")?;
            self.bound(&mut children)?;
        }
        self.finish(NodeKind::Frame, start, children)
    }

    fn bound(&mut self, children: &mut Children) -> Step<()> {
        if self.accept_both(Word::Current, Word::Row) {
            return Ok(());
        }
        if !self.accept(Word::Unbounded) {
            let distance = match self.what() {
                What::Word(Word::Interval) => self.interval_alone()?,
                What::Plain(TokenKind::Number) | What::Plain(TokenKind::Placeholder) => {
                    self.primary()?
                }
                _ => return self.expected("a window frame boundary"),
            };
            self.add(children, distance);
        }
        match self.word() {
            Word::Preceding | Word::Following => self.step(),
            _ => return self.expected("PRECEDING or FOLLOWING"),
        };
        Ok(())
    }
}
