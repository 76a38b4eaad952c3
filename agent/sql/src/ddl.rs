//! Parses DDL into a [`DdlStatement`], and answers the questions about it that need no vschema.
//!
//! The parser never fails: MySQL decides what is valid. A clause that it does not know keeps its span, and expressions
//! and the bodies of programs stay [`Words`].
//!
//! A span runs from one token to another. It may begin or end inside a version comment, so its bytes are not always
//! valid SQL by themselves.

mod alter;
mod clause;
mod divergence;
pub mod file_names;
mod item;
mod names;
mod settings;
mod statement;
#[cfg(test)]
mod tests;
mod unreplicated;
mod words;
mod zoned;

pub use alter::{ALGORITHM_REFUSALS, TableChange};
pub use clause::{Action, Clause, TableOption};
pub use divergence::Divergence;
pub use item::{ColumnDefinition, Encoding, ForeignKey, ItemKind, KeyPart, OnChange, TableItem};
pub use names::{NameCase, decode};
pub use settings::AlterSettings;
pub use statement::{
    DdlStatement, ObjectKind, Operation, TableQuery, Trigger, changed_tables, defined_table,
};
pub use unreplicated::{settings_of_expressions, settings_of_program};
pub use words::{Name, ObjectName, Words};
pub use zoned::ONE_TIME_ZONE;
