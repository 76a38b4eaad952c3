//! What the vschema entry of a table must do to follow an ALTER TABLE.

use vt_sql::{IgnoreCase, ddl::Action};
use vt_vschema::{CompiledTable, TableVindex};

use super::changes::Changes;
use crate::sharding::{Keys, UniqueKey};

impl Changes {
    /// The columns of the entry that the statement renames, each with its new name.
    pub fn renamed_columns(&self, entry: &CompiledTable) -> Vec<(String, String)> {
        let numbered = entry.auto_increment.iter().map(|it| &it.column);
        let named = Vec::from_iter(
            entry
                .vindexes
                .iter()
                .flat_map(|it| &it.columns)
                .chain(numbered),
        );
        let renames = self.actions.iter().filter_map(|action| match action {
            Action::RenameColumn(from, to) => Some((from.lowercase(), to.lowercase())),
            Action::Redefine(Some(from), to) => Some((from.lowercase(), to.name.lowercase())),
            _ => None,
        });
        // If the new name is in the entry too, the two could not be told apart in between.
        renames
            .filter(|(from, to)| named.contains(&from) && !named.contains(&to))
            .collect()
    }

    /// The lookups that enforce a unique key which the statement removes. They would go on refusing duplicates.
    pub fn obsolete_lookups<'a>(
        &self,
        entry: &'a CompiledTable,
        keys: &Keys,
    ) -> Vec<&'a TableVindex> {
        let drops_column = |key: &UniqueKey| {
            let mut actions = self.actions.iter();
            actions.any(|it| matches!(it, Action::DropColumn(name) if key.has(&name.lowercase())))
        };
        let is_gone = |key: &UniqueKey| {
            drops_column(key)
                || self
                    .dropped_keys
                    .iter()
                    .any(|it| it.eq_ignore_case(&key.name))
        };
        let is_added_again = |vindex: &TableVindex| {
            self.unique_keys.iter().any(|parts| {
                let mut parts = parts.iter();
                parts.all(|it| {
                    it.as_ref()
                        .is_some_and(|it| vindex.columns.contains(&it.column))
                })
            })
        };
        let is_obsolete = |vindex: &&TableVindex| {
            let mut enforced = keys
                .unique
                .iter()
                .filter(|it| it.consists_of(&vindex.columns))
                .peekable();
            enforced.peek().is_some() && enforced.all(is_gone) && !is_added_again(vindex)
        };
        let unique = entry.owned_lookups().filter(|it| it.1.is_unique);
        unique.map(|it| it.0).filter(is_obsolete).collect()
    }
}
