//! The router's own lookups on the keyspaces of a statement: their shards, and which keyspace is the statement's
//! default.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use vt_planner::ddl::Programs;
use vt_planner::sharding::Shard;
use vt_proto::routing::RoutingSnapshot;
use vt_vschema::CompiledKeyspace;

use super::{CachedKeyspace, Names, StatementCatalog, is_open};
use crate::pool::place::Target;

/// A sharded keyspace with its client-visible name, vschema and shards.
pub struct Home<'a> {
    pub keyspace: &'a str,
    pub vschema: &'a Arc<CompiledKeyspace>,
    pub shards: &'a [Shard],
    pub names: &'a Rc<Names>,
}

/// The stored programs of a keyspace.
pub struct Routines {
    pub programs: Programs,
    /// The functions that use tables, and those that use the session's state, in lower case.
    pub with_tables: BTreeSet<String>,
    pub of_session: BTreeSet<String>,
    /// The routed procedures whose writes were found to need no router.
    pub checked: RefCell<BTreeSet<String>>,
}

impl StatementCatalog {
    /// The statement's only keyspace, or else the session's, with the cache of its stored programs.
    pub fn routines(&self) -> Option<(&str, &OnceCell<Rc<Routines>>)> {
        let known = self.only().or(self.own.as_deref())?;
        Some((known.route.name.as_str(), &known.routines))
    }

    /// The keyspace in whose cache the statement's plan is kept. `None` if the statement uses several keyspaces.
    pub(super) fn only(&self) -> Option<&CachedKeyspace> {
        let first = self.own.as_ref().or(self.named.first())?;
        self.named
            .iter()
            .all(|it| it.route.name == first.route.name)
            .then_some(&**first)
            .filter(|_| self.chosen.is_none() && self.temporary_tables.is_empty())
    }

    #[must_use]
    pub fn has(&self, keyspace: &str) -> bool {
        self.find(keyspace).is_some()
    }

    /// The target of every shard of the statement's sharded keyspaces, with its replica set's number.
    #[must_use]
    pub fn targets(&self) -> Vec<(usize, Target)> {
        let all = self.own.iter().chain(&self.named);
        let sharded = all.filter(|it| it.vschema.is_some());
        let shards = sharded.flat_map(|it| it.shards.iter().zip(&*it.targets));
        shards.map(|(shard, it)| (shard.set, it.clone())).collect()
    }

    /// The schema names to translate in responses, if one of the keyspaces is sharded.
    #[must_use]
    pub fn names(&self) -> Option<Rc<Names>> {
        let mut all = self.named.iter().chain(&self.own);
        all.find(|it| it.vschema.is_some())
            .map(|it| Rc::clone(&it.names))
    }

    /// The session's own keyspace, or the only one that is named, if it is sharded.
    #[must_use]
    pub fn home(&self) -> Option<Home<'_>> {
        let own = self.own.as_ref().filter(|it| it.vschema.is_some());
        let known = match &self.named[..] {
            [only] if self.chosen.is_none() => Some(only),
            _ => own,
        };
        let known = known.filter(|it| it.vschema.is_some()).or(own)?;
        Some(Home {
            keyspace: known.route.name.as_str(),
            vschema: known.vschema.as_ref()?,
            shards: match &self.chosen {
                Some(chosen) => known.shards.get(chosen.clone())?,
                None => &known.shards,
            },
            names: &known.names,
        })
    }

    /// Picks a shard to ask for metadata that all shards have, such as columns. It avoids replica sets without a
    /// primary and shards that are moving, so that these block nothing else, and prefers the one that has last answered.
    #[must_use]
    pub fn any_shard(&self, keyspace: &str, snapshot: &RoutingSnapshot) -> Option<&Shard> {
        let known = self.find(keyspace)?;
        let moving = snapshot.keyspace(keyspace).and_then(|it| it.moving());
        let moves =
            |shard: &Shard| moving.is_some_and(|it| it.moving_schemas.contains(&shard.schema));
        let all = known.shards.iter().zip(&*known.targets);
        let is_usual = |shard: &Shard| known.validity.set() == Some(shard.set);
        let rank = |(shard, target): &(&Shard, &Target)| {
            (!is_open(snapshot, target), moves(shard), !is_usual(shard))
        };
        Some(all.min_by_key(rank)?.0)
    }
}
