//! Finds the changes after which InnoDB may have changed children, whose rows it does not log. Pure.
//!
//! A MySQL replica runs such a cascade itself. Any other client would silently keep the old children.

use std::collections::BTreeMap;

use vt_proto::key_history::{Key, keyspace_of};
use vt_wire::binlog::EventHeader;
use vt_wire::binlog::edit::checks_foreign_keys;
use vt_wire::binlog::rows::keyed::{KeyedTable, PrimaryKey};
use vt_wire::binlog::rows::{is_delete, is_insert};
use vt_wire::binlog::stream::table_of;

use crate::definitions::{KeysInForce, Reached};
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
    pub known: BTreeMap<String, KeysInForce>,
    pub reached: Reached,
    /// The last event, if it must be checked before its transaction ends.
    pub unchecked: Option<ParentChange>,
}

impl Cascades {
    pub fn forget_keys(&mut self) {
        self.known.clear();
        self.reached.ddl_us = self.reached.time_us;
    }

    pub fn begin(&mut self, time_us: u64) {
        self.maps.clear();
        self.reached.time_us = time_us;
        self.known.retain(|_, it| !it.has_expired(time_us));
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
                .is_none_or(|keys| keys.all.iter().any(|it| it.parent == table))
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
        all: &[Key],
        is_sent: impl Fn(&str, &str) -> bool,
    ) -> Result<(), RouterError> {
        let fires = |key: &Key| {
            let [on_delete, on_update] = key.changes_children();
            if is_delete(&self.rows) {
                on_delete
            } else {
                on_update && key.columns.iter().any(|it| self.changes(&it.of_parent))
            }
        };
        let (mut reached, mut rest): (Vec<_>, Vec<_>) = all
            .iter()
            .partition(|it| it.parent == self.table && fires(it));
        while let Some(key) = reached.pop() {
            if is_sent(&key.keyspace, &key.table) {
                return Err(RouterError::Stream(format!(
                    "a change of {}.{} may have cascaded to rows of {}, which MySQL does not log. If this client runs such cascades \
                     itself or does not need them, add {WITHOUT_CASCADES} to its login, as in 'USER|{0}{WITHOUT_CASCADES}', and \
                     connect again with the same position",
                    self.keyspace, self.table, key.table
                )));
            }
            reached.extend(rest.extract_if(.., |it| it.parent == key.table));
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
        let key = |parent: &str, child: &str, on_update: bool| {
            let rules = if on_update { ",CASCADE" } else { "CASCADE," };
            Key::parse(&format!("s,{child},k,s,{parent},{rules},p,,id").replace(',', "\0")).unwrap()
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
