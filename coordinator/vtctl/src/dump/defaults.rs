//! Gives each table that names no character set or collation the defaults of its database. A keyspace that already has
//! tables keeps its own defaults.

use std::collections::BTreeMap;

use super::Item;

/// The defaults of the databases that the dump has defined so far.
#[derive(Debug, Default)]
pub struct Defaults {
    /// Each database's character set and collation, written as table options.
    options: BTreeMap<String, String>,
    /// The database that was named last. Files often name none, and rely on the command line.
    current: Option<String>,
}

impl Defaults {
    /// Processes an item. It must be called for each one, in the order of the dump.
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
                    table.sql.extend(options.bytes().chain(*b" ").chain(rest));
                }
            }
            _ => {}
        }
    }
}
