//! Requests that make a replica set replicate from (follow) an external MySQL server, and take over once it stops.
//!
//! While it follows, the set has no primary, and every tablet is read-only and replicates directly from the external
//! server. So no client can write, nothing can fail over, and each epoch still has one writer.

use vt_proto::{
    audit::EventKind,
    epoch::{Epoch, Revision},
    follow::{Follow, Followed, Position},
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName},
    keyrange::KeyRange,
    report::Report,
    topology::{FinishedEpoch, Keyspace, Phase, ReplicaSet, Shard, TabletKind},
};

use super::{
    backups::LeaderView, check_new_name, command, delete_keyspace, event, list, missing, refuse,
    the_set, whole,
};
use crate::{
    failover::membership::forming_set,
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        moves,
        records::Record as _,
        refusal::Refusal,
        state::Versioned,
    },
};

/// Text that MySQL's error 1045 contains after a login without a password.
const NO_PASSWORD: &str = "(using password: NO)";

impl<'a> LeaderView<'a> {
    /// Starts following a server or, for the same server and dump, updates the login and the import's progress. The
    /// password is only validated; it is not stored in the command.
    pub fn follow(&self, asked: &Follow, request_id: &str) -> Result<Command, Refusal> {
        Follow::validate(None, asked).map_err(|reason| Refusal::Invalid { reason })?;
        let asked = &asked.clone().without_password();
        let (state, name) = (self.state, &asked.set);
        let known = state.follows.get(name);
        let (mut changes, follow) = match known {
            None => self.begin(asked)?,
            Some(known) => (Vec::new(), go_on(&known.value, asked)?),
        };
        let begins = !follow.is_loading() && known.is_none_or(|it| it.value.is_loading());
        let record = state.replica_sets.get(name);
        let set = match record {
            None if follow.is_loading() => {
                return missing(format!(
                    "there is no replica set {name}, and a dump needs its primary: start its agents first"
                ));
            }
            None => forming_set(name.clone()),
            Some(record) if begins => self.closed(&record.value, &follow)?,
            Some(record) if known.is_none() && record.value.phase != Phase::Stable => {
                return refuse(format!(
                    "replica set {name} has no primary yet, which a dump needs: `vtctl replica-set show {name}` says why"
                ));
            }
            Some(record) => record.value.clone(),
        };
        let what = format!("{} of {}", list(follow.databases.iter()), follow.address());
        let (kind, message) = if begins {
            (
                EventKind::FollowBegun,
                format!("the replica set now follows {what}"),
            )
        } else {
            (
                EventKind::FollowAsked,
                format!("the replica set was asked to follow {what}"),
            )
        };
        let key = RecordKey::ReplicaSet(name.clone());
        // Rewriting the replica set's record gives its desired states a new generation.
        changes.push(Change::put(
            state.revision_of(&key),
            RecordValue::ReplicaSet(set),
        ));
        let revision = known.map_or(Revision::ZERO, |it| it.revision);
        changes.push(Change::put(revision, RecordValue::Follow(follow)));
        whole(command(
            request_id,
            changes,
            event(self.now, kind, &key, message),
        ))
    }

    /// Builds the changes that create the keyspaces, and the initial `Follow` record.
    fn begin(&self, asked: &Follow) -> Result<(Vec<Change>, Follow), Refusal> {
        let (state, name) = (self.state, &asked.set);
        if let Some(shard) = self.members.shards_of(state, name).next() {
            return refuse(format!(
                "replica set {name} holds keyspace {}: only a set without keyspaces can follow a server",
                shard.value.keyspace
            ));
        }
        if let Some((workflow, _)) =
            moves::unfinished(state).find(|(_, it)| it.to == *name || it.from == *name)
        {
            return refuse(format!(
                "workflow {} moves shards to or from {name}: complete or cancel it first",
                workflow.name()
            ));
        }
        if state.backup_policies.contains_key(name) {
            return refuse(format!(
                "replica set {name} has backups: use a new replica set, and back it up once it is open"
            ));
        }
        let mut changes = Vec::new();
        for database in &asked.databases {
            check_new_name(state, database)?;
            let shard = Shard {
                keyspace: database.clone(),
                range: KeyRange::full(),
                replica_set: name.clone(),
            };
            let keyspace = Keyspace::new(database.clone());
            let values = [RecordValue::Keyspace(keyspace), RecordValue::Shard(shard)];
            changes.extend(values.map(|value| Change::put(Revision::ZERO, value)));
        }
        let base = match asked.dump {
            Some(_) => GtidSet::new(),
            None => format!("{}:1", asked.id)
                .parse::<GtidSet>()
                .or_else(|error| refuse(format!("the id is not a UUID: {error}")))?,
        };
        let follow = Follow {
            base,
            loaded: Vec::new(),
            ..asked.clone()
        };
        Ok((changes, follow))
    }

    /// The replica set's record without a primary, in an epoch that none of its tablets has promised.
    fn closed(&self, set: &ReplicaSet, follow: &Follow) -> Result<ReplicaSet, Refusal> {
        let name = &set.name;
        let primary = match (&set.phase, &set.primary) {
            (Phase::Forming, _) if follow.dump.is_none() => return Ok(set.clone()),
            (Phase::Stable, Some(primary)) => primary,
            _ => {
                return refuse(format!(
                    "replica set {name} is changing its primary: try again"
                ));
            }
        };
        if let Some(dump) = &follow.dump {
            let has_base = |it: &Report| {
                it.gtid
                    .as_ref()
                    .is_some_and(|it| it.executed.contains(&follow.base))
            };
            if let Some(report) = self.reports(name).find(|it| !has_base(it)) {
                let alias = &report.tablet.alias;
                return refuse(format!("{alias} lacks rows of the dump: try again"));
            }
            if let Position::Gtids(dumped) = dump {
                // Refuses if the set has GTIDs newer than the dump: the dump lacks them, and replication skips them.
                let beyond = follow.base.subtract(dumped);
                if dumped
                    .sources()
                    .any(|it| !beyond.of_server(it.uuid()).is_empty())
                {
                    return refuse(format!(
                        "{name} has already followed this server beyond the dump: run `vtctl replica-set forget`, and make a new dump"
                    ));
                }
            }
        }
        let promised = self.reports(name).map(|it| it.promised);
        Ok(ReplicaSet {
            epoch: promised.fold(set.epoch, Epoch::max).next(),
            durability: set.durability,
            history: vec![FinishedEpoch {
                epoch: set.epoch,
                primary: primary.clone(),
                kept: follow.base.clone(),
            }],
            ..forming_set(name.clone())
        })
    }

    pub(super) fn reports(
        &self,
        set: &'a ReplicaSetName,
    ) -> impl Iterator<Item = &'a Report> + use<'a> {
        let (health, now) = (self.health, self.now);
        let tablets = self.members.of_set(set);
        tablets.filter_map(move |alias| health.answer(alias, now))
    }

    pub(super) fn followed(&self, set: &ReplicaSetName) -> Result<&'a Versioned<Follow>, Refusal> {
        the_set(self.state, Some(set))?;
        let found = self.state.follows.get(set);
        found.map_or_else(
            || missing(format!("replica set {set} is not following a server")),
            Ok,
        )
    }

    /// Why a set that replicates from an external server cannot take writes yet, with tablets grouped by reason.
    pub fn in_the_way(&self, follow: &Follow) -> Vec<String> {
        if follow.is_loading() {
            return vec!["the dump is not imported yet: if `vtctl replica-set create` has ended, run it again".to_owned()];
        }
        let mut waits: Vec<(String, Vec<String>)> = Vec::new();
        let (mut ends, mut promotable) = (Vec::new(), 0);
        for tablet in self.state.tablets_of(&follow.set).map(|it| &it.value) {
            promotable += u32::from(tablet.kind == TabletKind::Replica);
            let report = self.health.answer(&tablet.alias, self.now);
            let why = match report.map(|it| (&it.followed, &it.gtid)) {
                Some((Some(Followed::Level(at) | Followed::LevelForNow(at)), Some(gtid))) => {
                    ends.push((at, gtid.executed.of_server(&follow.id)));
                    continue;
                }
                Some((Some(Followed::Waits(why)), _)) => why.as_str(),
                Some(_) => "the agent has not begun to replicate from the old server",
                None => {
                    "the agent is not reporting: start it, or remove the tablet with `vtctl tablet delete`"
                }
            };
            match waits.iter_mut().find(|(known, _)| known == why) {
                Some((_, aliases)) => aliases.push(tablet.alias.to_string()),
                None => waits.push((why.to_owned(), vec![tablet.alias.to_string()])),
            }
        }
        let mut all: Vec<String> = waits
            .into_iter()
            .map(|(why, aliases)| format!("{}: {why}", aliases.join(", ")))
            .collect();
        if all.iter().any(|it| it.contains(NO_PASSWORD)) {
            all.push(
                "the old server's password is kept in memory only and was lost in a restart: run `vtctl replica-set create` again"
                    .to_owned(),
            );
        }
        let record = self.state.replica_sets.get(&follow.set);
        let needed = record.map_or(1, |it| it.value.durability.acks()) + 1;
        if promotable < needed {
            all.push(format!(
                "the set has {promotable} of the {needed} tablets that it needs: start more agents"
            ));
        }
        if ends.windows(2).any(|pair| pair[0].0 != pair[1].0) {
            all.push(
                "the old server's binary log still grows: stop the clients that write there with SUPER"
                    .to_owned(),
            );
        } else if ends.windows(2).any(|pair| pair[0].1 != pair[1].1) {
            // Without GTIDs, differing counts are the only sign that a transaction was skipped or applied twice.
            all.push("the tablets count different numbers of transactions: delete those whose mysqld has crashed meanwhile".to_owned());
        }
        all
    }

    /// Refuses to open a set whose old server still takes the writes of privileged users, which would be lost.
    pub fn require_super_read_only(&self, set: &'a ReplicaSetName) -> Result<(), Refusal> {
        let mut reports = self.reports(set);
        if reports.any(|it| matches!(it.followed, Some(Followed::LevelForNow(_)))) {
            return refuse(
                "privileged users can still write to the old server: run SET GLOBAL super_read_only = ON there; if it offers only \
                 read_only, stop those users and add --accept-read-only"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Stops following the old server, so that the replica set can choose a primary.
    pub fn open_following(
        &self,
        set: &ReplicaSetName,
        request_id: &str,
    ) -> Result<Command, Refusal> {
        let follow = &self.followed(set)?.value;
        let obstacles = self.in_the_way(follow);
        if !obstacles.is_empty() {
            return refuse(format!("{set} cannot open: {}", obstacles.join("; ")));
        }
        let message = format!(
            "the replica set has the last transaction of {} and opens for writes",
            follow.address()
        );
        self.end_following(
            set,
            Vec::new(),
            (EventKind::FollowOpened, message),
            request_id,
        )
    }

    /// Abandons following a server. The keyspaces are deleted too, because their rows are out of date from now on.
    pub fn forget_following(
        &self,
        set: &ReplicaSetName,
        request_id: &str,
    ) -> Result<Command, Refusal> {
        if let Some(way) = self.state.ways_back.get(set) {
            return self.forget_returned(way, request_id);
        }
        let follow = &self.followed(set)?.value;
        let mut changes = Vec::new();
        for name in follow
            .databases
            .iter()
            .filter(|it| self.state.keyspaces.contains_key(*it))
        {
            changes.extend(delete_keyspace(self.state, name, request_id, self.now)?.changes);
        }
        let message = format!(
            "the replica set stops following {}, and its keyspaces are deleted",
            follow.address()
        );
        self.end_following(
            set,
            changes,
            (EventKind::FollowForgotten, message),
            request_id,
        )
    }

    fn end_following(
        &self,
        set: &ReplicaSetName,
        mut changes: Vec<Change>,
        (kind, message): (EventKind, String),
        request_id: &str,
    ) -> Result<Command, Refusal> {
        let (follow, record) = (self.followed(set)?, the_set(self.state, Some(set))?);
        changes.push(Change::delete(
            follow.revision,
            RecordKey::Follow(set.clone()),
        ));
        let same = RecordValue::ReplicaSet(record.value.clone());
        changes.push(Change::put(record.revision, same));
        let event = event(self.now, kind, &RecordKey::ReplicaSet(set.clone()), message);
        whole(command(request_id, changes, event))
    }
}

/// The updated `Follow` record after a repeated request for the same server, databases and dump.
fn go_on(known: &Follow, asked: &Follow) -> Result<Follow, Refusal> {
    if (&known.source, &known.databases, &known.dump)
        != (&asked.source, &asked.databases, &asked.dump)
    {
        return refuse(format!(
            "replica set {0} already follows {1} with a different server, databases or dump: run `vtctl replica-set forget {0}` first",
            known.set,
            known.address()
        ));
    }
    let is_loaded = |it: &&KeyspaceName| known.loaded.contains(it) || asked.loaded.contains(it);
    let loaded: Vec<_> = known.databases.iter().filter(is_loaded).cloned().collect();
    let has_ended = known.is_loading() && loaded == known.databases;
    Ok(Follow {
        id: known.id.clone(),
        base: if has_ended { &asked.base } else { &known.base }.clone(),
        loaded,
        ..asked.clone()
    })
}
