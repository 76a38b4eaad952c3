//! Parses expressions, with one function for each precedence level of MySQL's grammar, lowest first. Each level also
//! has a `_from` function, which continues after a first operand that has already been parsed.

use super::cursor::{Cursor, Parsed};
use super::node::{NodeId, NodeKind, Operator, Prefix, Test};
use super::parser::Parser;
use super::token::{Sign, What};
use super::word::Word;

/// The precedence of an operator. A larger number binds more tightly.
type Power = u8;

impl Parser<'_> {
    pub fn expression(&mut self) -> Parsed {
        self.nested(|parser| {
            let left = parser.condition()?;
            parser.logic(left, 0)
        })
    }

    /// Parses the rest of an expression whose first operand was read already.
    pub fn expression_from(&mut self, left: NodeId) -> Parsed {
        let left = self.collated(left)?;
        let left = self.concatenation_from(left)?;
        let left = self.arithmetic_from(left, 0)?;
        let left = self.predicate_from(left)?;
        let left = self.comparison_from(left)?;
        self.logic(left, 0)
    }

    fn logic(&mut self, left: NodeId, above: Power) -> Parsed {
        let mut left = left;
        while let Some((operator, power)) = self.cursor.logical_operator()
            && power > above
        {
            left = self.chain(left, operator, |parser| {
                let right = parser.condition()?;
                parser.logic(right, power)
            })?;
        }
        Ok(left)
    }

    /// Parses all operands that follow `left` with the same operator, as one node.
    fn chain(
        &mut self,
        left: NodeId,
        operator: Operator,
        mut operand: impl FnMut(&mut Self) -> Parsed,
    ) -> Parsed {
        let start = self.nodes[left].start;
        let mut children = self.nodes.siblings(&[left]);
        loop {
            self.cursor.step();
            self.child(&mut children, &mut operand)?;
            let goes_on = operator.is_chained()
                && (self.cursor.logical_operator().map(|it| it.0) == Some(operator)
                    || self.cursor.arithmetic_operator().map(|it| it.0) == Some(operator)
                    || operator == Operator::Concat && self.cursor.is_concatenation());
            if !goes_on {
                return self.finish(NodeKind::Operator(operator), start, children);
            }
        }
    }

    /// Parses an operand of AND, OR or XOR.
    pub fn condition(&mut self) -> Parsed {
        let start = self.cursor.here();
        if !self.cursor.modes.high_not_precedence && self.cursor.accept(Word::Not) {
            let inner = self.nested(Self::condition)?;
            return self.wrap(NodeKind::Prefix(Prefix::Not), start, inner);
        }
        let left = self.predicate()?;
        self.comparison_from(left)
    }

    fn comparison_from(&mut self, left: NodeId) -> Parsed {
        let mut left = left;
        loop {
            let start = self.nodes[left].start;
            if self.cursor.word() == Word::Is {
                let (kind, is_last) = self.cursor.test()?;
                left = self.wrap(kind, start, left)?;
                if is_last {
                    return Ok(left);
                }
                continue;
            }
            let What::Sign(sign) = self.cursor.what() else {
                return Ok(left);
            };
            let operator = match sign {
                Sign::Equal => Operator::Equal,
                Sign::NullSafeEqual => Operator::NullSafeEqual,
                Sign::NotEqual => Operator::NotEqual,
                Sign::Less => Operator::Less,
                Sign::LessEqual => Operator::LessEqual,
                Sign::Greater => Operator::Greater,
                Sign::GreaterEqual => Operator::GreaterEqual,
                _ => return Ok(left),
            };
            self.cursor.step();
            let right = match (self.cursor.word(), self.cursor.what_at(1)) {
                (Word::All | Word::Any | Word::Some, What::Sign(Sign::Open)) => {
                    self.quantified()?
                }
                _ => self.predicate()?,
            };
            let children = self.nodes.siblings(&[left, right]);
            left = self.finish(NodeKind::Operator(operator), start, children)?;
        }
    }

    fn quantified(&mut self) -> Parsed {
        let start = self.cursor.here();
        let all = self.cursor.word() == Word::All;
        self.cursor.step();
        let subquery = self.subquery()?;
        self.wrap(NodeKind::Quantified { all }, start, subquery)
    }

    fn predicate(&mut self) -> Parsed {
        let left = self.arithmetic(0)?;
        self.predicate_from(left)
    }

    /// Parses at most one IN, BETWEEN, LIKE or similar operator after `left`, because they cannot be chained.
    fn predicate_from(&mut self, left: NodeId) -> Parsed {
        let start = self.nodes[left].start;
        let negated = self.cursor.word() == Word::Not
            && matches!(
                self.cursor.word_at(1),
                Word::In | Word::Between | Word::Like | Word::Regexp | Word::Rlike
            );
        if negated {
            self.cursor.step();
        }
        let mut children = self.nodes.siblings(&[left]);
        let kind = match self.cursor.word() {
            Word::In => {
                self.cursor.step();
                self.child(&mut children, Self::in_list)?;
                NodeKind::In { negated }
            }
            Word::Between => {
                self.cursor.step();
                let low = self.arithmetic(0)?;
                self.nodes.add(&mut children, low);
                self.cursor.expect(Word::And, "AND")?;
                let high = self.nested(Self::predicate)?;
                self.nodes.add(&mut children, high);
                NodeKind::Between { negated }
            }
            Word::Like => {
                self.cursor.step();
                self.child(&mut children, Self::concatenation)?;
                if self.cursor.accept(Word::Escape) {
                    self.child(&mut children, Self::concatenation)?;
                }
                NodeKind::Like { negated }
            }
            Word::Regexp | Word::Rlike => {
                self.cursor.step();
                let pattern = self.arithmetic(0)?;
                self.nodes.add(&mut children, pattern);
                NodeKind::Regexp { negated }
            }
            Word::Member => {
                self.cursor.step();
                self.cursor.accept(Word::Of);
                self.cursor.open()?;
                self.child(&mut children, Self::concatenation)?;
                self.cursor.close()?;
                NodeKind::MemberOf
            }
            Word::Sounds if self.cursor.word_at(1) == Word::Like => {
                self.cursor.step();
                self.cursor.step();
                let right = self.arithmetic(0)?;
                self.nodes.add(&mut children, right);
                NodeKind::SoundsLike
            }
            _ => return Ok(left),
        };
        self.finish(kind, start, children)
    }

    fn in_list(&mut self) -> Parsed {
        let list = self.parenthesised()?;
        let node = &mut self.nodes[list];
        if matches!(node.kind, NodeKind::Parentheses | NodeKind::Row) {
            node.kind = NodeKind::List;
        }
        Ok(list)
    }

    pub fn arithmetic(&mut self, above: Power) -> Parsed {
        let left = self.concatenation()?;
        self.arithmetic_from(left, above)
    }

    fn arithmetic_from(&mut self, left: NodeId, above: Power) -> Parsed {
        let mut left = left;
        while let Some((operator, power)) = self.cursor.arithmetic_operator()
            && power > above
        {
            let takes_interval = matches!(operator, Operator::Add | Operator::Subtract);
            left = self.chain(left, operator, |parser| {
                if !takes_interval || parser.cursor.word() != Word::Interval {
                    return parser.arithmetic(power);
                }
                let right = parser.interval_alone()?;
                if parser.nodes[right].kind == NodeKind::Interval {
                    return Ok(right);
                }
                let right = parser.collated(right)?;
                let right = parser.concatenation_from(right)?;
                parser.arithmetic_from(right, power)
            })?;
        }
        Ok(left)
    }

    /// `||` under PIPES_AS_CONCAT binds tighter than all arithmetic.
    fn concatenation(&mut self) -> Parsed {
        let left = self.operand()?;
        self.concatenation_from(left)
    }

    fn concatenation_from(&mut self, left: NodeId) -> Parsed {
        if !self.cursor.is_concatenation() {
            return Ok(left);
        }
        self.chain(left, Operator::Concat, Self::operand)
    }

    pub fn operand(&mut self) -> Parsed {
        let prefix = match self.cursor.what() {
            What::Sign(Sign::Minus) => Prefix::Minus,
            What::Sign(Sign::Plus) => Prefix::Plus,
            What::Sign(Sign::Tilde) => Prefix::BitNot,
            What::Sign(Sign::Bang | Sign::Bangs) => Prefix::Not,
            What::Word(Word::Binary) => Prefix::Binary,
            What::Word(Word::Not) if self.cursor.modes.high_not_precedence => Prefix::Not,
            _ => {
                let primary = self.primary()?;
                return self.collated(primary);
            }
        };
        let start = self.cursor.here();
        self.cursor.step();
        let inner = self.nested(Self::operand)?;
        self.wrap(NodeKind::Prefix(prefix), start, inner)
    }

    pub fn collated(&mut self, value: NodeId) -> Parsed {
        let mut value = value;
        while self.cursor.accept(Word::Collate) {
            let name = self.name_or_text()?;
            let start = self.nodes[value].start;
            let children = self.nodes.siblings(&[value, name]);
            value = self.finish(NodeKind::Collate, start, children)?;
        }
        Ok(value)
    }
}

impl Cursor<'_> {
    fn logical_operator(&self) -> Option<(Operator, Power)> {
        Some(match self.what() {
            What::Word(Word::Or) => (Operator::Or, 1),
            What::Sign(Sign::Pipes) if !self.modes.pipes_as_concat => (Operator::Or, 1),
            What::Word(Word::Xor) => (Operator::Xor, 2),
            What::Word(Word::And) | What::Sign(Sign::Ampersands) => (Operator::And, 3),
            _ => return None,
        })
    }

    /// Parses `IS ..`. The flag is true if no comparison may follow: only IS NULL can be a comparison's operand.
    fn test(&mut self) -> Parsed<(NodeKind, bool)> {
        self.step();
        let negated = self.accept(Word::Not);
        let test = match self.word() {
            Word::Null => Test::Null,
            Word::True => Test::True,
            Word::False => Test::False,
            Word::Unknown => Test::Unknown,
            _ => return self.expected("NULL, TRUE, FALSE or UNKNOWN"),
        };
        self.step();
        Ok((NodeKind::Is { test, negated }, test != Test::Null))
    }

    fn arithmetic_operator(&self) -> Option<(Operator, Power)> {
        Some(match self.what() {
            What::Sign(sign) => match sign {
                Sign::Pipe => (Operator::BitOr, 1),
                Sign::Ampersand => (Operator::BitAnd, 2),
                Sign::ShiftLeft => (Operator::ShiftLeft, 3),
                Sign::ShiftRight => (Operator::ShiftRight, 3),
                Sign::Plus => (Operator::Add, 4),
                Sign::Minus => (Operator::Subtract, 4),
                Sign::Star => (Operator::Multiply, 5),
                Sign::Slash => (Operator::Divide, 5),
                Sign::Percent => (Operator::Modulo, 5),
                Sign::Caret => (Operator::BitXor, 6),
                _ => return None,
            },
            What::Word(Word::Div) => (Operator::DivideWhole, 5),
            What::Word(Word::Mod) => (Operator::Modulo, 5),
            _ => return None,
        })
    }

    fn is_concatenation(&self) -> bool {
        self.modes.pipes_as_concat && self.is_sign(Sign::Pipes)
    }
}
