//! Checks a new vschema, or DDL for a sharded keyspace, before it is written. The coordinator cannot see tables and
//! rows, so it asks a router, which runs the same check for its own clients.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tonic::Status;
use vt_coordinator_core::log::state::State;
use vt_coordinator_core::{Core, intent, log::refusal::Refusal};
use vt_proto::{
    ids::KeyspaceName,
    wire::{AgentAnswers, DefinitionCheck, Verdict, agent_request::What},
};

use super::{error, routers::Routers};
use crate::node::{Handle, NodeStatus};

/// How long to wait for a router. Routers connect to a new leader within about a second.
const JOIN_TIME_MAX: Duration = Duration::from_secs(2);
const JOIN_PAUSE: Duration = Duration::from_millis(100);
/// The time limit of the check. `vtctl` waits longer for an answer.
const CHECK_TIME_MAX: Duration = Duration::from_secs(6);
/// The time limit grows by one second for every this many bytes of vschema.
const BYTES_PER_SECOND: usize = 10_000;
/// The time limit for checking DDL, which may search a table for duplicates. `vtctl` waits longer for DDL.
const DDL_CHECK_TIME_MAX: Duration = Duration::from_secs(60);

/// The vschema or DDL change to check.
pub enum Change {
    Vschema {
        tables: Vec<(String, String)>,
        replace: bool,
    },
    Schema(Vec<String>),
    /// DDL that a workflow runs by copying tables.
    Copy(Vec<String>),
    /// New shards, which get their tables from one of the old.
    Shards,
}

/// What to ask a router, and whether the keyspace has several shards. `None` if there is nothing to check.
fn question(state: &State, name: &KeyspaceName, change: Change) -> Option<(DefinitionCheck, bool)> {
    let is_copy = matches!(change, Change::Copy(_));
    let has_shards = state.shards_in(name).nth(1).is_some();
    let needs_equal_shards = has_shards && matches!(change, Change::Shards);
    let (tables, replace, statements) = match change {
        Change::Vschema { tables, replace } => (tables, replace, Vec::new()),
        Change::Schema(statements) | Change::Copy(statements) => (Vec::new(), false, statements),
        Change::Shards => Default::default(),
    };
    // Without shards, only the statements of stored programs can do harm.
    let concerns_programs = |sql: &String| {
        let sql = sql.to_ascii_lowercase();
        sql.contains("delete") || sql.contains("trigger")
    };
    let is_unsharded = !has_shards && statements.iter().any(concerns_programs);
    let change = intent::vschema_change(state, name, &tables, replace);
    let (vschema, after) = change.or(is_unsharded.then(Default::default))?;
    let mut sets = state
        .shards_in(name)
        .filter_map(|it| state.replica_sets.get(&it.value.replica_set));
    // The check is skipped until all the keyspace's replica sets have had a primary: it has no tables before that.
    let has_servers = sets.all(|it| it.value.primary.is_some() || it.value.epoch.0 > 0);
    let is_due = after != vschema || !statements.is_empty() || needs_equal_shards;
    let check = DefinitionCheck {
        keyspace: name.to_string(),
        new_vschema: if after == vschema {
            String::new()
        } else {
            after
        },
        vschema,
        statements,
        is_copy,
        needs_equal_shards,
        ..DefinitionCheck::default()
    };
    (has_servers && is_due).then_some((check, has_shards))
}

/// Fails if the change would hide rows. None: there was nothing to check.
pub async fn check(
    node: &Handle,
    routers: &Routers,
    keyspace: &KeyspaceName,
    change: Change,
) -> Result<Option<Verdict>, Status> {
    let name = keyspace.clone();
    let look = move |core: &Core, _: &NodeStatus| question(core.state(), &name, change);
    let Some((check, has_shards)) = node.read(true, look).await.map_err(error::of_read)? else {
        return Ok(None);
    };
    let Some(router) = able_router(routers).await else {
        // With one shard, no row can be hidden.
        return if has_shards {
            Err(Status::failed_precondition(format!(
                "no router is connected to check this against the tables of {keyspace}: start one"
            )))
        } else {
            Ok(None)
        };
    };
    let more = Duration::from_secs((check.new_vschema.len() / BYTES_PER_SECOND) as u64);
    let limit = if check.statements.is_empty() && !check.needs_equal_shards {
        DDL_CHECK_TIME_MAX.min(CHECK_TIME_MAX + more)
    } else {
        DDL_CHECK_TIME_MAX
    };
    let answers = routers
        .ask_within(What::Check(check), |it| it == router, limit)
        .await;
    let reason = match verdicts(answers).next() {
        Some((
            _,
            Verdict {
                refusal: Some(reason),
                ..
            },
        )) => reason,
        Some((_, verdict)) => return Ok(Some(verdict)),
        None => format!(
            "router {router} could not check the tables of {keyspace} within {} s; see that their primaries serve, or send the change \
             to a router as SQL, where the check has no time limit",
            limit.as_secs()
        ),
    };
    Err(error::of_refusal(&Refusal::Invalid { reason }))
}

/// Returns when the connected routers have this revision, or after a second. A router with an older vschema would put
/// the rows of a new table into the first shard.
pub async fn await_routers(routers: &Routers, revision: u64) -> AgentAnswers {
    let check = DefinitionCheck {
        revision,
        ..DefinitionCheck::default()
    };
    routers.ask(What::Check(check), |_| true).await
}

pub(super) async fn able_router(routers: &Routers) -> Option<String> {
    let deadline = Instant::now() + JOIN_TIME_MAX;
    while routers.count() == 0 && Instant::now() < deadline {
        sleep(JOIN_PAUSE).await;
    }
    verdicts(await_routers(routers, 0).await)
        .next()
        .map(|it| it.0)
}

pub(super) fn verdicts(all: AgentAnswers) -> impl Iterator<Item = (String, Verdict)> {
    all.answers
        .into_iter()
        .filter_map(|it| Some((it.router, it.answer?.verdict?)))
}
