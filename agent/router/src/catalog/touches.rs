//! Tells which rows a statement for one server may read or write.

use std::rc::Rc;

use vt_agent_core::notes::Touch;
use vt_proto::key_history::keyspace_of;
use vt_sql::ddl::OnChange;
use vt_sql::{Traits, cursor::Cursor, statements};

use super::{CachedKeyspace, CatalogCache, is_sharded};
use crate::state::{Database, State};

#[derive(Clone, Debug)]
pub enum Reach {
    One(Touch),
    Several(Rc<[Touch]>),
}

impl Reach {
    pub const ALL: Self = Self::One(Touch::ALL);

    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Touch> {
        let all = match self {
            Self::One(touch) => std::slice::from_ref(touch),
            Self::Several(all) => all,
        };
        all.iter().copied()
    }
}

impl CachedKeyspace {
    /// Returns whether the statement stays within the table, too. Only tables that are spread over shards are known to have
    /// no trigger that writes elsewhere, and to be no view.
    pub(super) fn touch_of(&self, table: &[u8], writes: bool) -> (Touch, bool) {
        let entry = self.vschema.as_ref().and_then(|it| it.table(table));
        if self.shards.len() < 2 || entry.is_none_or(|it| it.is_in_first_shard()) {
            return (Touch::ALL, false);
        }
        let keyspace = Touch::of_keyspace(self.route.name.as_str());
        let may_cascade = || {
            let keys = self.tables.get(table).and_then(|it| it.keys.as_ref());
            keys.is_none_or(|keys| {
                let mut children = keys.referencing.iter();
                children
                    .any(|key| [true, false].map(|it| key.action(it)) != [OnChange::Restrict; 2])
            })
        };
        if writes && may_cascade() {
            (keyspace, false)
        } else {
            (keyspace.in_table(table), true)
        }
    }
}

impl CatalogCache {
    /// For SQL from the planner, which qualifies all its tables. Outside of a transaction nobody asks.
    pub fn reach_of(&self, sql: &[u8], writes: bool, state: &State) -> Reach {
        let is_open = state.is_in_transaction() || !state.is_autocommit();
        let found = is_open.then(|| self.touches_of(sql, writes, state));
        match found.flatten().unwrap_or_default()[..] {
            [] => Reach::ALL,
            [one] => Reach::One(one),
            ref several => Reach::Several(several.into()),
        }
    }

    fn touches_of(&self, sql: &[u8], writes: bool, state: &State) -> Option<Vec<Touch>> {
        let (known, lex) = (
            self.known(self.follows_replicas(state.role())).borrow(),
            &state.common.lex,
        );
        // Elsewhere, the tables of the session's database may stay unqualified.
        match state.database() {
            Some(Database::Keyspace { name, .. }) if is_sharded(&known.get(name)?.route) => {}
            None => {}
            Some(_) => return None,
        }
        let mut all = Vec::new();
        for statement in statements(sql, lex) {
            if statement
                .traits
                .intersects(Traits::STORED_FUNCTION | Traits::PROCEDURE)
            {
                return None;
            }
            for span in &statement.schemas {
                let schema = span.name_of(sql);
                let schema = str::from_utf8(&schema).ok()?;
                let keyspace = known.get(keyspace_of(schema))?;
                let table = Cursor::new(sql, span.start, lex).nth(2)?.span.name_of(sql);
                let (touch, _) = keyspace.touch_of(&table, writes);
                if !all.contains(&touch) {
                    all.push(touch);
                }
            }
        }
        Some(all)
    }
}
