//! Keeps the table definitions and the vschema of a sharded keyspace consistent. The rules are in
//! `vt_planner::ddl`; this module reads their input from the servers. It checks clients' DDL and ALTER VSCHEMA,
//! and the changes that the leading coordinator is asked to apply.

mod announce;
mod audit;
mod barred;
mod cascades;
mod differences;
mod entries;
mod facts;
mod for_streams;
mod former_keys;
mod holders;
mod local_times;
mod parents;
mod programs;
mod proofs;
mod renames;
mod rows;
mod stored_keys;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;
use vt_planner::ddl::{
    Changes, TableFacts, Verb, check_entry, check_statement, newly_numbered, unenforceable_keys,
};
use vt_planner::sharding::Refusal;
use vt_proto::routing::RoutingSnapshot;
use vt_proto::wire::agent_request::What;
use vt_proto::wire::{AgentRequest, AlterVschema, DefinitionCheck, Verdict};
use vt_sql::{LexOptions, splice::quoted_name};
use vt_vschema::{CompiledKeyspace, CompiledTable, Keyspace, OWN_LOOKUP_SUFFIX};

pub use self::announce::{announce_ddl, may_be_changed_by_programs, may_outdate};
pub use self::barred::{find_barred, has_suspects};
pub use self::cascades::{QualifiedName, changed_tables, may_delete_from_several};
use self::entries::Draft;
pub use self::facts::Inspector;
pub use self::for_streams::{KeysInForce, Reached, cascading_keys, spanning_keys};
pub use self::former_keys::may_end_keys;
pub use self::local_times::table_with_local_times;
pub use self::renames::VschemaSteps;
use super::Shared;
use super::backend::own_account::OwnAccount;
use super::backend::{Failure, Worker};
use super::error::RouterError;
pub use crate::elsewhere::Checks;

/// How long to wait for this router to receive new routing. After a timeout, statements may briefly use the old.
const NEWS_TIME_MAX: Duration = Duration::from_secs(2);

fn refusal(reason: String) -> Failure {
    Refusal::Definition(reason).into()
}

fn is_refusal(failure: &Failure) -> bool {
    matches!(
        failure,
        Failure::Answer(RouterError::OverShards(Refusal::Definition(_)))
    )
}

/// Compiles a vschema. `None` if it has errors, which the coordinator reports.
fn compile(vschema: &str) -> Option<CompiledKeyspace> {
    Keyspace::parse(vschema).ok()?.document.compile().ok()
}

impl Inspector<'_> {
    /// Checks a DDL statement. Returns the metadata of each table that it changes and that the vschema lists.
    pub async fn check_statement(
        &self,
        changes: &Changes,
        vschema: &CompiledKeyspace,
    ) -> Result<Vec<TableFacts>, Failure> {
        let mut all = Vec::new();
        if self.has_several_shards() {
            self.check_programs_after_ddl(changes, vschema).await?;
        }
        for name in changes
            .tables
            .iter()
            .filter(|_| changes.verb != Verb::Other)
        {
            let is_listed = vschema.table(name).is_some();
            let facts = if is_listed {
                self.facts(name).await?
            } else {
                TableFacts {
                    name: name.clone(),
                    ..TableFacts::default()
                }
            };
            if self.has_several_shards() {
                check_statement(changes, vschema, &facts).map_err(refusal)?;
                self.check_numbering(changes, vschema, &facts).await?;
            }
            all.extend(is_listed.then_some(facts));
        }
        Ok(all)
    }

    async fn check_numbering(
        &self,
        changes: &Changes,
        vschema: &CompiledKeyspace,
        facts: &TableFacts,
    ) -> Result<(), Failure> {
        let entry = vschema.table(&facts.name);
        let Some(column) = entry.and_then(|it| newly_numbered(changes, it, facts)) else {
            return Ok(());
        };
        let column = quoted_name(&column);
        if self
            .has_row(facts, &format!("{column} IS NULL OR {column} = 0"))
            .await?
        {
            Err(refusal(format!(
                "{} has rows with NULL or 0 in {column}, which each shard would number separately; give them ids first",
                facts.name()
            )))
        } else {
            Ok(())
        }
    }

    /// Fails if, under the new vschema, queries would miss rows, or a key would not hold.
    pub async fn check_vschema(
        &self,
        before: &CompiledKeyspace,
        after: &CompiledKeyspace,
    ) -> Result<(), Failure> {
        let mut changed: Vec<_> = after
            .tables()
            .filter(|(name, it)| before.table(name) != Some(it))
            .collect();
        if changed.is_empty() || !self.has_several_shards() {
            return Ok(());
        }
        let present = self.table_names().await?;
        let before = &self.with_name_case(before).await?;
        let after = &self.with_name_case(after).await?;
        for (name, _) in &changed {
            after.check_single_entry(name).map_err(refusal)?;
        }
        let present = BTreeSet::from_iter(present.iter().map(|it| after.spelling(it).into_owned()));
        changed.retain(|it| present.contains(it.0));
        for (name, entry) in changed {
            let (facts, keys) = (self.facts(name).await?, self.keys(name).await?);
            self.check_entry(&facts, before.table(name), entry).await?;
            let known = unenforceable_keys(&facts, &keys, before);
            let mut problems = unenforceable_keys(&facts, &keys, after).into_iter();
            if let Some(problem) = problems.find(|it| !known.contains(it)) {
                return Err(refusal(problem));
            }
            if let Some(old) = before.table(name) {
                self.check_dropped_waivers((&facts, &keys), old, entry)
                    .await?;
            }
        }
        self.check_programs(before, after).await
    }

    async fn check_entry(
        &self,
        facts: &TableFacts,
        before: Option<&CompiledTable>,
        after: &CompiledTable,
    ) -> Result<(), Failure> {
        for proof in check_entry(facts, before, after).map_err(refusal)? {
            if !self.holds(&proof, facts, after).await? {
                return Err(refusal(proof.failure(facts)));
            }
        }
        Ok(())
    }

    /// Checks DDL that agents run in each shard, without a router. Returns the ALTER VSCHEMA statements that must run
    /// first. `renamed` collects the tables whose entries are copied.
    async fn check_schema_change(
        &self,
        sql: &str,
        draft: &mut Draft,
        renamed: &mut Vec<Vec<u8>>,
    ) -> Result<Vec<String>, Failure> {
        let changes = Changes::read_in(&draft.compiled, sql.as_bytes(), &LexOptions::default());
        if changes.has_query && self.has_several_shards() {
            return Err(refusal(format!(
                "`{sql:.80}` would run its query in each shard separately; send it with `vtctl sql`"
            )));
        }
        let mut named = changes
            .tables
            .iter()
            .chain(changes.renames.iter().map(|it| &it.0));
        if named.any(|it| renamed.contains(it)) && !changes.drops {
            return Err(refusal(format!(
                "`{sql:.80}` cannot be checked until the RENAME before it has run; apply them one after the other"
            )));
        }
        let entry = self.plan_entry(&changes, draft, false).await?;
        let vschema = &draft.compiled;
        let all = self.check_statement(&changes, vschema).await?;
        let renaming = self.plan_renames(&changes, vschema).await?;
        if !renaming.before.is_empty() {
            renamed.extend(changes.renames.iter().map(|it| it.1.clone()));
        }
        let has_unique_lookup = |it: &CompiledTable| it.owned_lookups().any(|it| it.1.is_unique);
        let leaves_lookup_rows = |it: &TableFacts| {
            !it.filled_shards.is_empty() && vschema.table(&it.name).is_some_and(has_unique_lookup)
        };
        let has_own_lookup = |it: &TableFacts| {
            let mut lookups = vschema
                .table(&it.name)
                .into_iter()
                .flat_map(CompiledTable::owned_lookups);
            lookups.any(|(vindex, lookup)| {
                lookup.table.ends_with(OWN_LOOKUP_SUFFIX)
                    && it.is_table()
                    && vindex.columns.iter().any(|it| changes.retypes(it))
            })
        };
        let needs_router = changes.verb == Verb::AlterTable && all.iter().any(has_own_lookup)
            || changes.verb == Verb::RemoveRows && all.iter().any(leaves_lookup_rows)
            || !renaming.after.is_empty()
            || !renaming.emptied.is_empty();
        if needs_router {
            Err(refusal(format!(
                "`{sql:.80}` affects a table with lookup vindexes, which only a router maintains; send it with `vtctl sql`, or drop the lookup vindex first if a foreign key prevents that"
            )))
        } else {
            Ok([entry.before, renaming.before].concat())
        }
    }
}

/// The timeout for ALTER VSCHEMA. The leader checks the whole vschema, which may have thousands of tables.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(20);

/// Has the leading coordinator run an ALTER VSCHEMA, and waits until this router knows of it.
pub async fn send_change(
    worker: &Worker,
    shared: &Shared,
    user: &str,
    keyspace: &str,
    statement: &str,
) -> Result<(), RouterError> {
    let refused = |reason: String| RouterError::VschemaUnchanged {
        keyspace: keyspace.to_owned(),
        reason,
    };
    let vschema =
        |snapshot: &RoutingSnapshot| snapshot.keyspace(keyspace).map(|it| it.vschema.clone());
    let before = vschema(&worker.topology.load());
    let question = AgentRequest {
        user: user.to_owned(),
        what: Some(What::AlterVschema(AlterVschema {
            keyspace: keyspace.to_owned(),
            statement: statement.to_owned(),
        })),
        ..AgentRequest::default()
    };
    let leader = shared
        .elsewhere
        .as_ref()
        .ok_or_else(|| refused("this router has no coordinator".to_owned()))?;
    let answered = leader.ask_within(question, CHANGE_TIME_MAX).await;
    answered.map_err(|why| refused(why.to_string()))?;
    // The change has succeeded, even if this wait times out.
    await_routing(worker, |it| vschema(it) != before).await;
    Ok(())
}

/// Waits for a routing snapshot that satisfies `is_wanted`. Returns false on timeout.
async fn await_routing(worker: &Worker, is_wanted: impl Fn(&RoutingSnapshot) -> bool) -> bool {
    let mut news = worker.topology.subscribe();
    if !is_wanted(&worker.topology.load()) {
        worker.topology.used().refresh();
    }
    let heard =
        async { while !is_wanted(&worker.topology.load()) && news.changed().await.is_ok() {} };
    timeout(NEWS_TIME_MAX, heard).await.is_ok()
}

/// Runs the checks of DDL and vschemas that the leading coordinator requests. The leader limits their concurrency.
pub async fn serve(worker: Rc<Worker>, shared: Arc<Shared>, mut checks: Checks) {
    while let Some((check, answer)) = checks.recv().await {
        let (worker, shared) = (Rc::clone(&worker), Arc::clone(&shared));
        tokio::task::spawn_local(async move {
            let verdict = verdict(&worker, &shared, &check)
                .await
                .unwrap_or_else(|failure| Verdict {
                    refusal: Some(match failure {
                        Failure::Answer(RouterError::OverShards(Refusal::Definition(reason))) => {
                            reason
                        }
                        Failure::Answer(error) | Failure::AnswerAfterPart(error, _) => format!(
                            "the tables of {} could not be checked: {error}",
                            check.keyspace
                        ),
                        Failure::Client(error) => error.to_string(),
                    }),
                    ..Verdict::default()
                });
            // Ignore a failed send: the coordinator may have stopped waiting for the result.
            let _ = answer.send(verdict);
        });
    }
}

async fn verdict(
    worker: &Worker,
    shared: &Shared,
    check: &DefinitionCheck,
) -> Result<Verdict, Failure> {
    let mut verdict = Verdict::default();
    await_routing(worker, |it| it.version.revision.0 >= check.revision).await;
    if check.keyspace.is_empty() {
        return Ok(verdict);
    }
    // Wait until this router knows the keyspace, which may have been created a moment ago.
    await_routing(worker, |it| it.keyspace(&check.keyspace).is_some()).await;
    // Add the check to the process list, so that an operator can see it and KILL it.
    let id = shared.next_session.fetch_add(1, Ordering::Relaxed) as u32 & (u32::MAX >> 1);
    let listed = shared.processlist.enter(id, ([127, 0, 0, 1], 0).into());
    listed.process().begin(
        "Query",
        format!("checking the tables of {}", check.keyspace).as_bytes(),
        std::time::Instant::now(),
    );
    let inspector = Inspector::new(
        OwnAccount {
            worker,
            process: listed.process(),
        },
        &check.keyspace,
    )?;
    for sql in &check.statements {
        let lex = LexOptions::default();
        inspector.check_for_programs(sql.as_bytes(), &lex).await?;
    }
    if check.is_audit {
        verdict.problems = find_barred(&inspector).await?.1;
        verdict
            .problems
            .extend(audit::torn_commits(&inspector).await?);
    }
    let Some(vschema) = compile(&check.vschema) else {
        return Ok(verdict);
    };
    let vschema = if check.new_vschema.is_empty() {
        inspector.with_name_case(&vschema).await?
    } else {
        vschema
    };
    if check.is_audit {
        verdict.problems.extend(inspector.audit(&vschema).await?);
    }
    if check.needs_equal_shards
        && let Some(it) = inspector.differing_tables(&vschema).await?.first()
    {
        return Err(refusal(format!(
            "table {} would be taken from one shard, but {}",
            it.table, it.message
        )));
    }
    if let Some(after) = compile(&check.new_vschema) {
        inspector.check_vschema(&vschema, &after).await?;
    }
    verdict.vschema_changes = check_statements(&inspector, check, &vschema).await?;
    Ok(verdict)
}

/// Returns the ALTER VSCHEMA statements that must run first.
async fn check_statements(
    inspector: &Inspector<'_>,
    check: &DefinitionCheck,
    vschema: &CompiledKeyspace,
) -> Result<Vec<String>, Failure> {
    let mut changes = Vec::new();
    let (mut renamed, mut draft) = (Vec::new(), Draft::new(&check.vschema, vschema));
    let deadline = tokio::time::Instant::now() + rows::SEARCH_TIME_MAX;
    for sql in &check.statements {
        for change in inspector
            .check_schema_change(sql, &mut draft, &mut renamed)
            .await?
        {
            if !changes.contains(&change) {
                changes.push(change);
            }
        }
        inspector
            .check_rows((sql, check.is_copy), &draft.compiled, deadline)
            .await?;
    }
    for sql in &check.switched_statements {
        inspector.check_switched_keys(sql, vschema).await?;
    }
    Ok(changes)
}
