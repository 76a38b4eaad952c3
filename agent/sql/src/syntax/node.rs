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

/// The kind of a node. Each variant's comment lists its children in source order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeKind {
    // Statements.
    /// Children: With, the body (Select, SetOperation, Values, Table or Subquery), OrderBy, Limit, Locks, Into, if any.
    Query,
    /// Children, if present: Hints, Table, Columns, the rows (Values, Assignments or Query), RowAlias, OnDuplicate.
    Insert {
        replace: bool,
        ignore: bool,
    },
    /// Children: optional With and Hints; From; Assignments; optional Where, OrderBy and Limit.
    Update {
        ignore: bool,
    },
    /// Children, if present: With, Hints, Targets (multi-table DELETE only), From (always), Where, OrderBy, Limit.
    Delete {
        ignore: bool,
    },

    // Queries.
    /// A WITH clause. Children: one CommonTable for each definition.
    With {
        recursive: bool,
    },
    /// One definition in a WITH clause. Children: Name, optional Columns, Subquery.
    CommonTable,
    /// Children: optional Hints; SelectList; optional Into, From, Where, GroupBy, Having and Windows.
    Select {
        distinct: bool,
        /// Whether the SELECT has SQL_CALC_FOUND_ROWS.
        calculates_rows: bool,
    },
    /// UNION, INTERSECT or EXCEPT. Children: two or more operands, from left to right.
    SetOperation {
        operator: SetOperator,
        distinct: bool,
    },
    /// The rows of a VALUES statement or of an INSERT. Children: Row nodes.
    Values,
    /// Children: the selected items, each an expression, Aliased or Star.
    SelectList,
    /// Children: the expression, and the Name that follows it.
    Aliased,
    /// `NEXT 5 VALUES` of a sequence, which the router answers and MySQL does not know. Child: the count.
    NextValues,
    /// `*`, `t.*` or `s.t.*`. Children: a Name for each qualifier.
    Star,
    /// Has one child: its expression.
    Where,
    /// Children: the expressions in the clause's list.
    GroupBy {
        rollup: bool,
    },
    /// Has one child: its expression.
    Having,
    /// Children: one Sort node for each sort key.
    OrderBy,
    /// Has one child: its expression.
    Sort {
        descending: bool,
    },
    /// Children: the clause's one or two values (row count and offset), in source order.
    Limit {
        /// True for `LIMIT offset, count`, false for `LIMIT count OFFSET offset`.
        offset_first: bool,
    },
    /// A locking clause such as FOR UPDATE. Children: a Name for each table after `OF`.
    Lock {
        exclusive: bool,
        /// False with NOWAIT or SKIP LOCKED.
        waits: bool,
    },
    /// Children: the target variables, as UserVariable or Name nodes. None for INTO OUTFILE or DUMPFILE.
    Into,

    /// An optimizer hint comment, `/*+ .. */`. It has no children.
    Hints,

    // Tables.
    /// Children: the comma-separated tables and joins of the FROM clause.
    From,
    /// Children: the left table, the right table, and an optional On or Using.
    Join(JoinKind),
    /// Has one child: its expression.
    On,
    /// Children: one Name node for each name in the list.
    Using,
    /// Children: Names of the optional schema and the table; optional Partitions and Alias in any order; IndexHints.
    Table,
    /// A derived table. Children: Subquery, Alias, optional Columns.
    Derived {
        lateral: bool,
    },
    /// JSON_TABLE. Children: an Opaque node for the call, and an Alias.
    TableFunction,
    /// A table list in parentheses. Children: its tables.
    Tables,
    /// A table's alias. Its one child is a Name.
    Alias,
    /// Children: one Name node for each name in the list.
    Partitions,
    /// `USE INDEX ..`, without children
    IndexHints,
    /// Vitess' `USE VINDEX ..`, without children
    VindexHints,
    /// A list of column names. Children: Name nodes, or Column nodes in an INSERT.
    Columns,

    // Writes.
    /// The tables that a multi-table DELETE deletes from. Children: Table nodes without aliases.
    Targets,
    /// Children: one Assignment node for each `column = value`.
    Assignments,
    /// `column = value`. Children: a Column and an expression.
    Assignment,
    /// An INSERT's row alias, as in `AS new(a, b)`. Children: Name, optional Columns.
    RowAlias,
    /// Children: one Assignment node for each `column = value`.
    OnDuplicate,

    // Expressions.
    /// A column reference. Children: up to three Names, for the schema, the table and the column.
    Column,
    /// An identifier, without children. Its span includes the quotes.
    Name,
    Literal(Literal),
    /// A `?` placeholder.
    Parameter,
    UserVariable,
    SystemVariable,
    /// `DEFAULT` as a value
    Default,
    /// Has one child: its expression.
    Prefix(Prefix),
    /// Children: two operands, or more from left to right if [`Operator::is_chained`].
    Operator(Operator),
    /// Has one child: its expression.
    Is {
        test: Test,
        negated: bool,
    },
    /// Children: the tested expression, and a Subquery or a List.
    In {
        negated: bool,
    },
    /// Children: the tested expression, the lower bound and the upper bound.
    Between {
        negated: bool,
    },
    /// Children: the tested expression, the pattern, and the optional ESCAPE character.
    Like {
        negated: bool,
    },
    /// Children: the tested expression and the pattern.
    Regexp {
        negated: bool,
    },
    /// Children: the left and the right operand.
    MemberOf,
    /// Children: the left and the right operand.
    SoundsLike,
    /// Children: the expression, and the Name that follows it.
    Collate,
    /// `ANY (..)` or `ALL (..)` on the right of a comparison. Its one child is a Subquery.
    Quantified {
        all: bool,
    },
    /// Parentheses that only group. The one child is the expression inside.
    Parentheses,
    /// A query with its parentheses. Its one child is a Query.
    Subquery,
    /// `EXISTS (..)`. Its one child is a Subquery.
    Exists,
    /// `(a, b)`, `ROW(a, b)`, or one row of VALUES. Children: its expressions.
    Row,
    /// The list of values after IN. Children: its expressions.
    List,
    /// A function call. Children: the Names that form its name, its arguments, and any other parts of its syntax.
    Call {
        function: Function,
        /// Whether the call has DISTINCT, as in `COUNT(DISTINCT ..)`.
        distinct: bool,
    },
    /// Children: the optional expression after CASE, the When nodes, and an optional Else.
    Case,
    /// `WHEN .. THEN ..` in a CASE. Children: the condition and the result.
    When,
    /// Has one child: its expression.
    Else,
    /// `INTERVAL 1 DAY`. Children: the expression, and the unit as a Word.
    Interval,
    /// An ODBC escape such as `{d '2020-01-01'}`. Its one child is the expression.
    Braces,
    /// A window function call, `f(..) OVER ..`. Children: the Call, and a window's Name or a Window.
    Over,
    /// A WINDOW clause. Children: NamedWindow nodes.
    Windows,
    /// One definition in a WINDOW clause. Children: Name, Window.
    NamedWindow,
    /// A window specification. Children, all optional: the Name of a base window, PartitionBy, OrderBy, Frame.
    Window,
    /// Children: the expressions in the clause's list.
    PartitionBy,
    /// A window frame. Children: the expressions in its bounds.
    Frame,
    /// A part of a function's syntax that is not a value: a type, a unit or a character set.
    Word,
    /// A construct that is not parsed in detail. Children: the expressions that it reads.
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
