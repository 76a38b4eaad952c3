//! Gives each table that names no character set or collation the defaults of its database. The keyspace's own defaults
//! are never changed.

use std::collections::BTreeMap;

use super::Item;

/// The databases of a dump, as far as it was read.
#[derive(Debug, Default)]
pub struct Defaults {
    /// As table options.
    options: BTreeMap<String, String>,
    /// The last one that was named; files often leave it to the command line.
    current: Option<String>,
}

impl Defaults {
    /// Takes each item, in the order of the dump.
    pub fn see(&mut self, item: &mut Item) {
        match item {
            Item::Database(name) => self.current = Some(name.clone()),
            Item::DropDatabase(name) => drop(self.options.remove(name.as_str())),
            Item::Defaults(name, options) => {
                self.current.get_or_insert_with(|| name.clone());
                self.options.insert(name.clone(), options.clone());
            }
            Item::Definition(table) => {
                let options = self.current.as_ref().and_then(|it| self.options.get(it));
                if let (Some(options), Some(at)) = (options, table.options_at.take()) {
                    let rest = table.sql.split_off(at);
                    table.sql.extend(options.bytes().chain([b' ']).chain(rest));
                }
            }
            _ => {}
        }
    }
}
