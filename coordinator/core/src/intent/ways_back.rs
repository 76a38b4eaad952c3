//! Requests about the way back after a migration: the old server replicates from the replica set through a router, until
//! applications return to it or the operator gives that up.

use vt_proto::{
    audit::EventKind,
    epoch::Revision,
    follow::WayBack,
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName, UserName},
    wire::WayBackAction as Action,
};

use super::{
    backups::LeaderView, command, delete_keyspace, drop_user, event, missing, refuse, the_set,
    whole,
};
use crate::log::{
    checks::ends_way_back,
    command::{Change, Command, RecordKey, RecordValue},
    refusal::Refusal,
    state::{State, Versioned},
};

pub fn way_back<'a>(
    state: &'a State,
    set: &ReplicaSetName,
) -> Result<&'a Versioned<WayBack>, Refusal> {
    the_set(state, Some(set))?;
    let none = || {
        missing(format!(
            "replica set {set} has no way back: only `vtctl replica-set open --replicate-back` keeps one"
        ))
    };
    state.ways_back.get(set).map_or_else(none, Ok)
}

/// Refuses `what` in a keyspace that an old server replicates.
pub fn check_replicable(state: &State, keyspace: &KeyspaceName, what: &str) -> Result<(), Refusal> {
    let mut all = state.ways_back.values().map(|it| &it.value);
    match all.find(|it| it.databases.contains(keyspace)) {
        Some(way) => refuse(ends_way_back(way, what)),
        None => Ok(()),
    }
}

impl LeaderView<'_> {
    pub fn change_way_back(
        &self,
        set: &ReplicaSetName,
        action: Action,
        request_id: &str,
    ) -> Result<Command, Refusal> {
        if action == Action::Open {
            return self.open_with_way_back(set, request_id);
        }
        let record = way_back(self.state, set)?;
        let (way, server) = (&record.value, record.value.address());
        let with = |is_closed| {
            let changed = RecordValue::WayBack(WayBack {
                is_closed,
                ..way.clone()
            });
            vec![Change::put(record.revision, changed)]
        };
        let (changes, message) = match action {
            Action::Return => (with(true), format!("applications return to {server}")),
            Action::CancelReturn => (with(false), format!("the return to {server} was cancelled")),
            Action::GiveUp if way.is_closed => {
                return refuse(format!(
                    "the keyspaces of {set} are read-only for the return to {server}: run `vtctl replica-set return {set} --cancel` first"
                ));
            }
            Action::GiveUp => (
                self.remove_way_back(record, request_id)?,
                format!("the way back to {server} was given up"),
            ),
            Action::Open | Action::Unspecified => return refuse("name an action".to_owned()),
        };
        self.way_back_command(set, changes, message, request_id)
    }

    /// Deletes the keyspaces of a replica set whose applications have returned to their old server.
    pub(super) fn forget_returned(
        &self,
        record: &Versioned<WayBack>,
        request_id: &str,
    ) -> Result<Command, Refusal> {
        let (way, set) = (&record.value, &record.value.set);
        if !way.is_closed {
            return refuse(format!(
                "replica set {set} is open: `vtctl replica-set return {set}` goes back to {}, and `vtctl replica-set stay {set}` gives that up",
                way.address()
            ));
        }
        let mut changes = self.remove_way_back(record, request_id)?;
        for name in &way.databases {
            changes.extend(delete_keyspace(self.state, name, request_id, self.now)?.changes);
        }
        let message = format!(
            "the keyspaces that have returned to {} are deleted",
            way.address()
        );
        self.way_back_command(set, changes, message, request_id)
    }

    fn open_with_way_back(
        &self,
        set: &ReplicaSetName,
        request_id: &str,
    ) -> Result<Command, Refusal> {
        let mut opening = self.open_following(set, request_id)?;
        let follow = &self.followed(set)?.value;
        let names = (1..).map(|it| format!("way_back{it}").parse::<UserName>());
        let is_free = |name: &UserName| {
            let mut ways = self.state.ways_back.values();
            !self.state.users.contains_key(name) && ways.all(|it| it.value.stream_user != *name)
        };
        let Some(stream_user) = names.map_while(Result::ok).find(is_free) else {
            return refuse("there is no free name for the user of the way back".to_owned());
        };
        let positions = self.reports(set).filter_map(|it| it.gtid.as_ref());
        let way = WayBack {
            set: set.clone(),
            old_server: follow.source.clone(),
            user: follow.user.clone(),
            tls: follow.tls,
            databases: follow.databases.clone(),
            stream_user,
            opened_at: positions.fold(GtidSet::new(), |all, it| all.union(&it.executed)),
            is_closed: false,
        };
        let change = Change::put(Revision::ZERO, RecordValue::WayBack(way));
        opening.changes.push(change);
        whole(opening)
    }

    fn remove_way_back(
        &self,
        record: &Versioned<WayBack>,
        request_id: &str,
    ) -> Result<Vec<Change>, Refusal> {
        let way = &record.value;
        let key = RecordKey::WayBack(way.set.clone());
        let mut changes = vec![Change::delete(record.revision, key)];
        if self.state.users.contains_key(&way.stream_user) {
            changes.extend(drop_user(self.state, &way.stream_user, request_id, self.now)?.changes);
        }
        Ok(changes)
    }

    fn way_back_command(
        &self,
        set: &ReplicaSetName,
        changes: Vec<Change>,
        message: String,
        request_id: &str,
    ) -> Result<Command, Refusal> {
        let key = RecordKey::ReplicaSet(set.clone());
        let event = event(self.now, EventKind::FollowWayBack, &key, message);
        whole(command(request_id, changes, event))
    }
}
