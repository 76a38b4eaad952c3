//! Reads DDL statements from their tokens: which tables they name, and what an ALTER TABLE does.

mod alter;
mod divergence;
mod names;
mod settings;
mod words;

pub use alter::{TableChange, changed_tables};
pub use divergence::Divergence;
pub use names::{NameCase, decode};
pub use settings::AlterSettings;
pub use words::{Words, defined_table};
