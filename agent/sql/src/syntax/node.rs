//! The nodes of a parse tree. There is one node type, with a kind, a byte range in the SQL, and children in source
//! order. No node holds text.

use crate::token::Span;

/// The index of a node in its tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub(super) u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Node {
    pub kind: NodeKind,
    /// The number of nodes on the longest path from this one down to a leaf.
    pub(super) height: u16,
    pub(super) start: u32,
    pub(super) end: u32,
    pub(super) first_child: Option<Link>,
    pub(super) next_sibling: Option<Link>,
}

/// A [`NodeId`] plus one, so that `Option<Link>` needs no extra space.
pub(super) type Link = std::num::NonZeroU32;

impl Node {
    pub fn span(&self) -> Span {
        Span::new(self.start as usize, self.end as usize)
    }
}

/// The kind of a node. Each variant lists its children in brackets, in order: `?` is optional, `*` is any number.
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
    /// `[body*]`: two or more operands, from left to right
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
    /// `[expression]`: `NEXT 5 VALUES` of a sequence, which the router answers and MySQL does not know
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
        /// False with NOWAIT or SKIP LOCKED.
        waits: bool,
    },
    /// `[UserVariable*]` or `[Name*]`; no children for INTO OUTFILE or DUMPFILE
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
    /// `[table*]`: a table list in parentheses
    Tables,
    /// `[Name]`
    Alias,
    /// `[Name*]`
    Partitions,
    /// `USE INDEX ..`, without children
    IndexHints,
    /// Vitess' `USE VINDEX ..`, without children
    VindexHints,
    /// `[Name*]`, or `[Column*]` in an INSERT
    Columns,

    // Writes.
    /// `[Table*]`: the tables that a multi-table DELETE deletes from, each without an alias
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
    /// An identifier, without children. Its span includes the quotes.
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
    /// `[expression*]`: two operands, or more from left to right if [`Operator::is_chained`]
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
    /// `[Name* expression* ..]`: the function's name, its arguments, and any other parts of its syntax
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
    /// `[expression*]`: the expressions of the window frame's bounds
    Frame,
    /// A part of a function's syntax that is not a value: a type, a unit or a character set.
    Word,
    /// `[expression*]`: a construct that is not parsed, except for the expressions that it reads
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
    /// Adjacent strings, as in `'a' 'b'`, or a string with a character set introducer.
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
    /// Whether repeats of this operator form one node, which keeps long chains flat: `a - b - c` has three children.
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

/// The functions that need special handling when rows from several servers are merged.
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
    /// JSON_ARRAYAGG, JSON_OBJECTAGG, ST_COLLECT, and the variants of STD and VARIANCE
    OtherAggregate,
    /// Functions that require OVER, such as RANK and LAG.
    Window,
    /// `VALUES(column)` in ON DUPLICATE KEY UPDATE
    Values,
    /// Any other function, built-in or stored.
    Other,
}

impl Function {
    /// Whether the function aggregates rows when used without OVER. ANY_VALUE does not: it only disables a check.
    pub fn is_aggregate(self) -> bool {
        !matches!(
            self,
            Function::AnyValue | Function::Window | Function::Values | Function::Other
        )
    }
}
