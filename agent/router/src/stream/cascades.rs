//! Finds the changes after which InnoDB may have changed children, whose rows it does not log. Pure.
//!
//! A MySQL replica runs such a cascade itself. Any other client would silently keep the old children.

use std::collections::BTreeMap;

use vt_wire::binlog::EventHeader;
use vt_wire::binlog::edit::checks_foreign_keys;
use vt_wire::binlog::rows::keyed::{KeyedTable, PrimaryKey};
use vt_wire::binlog::rows::{is_delete, is_insert};
use vt_wire::binlog::stream::table_of;

use crate::definitions::CascadingColumn;
use crate::error::RouterError;

/// The end of the user name of a client that does not need the rows of cascades.
pub const WITHOUT_CASCADES: &str = "+without_cascades";

/// A DELETE or UPDATE that ran with `foreign_key_checks`.
#[derive(Debug)]
pub struct ParentChange {
    pub keyspace: String,
    table: String,
    map: Vec<u8>,
    rows: Vec<u8>,
    has_checksum: bool,
}

#[derive(Debug, Default)]
pub struct Cascades {
    /// The table maps of the open transaction, by table id.
    maps: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The cascades of each keyspace that has been asked since the last DDL.
    pub known: BTreeMap<String, Vec<CascadingColumn>>,
    /// The last event, if it must be checked before its transaction ends.
    pub unchecked: Option<ParentChange>,
}

fn keyspace_of(schema: &str) -> &str {
    schema.split('$').next().unwrap_or_default()
}

impl Cascades {
    pub fn forget_keys(&mut self) {
        self.known.clear();
    }

    pub fn end_transaction(&mut self) {
        self.maps.clear();
    }

    pub fn take_table(&mut self, map: &[u8]) {
        self.maps
            .insert(KeyedTable::id_in(map).to_vec(), map.to_vec());
    }

    pub fn take_rows(&mut self, event: &[u8], has_checksum: bool) {
        let has_rows = EventHeader::parse(event).is_ok_and(|it| it.kind.has_rows());
        if has_rows
            && !is_insert(event)
            && checks_foreign_keys(event)
            && let Some(map) = self.maps.get(KeyedTable::id_in(event))
            && let Ok((schema, table)) = table_of(map)
        {
            let [schema, table] = [schema, table].map(String::from_utf8_lossy);
            let keyspace = keyspace_of(&schema);
            if self
                .known
                .get(keyspace)
                .is_none_or(|all| all.iter().any(|it| it.parent == table))
            {
                self.unchecked = Some(ParentChange {
                    keyspace: keyspace.to_owned(),
                    table: table.into_owned(),
                    map: map.clone(),
                    rows: event.to_vec(),
                    has_checksum,
                });
            }
        }
    }
}

impl ParentChange {
    /// Whether the UPDATE has changed this column in some row. True if the log does not say.
    fn changes(&self, column: &str) -> bool {
        let Ok(PrimaryKey::Listed(table) | PrimaryKey::Absent(table)) =
            KeyedTable::parse(&self.map, self.has_checksum)
        else {
            return true;
        };
        let (Some(at), Ok(changes)) = (
            table.position(column.as_bytes()),
            table.changes(&self.rows, self.has_checksum),
        ) else {
            return true;
        };
        changes.iter().any(|it| {
            it.old.as_ref().map(|row| row.get(&at)) != it.new.as_ref().map(|row| row.get(&at))
        })
    }

    /// Fails if it may cascade to a table that the client gets. `is_sent` takes the names of a keyspace and a table.
    pub fn check(
        &self,
        all: &[CascadingColumn],
        is_sent: impl Fn(&str, &str) -> bool,
    ) -> Result<(), RouterError> {
        let fires = |it: &CascadingColumn| {
            if is_delete(&self.rows) {
                it.on_delete
            } else {
                it.on_update && self.changes(&it.column)
            }
        };
        let (mut reached, mut rest): (Vec<_>, Vec<_>) = all
            .iter()
            .partition(|it| it.parent == self.table && fires(it));
        while let Some(key) = reached.pop() {
            if is_sent(keyspace_of(&key.child_schema), &key.child) {
                return Err(RouterError::Stream(format!(
                    "a change of {}.{} may have cascaded to rows of {}, which MySQL does not log. If this client runs such cascades \
                     itself or does not need them, add {WITHOUT_CASCADES} to its login, as in 'USER|{0}{WITHOUT_CASCADES}', and \
                     connect again with the same position",
                    self.keyspace, self.table, key.child
                )));
            }
            reached.extend(rest.extract_if(.., |it| it.parent == key.child));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::feed::tests::event;

    #[test]
    fn only_a_change_that_can_cascade_to_a_table_of_the_client_is_refused() {
        let key = |parent: &str, child: &str, on_update: bool| CascadingColumn {
            parent: parent.to_owned(),
            column: "id".to_owned(),
            child: child.to_owned(),
            on_delete: !on_update,
            on_update,
            ..CascadingColumn::default()
        };
        let keys = [
            key("p", "deleted", false),
            key("p", "updated", true),
            key("deleted", "far", false),
            key("far", "far", false),
        ];
        // A table with the TINYINT columns `id` and `n`.
        let map = [
            &[7, 0, 0, 0, 0, 0, 0, 0][..],
            b"\x01s\0\x01p\0",
            &[2, 1, 1, 0, 0],
            b"\x04\x05\x02id\x01n",
            &[8, 1, 0],
        ];
        for (kind, flags, images, sent, is_refused) in [
            (32, 0, &[0, 1, 1][..], "deleted", true),
            (32, 0, &[0, 1, 1], "far", true),
            (32, 0, &[0, 1, 1], "updated", false),
            (32, 2, &[0, 1, 1], "deleted", false),
            (30, 0, &[0, 1, 1], "deleted", false),
            (31, 0, &[3, 0, 1, 1, 0, 2, 1], "updated", true),
            (31, 0, &[3, 0, 1, 1, 0, 1, 2], "updated", false),
            (31, 0, &[3, 0, 1, 1, 0, 2, 1], "far", false),
        ] {
            let mut cascades = Cascades::default();
            cascades.take_table(&event(19, &map.concat()));
            let head = [7, 0, 0, 0, 0, 0, flags, 0, 2, 0, 2, 3];
            cascades.take_rows(&event(kind, &[&head, images].concat()), false);
            let checked = cascades
                .unchecked
                .map(|it| it.check(&keys, |_, table| table == sent));
            assert_eq!(
                matches!(checked, Some(Err(_))),
                is_refused,
                "{kind} {flags} {images:?} {sent}"
            );
        }
    }
}
