//! Replaces parts of a statement for one server: [`Splices`] without placeholders for rows from other servers.

use std::ops::{Deref, DerefMut};

use vt_sql::splice::Splices;
pub use vt_sql::splice::quoted;

#[derive(Debug, Default)]
pub struct Edits(Splices);

impl Edits {
    pub fn apply(self, sql: &[u8]) -> Vec<u8> {
        self.0.apply(sql).bytes
    }
}

impl Deref for Edits {
    type Target = Splices;

    fn deref(&self) -> &Splices {
        &self.0
    }
}

impl DerefMut for Edits {
    fn deref_mut(&mut self) -> &mut Splices {
        &mut self.0
    }
}
