//! Resolves the names in a statement: its query blocks, their tables, the table of each column, and the facts that its
//! conditions imply about columns. Column lists come from the caller. Without them, a column that could belong to
//! several tables stays unresolved.
//!
//! ```
//! use vt_sql::LexOptions;
//! use vt_sql::syntax::names::{Names, Value};
//! use vt_sql::syntax::{Modes, parse};
//!
//! let sql = b"SELECT * FROM orders o JOIN items i ON i.user_id = o.user_id WHERE o.user_id = 7";
//! let tree = parse(sql, &LexOptions::default(), Modes::default()).unwrap();
//! let names = Names::of(&tree, sql, &());
//! // Both tables are tied to the 7: one by a constant, one by the other's column.
//! let tied: Vec<_> = names.facts.iter().map(|fact| (fact.column.table, fact.value)).collect();
//! assert!(tied.iter().any(|(_, value)| matches!(value, Value::Constant(_))));
//! assert!(names.tables.iter().all(|table| tied.iter().any(|(id, _)| names.table(*id) == table)));
//! ```

mod facts;
mod filters;
mod origin;
mod owner;
mod walk;

pub use filters::{
    can_run_in_parts, has_volatile, is_repeatable, is_repeatable_with_subqueries, stored_function,
};
pub use origin::gathers;

use super::node::NodeId;
use super::tree::Tree;
use crate::token::Span;

/// What is known of the tables in the schemas. `()` knows nothing.
pub trait Columns {
    /// Whether the table has the column; `None` where that is not known. Without a schema it is the session's.
    fn has(&self, schema: Option<&[u8]>, table: &[u8], column: &[u8]) -> Option<bool>;
}

impl Columns for () {
    fn has(&self, _: Option<&[u8]>, _: &[u8], _: &[u8]) -> Option<bool> {
        None
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlockId(pub usize);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableId(pub usize);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Names {
    /// Those that stand outside come first.
    pub blocks: Vec<Block>,
    pub tables: Vec<TableUse>,
    /// By their nodes, in ascending order.
    pub columns: Vec<ColumnUse>,
    pub facts: Vec<Fact>,
    pub filters: Vec<Filter>,
}

/// A SELECT, a VALUES or TABLE statement, an INSERT, UPDATE or DELETE: a place with tables of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    pub node: NodeId,
    /// The Query that has its ORDER BY and LIMIT; the statement itself where it changes rows.
    pub query: NodeId,
    /// The block whose columns may be named in this one.
    pub outer: Option<BlockId>,
    pub tables: Vec<TableId>,
    /// What AND connects at the top of WHERE and of each ON.
    pub conditions: Vec<Condition>,
    /// FOR UPDATE and FOR SHARE. Behind a UNION or parentheses, MySQL gives them to the last SELECT alone.
    pub locks: Vec<NodeId>,
}

/// A table where it is used: named twice, it is two.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableUse {
    pub node: NodeId,
    pub block: BlockId,
    pub source: Source,
    /// As it is named by columns, where that is not its own name.
    pub alias: Option<Span>,
    /// An outer join puts NULL where it has no row.
    pub null_supplied: bool,
    /// The statement writes to it.
    pub changes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// A table or view of a schema.
    Stored { schema: Option<Span>, name: Span },
    /// A derived table, or one that WITH defines.
    Query {
        /// The Derived or CommonTable node.
        definition: NodeId,
        /// Its first part, whose list names the columns. `None` inside of a recursive one.
        first: Option<BlockId>,
    },
    /// WITH defines such a name in other letters, upper or lower: by `lower_case_table_names` it is that or a stored table.
    Unclear { name: Span },
    /// JSON_TABLE
    Function,
    /// The row that INSERT calls by an alias.
    NewRow,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ColumnUse {
    /// A Column node.
    pub node: NodeId,
    /// Where it is used. The block of its table is another one where it is correlated.
    pub block: BlockId,
    pub owner: Owner,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    Table(TableId),
    /// It is no column but what the SELECT list has there.
    Item(NodeId),
    /// It is not known which columns the tables have, or none has it.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Condition {
    /// Without the parentheses around it.
    pub node: NodeId,
    pub place: ConditionPlace,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConditionPlace {
    Where,
    /// ON or USING of a Join node.
    On(NodeId),
}

/// Only rows in which the column has the value matter to the statement: all others of its table might as well be missing.
/// That is why ON of a LEFT JOIN says something of its right side alone, and a subquery nothing of the tables around it.
/// NATURAL JOIN says nothing, because its columns are not written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fact {
    pub column: ColumnName,
    pub value: Value,
    pub condition: Condition,
}

/// A condition that reads one table alone. Rows for which it does not hold might as well be missing, and the statement may ask it twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Filter {
    pub table: TableId,
    pub condition: NodeId,
    /// On another server, or at another time, it says the same.
    pub is_repeatable: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value {
    /// A literal, perhaps NULL, perhaps with a sign; or a parameter.
    Constant(NodeId),
    /// A List of such.
    OneOf(NodeId),
    Column(ColumnName),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ColumnName {
    pub table: TableId,
    pub name: Span,
}

impl Names {
    /// Finds the names of a statement that was parsed from `sql`.
    pub fn of(tree: &Tree, sql: &[u8], columns: &dyn Columns) -> Names {
        walk::Walker::new(tree, sql, columns).names()
    }

    pub fn block(&self, id: BlockId) -> &Block {
        &self.blocks[id.0]
    }

    pub fn table(&self, id: TableId) -> &TableUse {
        &self.tables[id.0]
    }

    /// What a Column node stands for.
    pub fn column(&self, node: NodeId) -> Option<&ColumnUse> {
        let index = self.columns.binary_search_by_key(&node, |it| it.node);
        index.ok().map(|index| &self.columns[index])
    }

    /// Whether the column belongs to a block around the one that it is used in.
    pub fn is_correlated(&self, column: &ColumnUse) -> bool {
        matches!(column.owner, Owner::Table(table) if self.table(table).block != column.block)
    }
}
