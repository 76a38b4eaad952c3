//! The nodes of a parse tree. There is one node type, with a kind, a byte range in the SQL, and children in source
//! order. No node holds text.

use crate::token::Span;

/// The place of a node in its tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub(super) u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Node {
    pub kind: NodeKind,
    /// Nodes below this one, on the longest way down.
    pub(super) height: u16,
    pub(super) start: u32,
    pub(super) end: u32,
    pub(super) first_child: Option<Link>,
    pub(super) next_sibling: Option<Link>,
}

/// A [`NodeId`] plus one, so that an optional one takes no more room.
pub(super) type Link = std::num::NonZeroU32;

impl Node {
    pub fn span(&self) -> Span {
        Span::new(self.start as usize, self.end as usize)
    }
}

/// The children are given in brackets, in order, `?` for those that may be missing and `*` for any number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeKind {
    // Statements.
    /// `[With? body OrderBy? Limit? Lock* Into?]`, the body being Select, SetOperation, Values, Table or Subquery
    Query,
    /// `[Hints? Table Columns? (Values | Assignments | Query) RowAlias? OnDuplicate?]`
    Insert {
        replace: bool,
        ignore: bool,
    },
    /// `[With? Hints? From Assignments Where? OrderBy? Limit?]`
    Update {
        ignore: bool,
    },
    /// `[With? Hints? Targets? From Where? OrderBy? Limit?]`; without Targets it deletes from the only table of From
    Delete {
        ignore: bool,
    },

    // Queries.
    /// `[CommonTable*]`
    With {
        recursive: bool,
    },
    /// `[Name Columns? Subquery]`
    CommonTable,
    /// `[Hints? SelectList Into? From? Where? GroupBy? Having? Windows?]`
    Select {
        distinct: bool,
        /// SQL_CALC_FOUND_ROWS
        calculates_rows: bool,
    },
    /// `[body*]`, two and more, from left to right
    SetOperation {
        operator: SetOperator,
        distinct: bool,
    },
    /// `[Row*]`, of a VALUES statement or of INSERT
    Values,
    /// `[(expression | Aliased | Star)*]`
    SelectList,
    /// `[expression Name]`
    Aliased,
    /// `[expression]`: `NEXT 5 VALUES` of a sequence, which routers answer and no server
    NextValues,
    /// `[Name*]`: `*`, `t.*`, `s.t.*`
    Star,
    /// `[expression]`
    Where,
    /// `[expression*]`
    GroupBy {
        rollup: bool,
    },
    /// `[expression]`
    Having,
    /// `[Sort*]`
    OrderBy,
    /// `[expression]`
    Sort {
        descending: bool,
    },
    /// `[expression expression?]`
    Limit {
        /// `LIMIT offset, count` and not `LIMIT count OFFSET offset`
        offset_first: bool,
    },
    /// `[Name*]`, the tables of `OF`
    Lock {
        exclusive: bool,
        /// NOWAIT or SKIP LOCKED
        waits: bool,
    },
    /// `[UserVariable*]` or `[Name*]`; empty for a file
    Into,

    /// `/*+ .. */`, without children
    Hints,

    // Tables.
    /// `[table*]`, joined by commas
    From,
    /// `[left right (On | Using)?]`
    Join(JoinKind),
    /// `[expression]`
    On,
    /// `[Name*]`
    Using,
    /// `[Name Name? Partitions? Alias? IndexHints*]`, partitions and alias in either order: schema and table, or the table alone
    Table,
    /// `[Subquery Alias Columns?]`
    Derived {
        lateral: bool,
    },
    /// `[Opaque Alias]`: JSON_TABLE
    TableFunction,
    /// `[table*]`: what stands in parentheses of its own
    Tables,
    /// `[Name]`
    Alias,
    /// `[Name*]`
    Partitions,
    /// `USE INDEX ..`, without children
    IndexHints,
    /// `USE VINDEX ..` of Vitess, likewise
    VindexHints,
    /// `[Name*]`; of INSERT `[Column*]`
    Columns,

    // Changes.
    /// `[Table*]`, each without alias
    Targets,
    /// `[Assignment*]`
    Assignments,
    /// `[Column expression]`
    Assignment,
    /// `[Name Columns?]`: `AS new(a, b)`
    RowAlias,
    /// `[Assignment*]`
    OnDuplicate,

    // Expressions.
    /// `[Name*]`, up to three: schema, table, column
    Column,
    /// Without children; the quotes belong to its range.
    Name,
    Literal(Literal),
    /// `?`
    Parameter,
    UserVariable,
    SystemVariable,
    /// `DEFAULT` as a value
    Default,
    /// `[expression]`
    Prefix(Prefix),
    /// `[expression*]`: two; more only where [`Operator::is_chained`], from left to right
    Operator(Operator),
    /// `[expression]`
    Is {
        test: Test,
        negated: bool,
    },
    /// `[expression (Subquery | List)]`
    In {
        negated: bool,
    },
    /// `[expression low high]`
    Between {
        negated: bool,
    },
    /// `[expression pattern escape?]`
    Like {
        negated: bool,
    },
    /// `[expression pattern]`
    Regexp {
        negated: bool,
    },
    /// `[expression expression]`
    MemberOf,
    /// `[expression expression]`
    SoundsLike,
    /// `[expression Name]`
    Collate,
    /// `[Subquery]`, on the right of a comparison
    Quantified {
        all: bool,
    },
    /// `[expression]`: parentheses that only group
    Parentheses,
    /// `[Query]`, with its parentheses
    Subquery,
    /// `[Subquery]`
    Exists,
    /// `[expression*]`: `(a, b)`, `ROW(a, b)`, and the rows of VALUES
    Row,
    /// `[expression*]`: the list of IN
    List,
    /// `[Name* expression* ..]`: the function, its arguments, and what else its syntax has
    Call {
        function: Function,
        /// `COUNT(DISTINCT ..)`
        distinct: bool,
    },
    /// `[expression? When* Else?]`
    Case,
    /// `[condition result]`
    When,
    /// `[expression]`
    Else,
    /// `[expression Word]`: `INTERVAL 1 DAY`
    Interval,
    /// `[expression]`: `{d '2020-01-01'}`
    Braces,
    /// `[Call (Name | Window)]`: `f(..) OVER ..`
    Over,
    /// `[NamedWindow*]`
    Windows,
    /// `[Name Window]`
    NamedWindow,
    /// `[Name? PartitionBy? OrderBy? Frame?]`
    Window,
    /// `[expression*]`
    PartitionBy,
    /// `[expression*]`: the bounds that have one
    Frame,
    /// A type, a unit, a character set: a part of a function's syntax that is no value.
    Word,
    /// `[expression*]`: only what it reads is known
    Opaque,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetOperator {
    Union,
    Except,
    Intersect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinKind {
    /// JOIN, INNER JOIN, CROSS JOIN
    Inner,
    /// STRAIGHT_JOIN
    Straight,
    Left,
    Right,
    Natural,
    NaturalLeft,
    NaturalRight,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Literal {
    Number,
    /// One string, as [`crate::string_value`] reads it.
    Text,
    /// `'a' 'b'`, which is one string, or one with its character set before it.
    JoinedText,
    Hex,
    Bit,
    Null,
    True,
    False,
    Date,
    Time,
    Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prefix {
    Not,
    Minus,
    Plus,
    BitNot,
    Binary,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Test {
    Null,
    True,
    False,
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    /// `@a := b`
    Assign,
    Or,
    Xor,
    And,
    Equal,
    NullSafeEqual,
    NotEqual,
    Less,
    LessEqual,
    Greater,
    GreaterEqual,
    BitOr,
    BitAnd,
    ShiftLeft,
    ShiftRight,
    Add,
    Subtract,
    Multiply,
    Divide,
    /// DIV
    DivideWhole,
    Modulo,
    BitXor,
    /// `||` under PIPES_AS_CONCAT
    Concat,
    /// `->`
    Extract,
    /// `->>`
    ExtractText,
}

impl Operator {
    /// Whether several of them in a row are one node: `a - b - c` has three children. It keeps long chains flat.
    pub fn is_chained(self) -> bool {
        use Operator as O;
        matches!(
            self,
            O::Or
                | O::Xor
                | O::And
                | O::BitOr
                | O::BitAnd
                | O::Add
                | O::Subtract
                | O::Multiply
                | O::Concat
        )
    }
}

/// The functions that matter to whoever merges rows of several servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Function {
    Count,
    Sum,
    Avg,
    Min,
    Max,
    BitAnd,
    BitOr,
    BitXor,
    AnyValue,
    GroupConcat,
    /// JSON_ARRAYAGG, JSON_OBJECTAGG, STD and its kin, VARIANCE and its kin, ST_COLLECT
    OtherAggregate,
    /// Those that are nothing without OVER: RANK, LAG, ..
    Window,
    /// `VALUES(column)` in ON DUPLICATE KEY UPDATE
    Values,
    /// Any other, be it the server's or a user's.
    Other,
}

impl Function {
    /// Whether it makes one value of many rows when it has no OVER. ANY_VALUE does not: it only lifts a check.
    pub fn is_aggregate(self) -> bool {
        !matches!(
            self,
            Function::AnyValue | Function::Window | Function::Values | Function::Other
        )
    }
}
