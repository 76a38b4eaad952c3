//! What a move of shards means for a session's transaction, its connection and its reads on replicas.

use vt_proto::ids::{KeyspaceName, ReplicaSetName};
use vt_proto::moves::Handover;
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot};
use vt_sql::Kind;
use vt_wire::command::Command;

use super::SwitchFollower;
use crate::backend::route::find_replica_set;
use crate::backend::settle;
use crate::catalog::is_sharded;
use crate::state::Written;

pub(super) struct LeftBehind {
    keyspace: KeyspaceName,
    at: ReplicaSetName,
    /// The keyspace's first shard has moved, so other sessions could take the same named locks.
    has_lost_locks: bool,
}

impl SwitchFollower<'_> {
    /// Whether the command may use the keyspace without naming it, through a statement prepared on the server.
    pub(super) fn may_reach(&self, keyspace: &KeyspaceRoute) -> bool {
        let Command::Query(sql) = self.command else {
            return false;
        };
        keyspace
            .shards
            .iter()
            .any(|it| self.is_connected_to(&it.replica_set))
            && vt_sql::statements(sql, &self.state.common.lex)
                .any(|it| matches!(it.kind, Kind::Execute { .. } | Kind::Call))
    }

    /// Rolls back a transaction that has used shards being moved and now finds one closed. Otherwise it would deadlock:
    /// the statement waits for the move's switch, and the switch waits for the transaction.
    pub(super) fn end_if_in_the_way(&mut self) {
        if self.known.replans == 0 {
            self.known.used_moving_shards = self.state.common.uses_moving_shards.get();
        } else if !self.known.used_moving_shards {
            self.state.common.uses_moving_shards.set(false);
        } else {
            let snapshot = self.worker.topology.load();
            let held = snapshot
                .keyspaces
                .iter()
                .filter(|it| it.is_handing_over() && self.concerns(it));
            let held = Vec::from_iter(held.map(|it| it.name.to_string()));
            self.known.switched.extend(held);
        }
    }

    pub(super) fn follow_moves(&mut self, before: &RoutingSnapshot, now: &RoutingSnapshot) {
        if self.may_be_in_transaction() && before.version != now.version {
            self.known
                .switched
                .extend(self.worker.topology.table_switches_since(before));
        }
        for keyspace in &now.keyspaces {
            for handover in keyspace.handovers_since(before) {
                self.follow_move(keyspace, handover);
                self.note_left_behind(now, keyspace, handover);
            }
        }
    }

    /// Whether a transaction may be open. An error packet does not show whether its statement began one.
    fn may_be_in_transaction(&self) -> bool {
        let state = &self.state;
        state.is_in_transaction()
            || state.may_have_ended && !state.is_autocommit() && state.lease.is_some()
    }

    fn is_connected_to(&self, set: &ReplicaSetName) -> bool {
        self.state
            .lease
            .as_ref()
            .is_some_and(|it| it.place.replica_set == *set)
    }

    fn follow_move(&mut self, keyspace: &KeyspaceRoute, handover: &Handover) {
        let mut written = self.state.common.written.borrow_mut();
        if written.contains_key(&handover.from)
            && let Some(opened) = Written::parse(handover.opened_at.to_string().as_bytes())
        {
            let both = written.get(&handover.to).map(|it| it.with(&opened));
            written.insert(handover.to.clone(), both.unwrap_or(opened));
        }
        drop(written);
        self.state.forget_places();
        // End the transaction if the keyspace is unsharded (it cannot change servers), or its snapshot may lack rows.
        let must_end = if self.state.is_in_transaction() {
            !is_sharded(keyspace) || self.transaction.may_miss_rows_at(self.state, &handover.to)
        } else {
            self.may_be_in_transaction() && self.is_connected_to(&handover.to)
        };
        if must_end {
            self.known.switched.push(keyspace.name.to_string());
        }
    }

    fn note_left_behind(
        &mut self,
        now: &RoutingSnapshot,
        keyspace: &KeyspaceRoute,
        handover: &Handover,
    ) {
        let (from, name) = (&handover.from, keyspace.name.as_str());
        let has_first_moved = keyspace
            .shards
            .first()
            .is_some_and(|it| handover.schemas.contains(&it.schema));
        let is_own = self.state.database_name() == name;
        let has_lost_locks =
            is_own && has_first_moved && self.transaction.has_locks_at(self.state, from);
        // Check whether the session's default shard (the first, or the one chosen with USE) has moved. Unplanned
        // statements run there, while sharded plans can use extra connections.
        let home = find_replica_set(now, self.state.database(), &[]).ok();
        let has_home_moved = home.is_some_and(|(set, schema)| {
            set.name != *from
                && handover
                    .schemas
                    .iter()
                    .any(|it| Some(it.as_str()) == schema)
        });
        let has_left = has_home_moved || keyspace.shards.iter().all(|it| it.replica_set != *from);
        if has_lost_locks && self.state.is_in_transaction() {
            self.known.switched.push(name.to_owned());
        }
        self.known
            .left_behind
            .retain(|it| it.keyspace != keyspace.name || it.at != handover.to || it.has_lost_locks);
        if has_lost_locks || has_left && self.is_connected_to(from) {
            self.known.left_behind.push(LeftBehind {
                keyspace: keyspace.name.clone(),
                at: from.clone(),
                has_lost_locks,
            });
        }
    }

    /// Temporary tables stay in the old schemas. A statement that is meant for one would reach a permanent table of its name.
    pub(super) fn note_temporary_tables(&mut self, keyspace: &KeyspaceRoute) {
        let lease = self.state.lease.as_ref();
        if let Some(lease) = lease.filter(|_| self.state.pins.has_temporary_table) {
            self.known.left_behind.push(LeftBehind {
                keyspace: keyspace.name.clone(),
                at: lease.place.replica_set.clone(),
                has_lost_locks: false,
            });
        }
    }

    /// Releases the connection to a server that a keyspace has left, at the first command for that keyspace outside a
    /// transaction. The client gets one error about its lost session state, as after a failover.
    pub(super) fn leave_old_set(&mut self) {
        let snapshot = self.worker.topology.load();
        for left in std::mem::take(&mut self.known.left_behind) {
            let has_locks =
                left.has_lost_locks && self.transaction.has_locks_at(self.state, &left.at);
            let is_there = has_locks || self.state.is_bound() && self.is_connected_to(&left.at);
            let Some(keyspace) = snapshot
                .keyspace(left.keyspace.as_str())
                .filter(|_| is_there)
            else {
                continue;
            };
            let is_own = self.state.database_name() == keyspace.name.as_str();
            if self.state.is_in_transaction() || !is_own && !self.concerns(keyspace) {
                self.known.left_behind.push(left);
            } else if has_locks {
                self.transaction.close(self.worker, self.state);
                self.state.pins.state = true;
            } else {
                settle::release(self.worker, self.state);
            }
        }
    }
}
