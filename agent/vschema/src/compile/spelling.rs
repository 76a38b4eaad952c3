//! Finds a table's entry under any spelling, if the servers ignore the case of table names.

use std::borrow::Cow;

use vt_sql::ddl::NameCase;

use super::CompiledKeyspace;

pub(super) fn lower(name: &[u8]) -> Vec<u8> {
    match std::str::from_utf8(name) {
        Ok(name) => NameCase::Insensitive.key(name).into_bytes(),
        Err(_) => name.to_vec(),
    }
}

impl CompiledKeyspace {
    /// The canonical letter case of a table name: as in its vschema entry, or else as the servers store it.
    pub fn spelling<'a>(&self, name: &'a [u8]) -> Cow<'a, [u8]> {
        match self.name_case {
            Some(NameCase::Insensitive) => self.spelling_without_case(name),
            _ => Cow::Borrowed(name),
        }
    }

    fn spelling_without_case<'a>(&self, name: &'a [u8]) -> Cow<'a, [u8]> {
        if self.tables.contains_key(name) {
            return Cow::Borrowed(name);
        }
        let lower = lower(name);
        Cow::Owned(self.spellings.get(&lower).cloned().unwrap_or(lower))
    }

    /// Whether resolving this table name depends on `lower_case_table_names`, which is not known yet.
    pub fn is_in_doubt(&self, name: &[u8]) -> bool {
        self.name_case.is_none() && *self.spelling_without_case(name) != *name
    }

    pub fn is_same_table(&self, one: &[u8], other: &[u8]) -> bool {
        one == other || self.name_case == Some(NameCase::Insensitive) && lower(one) == lower(other)
    }

    /// Fails if the vschema has a second entry for this table, whose name differs only in letter case.
    pub fn check_single_entry(&self, name: &[u8]) -> Result<(), String> {
        // The search below is too slow to repeat for each of thousands of tables.
        if self.name_case != Some(NameCase::Insensitive)
            || self.tables.contains_key(name) && self.spellings.len() == self.tables.len()
        {
            return Ok(());
        }
        let mut others = self.tables.keys().filter(|it| *it != name);
        let Some(other) = others.find(|it| self.is_same_table(it, name)) else {
            return Ok(());
        };
        let [name, other] = [name, &other[..]].map(String::from_utf8_lossy);
        Err(format!(
            "{name} and {other} are one table under lower_case_table_names, and the vschema would have an entry for each; write {other}"
        ))
    }
}
