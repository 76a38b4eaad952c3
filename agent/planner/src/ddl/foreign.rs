//! The foreign keys in DDL for a sharded keyspace: whether they are allowed, and where they place a new table.

use vt_sql::{
    IgnoreCase,
    ddl::{self, Action, OnChange},
    splice::quoted_name,
};
use vt_vschema::{CompiledKeyspace, CompiledTable, ForeignKeyMode, Keyspace};

use super::changes::{Changes, data_type};
use super::check::{TableFacts, keeps_values};
use crate::sharding::{Column, ColumnKind, ForeignKey, Keys};

/// Ends the name of a vindex by which a router has sharded a table like its parent.
const OF_PARENT: &str = "_of_parent";

/// Whether the entry is as a router has added it. Nobody has asked for it, so it must not outlive its use.
pub fn is_placed_by_router(entry: &CompiledTable) -> bool {
    matches!(&entry.vindexes[..], [only] if only.name.ends_with(OF_PARENT))
        && entry.unenforced_keys.is_empty()
}

/// Refuses a foreign key of the table if the vschema allows none.
pub fn check_foreign_key_mode(child: &[u8], vschema: &CompiledKeyspace) -> Result<(), String> {
    if vschema.foreign_key_mode != ForeignKeyMode::Disallow {
        return Ok(());
    }
    Err(format!(
        "a foreign key of {}: the vschema's foreign_key_mode is `disallow`; set it to `unmanaged`, or remove the foreign key",
        String::from_utf8_lossy(child)
    ))
}

fn rule(action: OnChange) -> String {
    let words = match action {
        OnChange::Restrict => "NO ACTION",
        OnChange::Cascade => "CASCADE",
        OnChange::SetNull => "SET NULL",
    };
    words.to_owned()
}

impl Changes {
    /// The foreign keys that the statement adds. One without a name in the statement has an empty name.
    pub fn foreign_keys(&self) -> Vec<ForeignKey> {
        let child = self.tables.first().map(|it| String::from_utf8_lossy(it));
        let convert = |name: String, key: &ddl::ForeignKey| ForeignKey {
            name,
            child: child.clone().unwrap_or_default().into_owned(),
            columns: key.columns.clone(),
            parent: key.parent.name.text(),
            parent_columns: key.parent_columns.clone(),
            delete_rule: rule(key.on_delete),
            update_rule: rule(key.on_update),
        };
        let mut all = Vec::new();
        for action in &self.actions {
            let Action::Add(items) = action else {
                continue;
            };
            for item in items {
                if let Some(key) = item.foreign_key() {
                    let name = item.name.as_ref().map(|it| it.text());
                    all.push(convert(name.unwrap_or_default(), key));
                }
            }
        }
        all
    }

    /// Whether the statement may change the values in a column at either end of a foreign key that stays. MySQL refuses
    /// that, but only with its checks on.
    pub fn converts_key_column(&self, facts: &TableFacts, keys: &Keys) -> bool {
        let is_converted = |old: &Column| {
            let Some(new) = self.redefinition(&old.name.to_lower_name()) else {
                return !old.collation.is_empty()
                    && self
                        .converts_to
                        .as_ref()
                        .is_some_and(|it| *it != old.collation);
            };
            let size = (Some(new.size.unwrap_or(10)), Some(new.scale.unwrap_or(0)));
            let is_same = match old.kind {
                ColumnKind::Decimal => {
                    data_type(new) == "decimal" && (old.size(0), old.size(1)) == size
                }
                ColumnKind::Named => old.definition.starts_with(&data_type(new)),
                _ => keeps_values(
                    old,
                    new,
                    self.collation.as_ref().unwrap_or(&facts.collation),
                ),
            };
            !is_same || old.is_nullable && new.is_required
        };
        let own = keys
            .foreign
            .iter()
            .filter(|it| !self.drops_key(&it.name))
            .flat_map(|it| &it.columns);
        let others = keys
            .referencing
            .iter()
            .filter(|it| it.child != it.parent || !self.drops_key(&it.name));
        let names = own.chain(others.flat_map(|it| &it.parent_columns));
        names
            .filter_map(|it| facts.column(&it.to_lower_name()))
            .any(is_converted)
    }

    /// The ALTER VSCHEMA that puts the rows of an empty table without an entry into the shards of their parents, so that
    /// MySQL enforces the key. `None` if no new foreign key has the sharding columns of its parent.
    pub fn placement(
        &self,
        facts: &TableFacts,
        vschema: &CompiledKeyspace,
        document: &Keyspace,
    ) -> Option<String> {
        let can_shard_by = |name: &String| match self.column(name) {
            Some(new) => new.is_required && !new.is_generated && !new.has_on_update,
            None => facts
                .column(name)
                .is_some_and(|it| !it.is_nullable && !it.is_generated && !it.is_updated),
        };
        self.foreign_keys().iter().find_map(|key| {
            let parent = vschema
                .table(key.parent.as_bytes())
                .filter(|it| it.is_spread())?;
            let vindex = parent
                .primary()
                .filter(|it| it.vindex.function().is_some())?;
            let kind = &document
                .vindexes
                .get(&vindex.name)
                .filter(|it| it.params.is_empty())?
                .type_name;
            let columns = vindex.columns.iter().map(|name| {
                let place = key
                    .parent_columns
                    .iter()
                    .position(|it| it.eq_ignore_case(name))?;
                key.columns
                    .get(place)
                    .filter(|it| can_shard_by(it))
                    .map(|it| quoted_name(it))
            });
            Some(format!(
                "ALTER VSCHEMA ON {} ADD VINDEX {}({}) USING {}",
                quoted_name(&facts.name()),
                quoted_name(&format!("{kind}{OF_PARENT}")),
                columns.collect::<Option<Vec<_>>>()?.join(", "),
                quoted_name(kind)
            ))
        })
    }
}
