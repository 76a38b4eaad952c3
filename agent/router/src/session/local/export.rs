//! SHOW VITRAIL EXPORT: what a dump has to know about the session's keyspace, and cannot find out with its user's rights.

use std::collections::BTreeSet;

use vt_planner::vitess::Rows;
use vt_wire::result_set::TextResult;

use super::vitess::rows;
use crate::backend::own_account::OwnAccount;
use crate::backend::{Failure, Target, internal, settle};
use crate::error::RouterError;
use crate::session::Session;
use crate::state::{Database, Role};

/// MySQL hides these from a user who may not change or run them.
const COUNT_PROGRAMS: &[u8] = b"SELECT \
    (SELECT COUNT(*) FROM information_schema.routines WHERE routine_schema = DATABASE()) + \
    (SELECT COUNT(*) FROM information_schema.triggers WHERE trigger_schema = DATABASE()) + \
    (SELECT COUNT(*) FROM information_schema.events WHERE event_schema = DATABASE())";

impl Session {
    pub(super) async fn show_export(&mut self) -> Result<Rows, Failure> {
        let database = self.state.database.clone().ok_or(RouterError::NoDatabase)?;
        self.check_entry(&database)?;
        let snapshot = self.worker.topology.load();
        let unknown = || RouterError::UnknownDatabase(database.name().to_owned());
        let keyspace = snapshot.keyspace(database.name()).ok_or_else(unknown)?;
        let mut shards = Vec::from_iter(&keyspace.shards);
        if let Database::Shard { range, .. } = &database
            && shards.iter().any(|it| it.range == *range)
        {
            shards.retain(|it| it.range == *range);
        }
        let first = shards.first().ok_or_else(unknown)?;
        let target = Target::of(first);
        let (worker, process, role) = (&self.worker, &self.state.process, self.state.role());
        let mut state = OwnAccount { worker, process }.session();
        // A dump from replicas needs no primary.
        let name = database.name().to_owned();
        state.database = Some(Database::Keyspace { name, role });
        let answer =
            internal::run_at(worker.side(), &mut state, COUNT_PROGRAMS, Some(target)).await;
        settle::release(worker.side(), &mut state);
        let counted = TextResult::parse(&answer?, state.shared_capabilities());
        let mut row = counted.map_err(RouterError::from)?.rows.concat();
        // Replicas apply the parts of a commit at their own pace.
        let sets = BTreeSet::from_iter(shards.iter().map(|it| &it.replica_set));
        let is_partial = sets.len() > 1 && matches!(role, Role::Replica | Role::Rdonly);
        row.push(Some(u8::from(is_partial).to_string().into_bytes()));
        Ok(rows(&["Programs", "Partial_commits"], vec![row]))
    }
}
