//! An online schema change: copies one table in each shard into an altered one, together with the tables whose columns
//! must be widened with it. Its check finds the cheapest way to run the statement, which may be without a workflow.

mod check;
mod copies;
mod method;
mod rehearsal;
mod survey;

use vt_proto::{
    wire::WorkflowCheckResult as Checked,
    workflow::{self, Mark},
};
use vt_sql::LexOptions;
use vt_sql::ddl::{AlterSettings, NameCase, TableChange};

use self::copies::Copies;
use crate::apply::keys::job::{CopyKind, Job};
use crate::error::{Error, Result};
use crate::frame::session::Session;
use crate::plan::{
    alter,
    flow::Flow,
    places::Side,
    reverse,
    table::{Name, quoted},
    ties::{Ties, order::sort_parents_first},
    work::Plan,
};

/// The online schema change workflow. Its first statement has the requesting session's settings.
pub struct AlterTable(pub workflow::AlterTable);

impl CopyKind for AlterTable {
    async fn problems(&self, session: &mut Session, job: &Job) -> Result<Checked> {
        let changes = self.changes(session).await?;
        Ok(Checked {
            problems: survey::obstacles(session, job, &changes).await?,
            ..Checked::default()
        })
    }

    async fn create_copies(&self, session: &mut Session, job: &Job) -> Result<Ties> {
        let (changes, places) = (self.changes(session).await?, &job.places);
        let mut ties = None::<Ties>;
        for (home, schema) in places.old_homes.iter().zip(&places.parked_new()) {
            let copies = Copies {
                id: places.id,
                settings: self.settings(),
                home,
                schema,
            };
            let own = copies.create(session, &changes).await?;
            copies.connect(session, &own).await?;
            if !ties.get_or_insert_with(|| own.clone()).is_like(&own) {
                return Err(Error::Stop(format!(
                    "table {} has other foreign keys or triggers in {home} than in {}; make them equal",
                    changes[0].table, places.old_homes[0]
                )));
            }
        }
        Ok(ties.unwrap_or_default())
    }

    async fn plan_tables(
        &self,
        session: &mut Session,
        job: &Job,
        side: Side,
        ties: &Ties,
    ) -> Result<Plan> {
        let (old, new) = (job.places.old_schemas(side), job.places.new_schemas(side));
        let changes = self.changes(session).await?;
        let mut plan = plan_copies(session, &changes, [&old, &new], ties).await?;
        note_local_times(session, &self.settings(), &mut plan).await?;
        if let (Side::New, [change], [back, ..]) = (side, &changes[..], &plan.opposite[..]) {
            plan.reverse_statement = reverse_statement(session, change, back, ties).await?;
        }
        Ok(plan)
    }

    async fn check(&self, session: &mut Session, job: &Job) -> Result<Checked> {
        check::check(self, session, job).await
    }

    fn settings(&self) -> AlterSettings {
        AlterSettings::detach(&self.0.statement).0
    }

    fn mark(&self, job: &Job, side: Side, plan: &Plan) -> Result<Mark> {
        let flows = Vec::from_iter(plan.flows.iter().filter(|it| it.link.is_none()));
        let is_described =
            |it: &&Flow| it.replica_problem(&self.0.statement).is_none() && !it.has_own_values();
        let statement = match side {
            _ if !self.0.further_statements.is_empty() => None,
            Side::New if flows.iter().any(|it| it.shifted_column("").is_some()) => None,
            Side::New => plan.reverse_statement.clone(),
            _ if !flows.iter().all(is_described) => None,
            _ => Some(parse(&self.0.statement)?.statement("")),
        };
        let Some((statement, flow)) = statement.zip(flows.first()) else {
            return Ok(Mark::Switch);
        };
        let status = flow.statement_status(&statement, side == Side::New);
        let homes = &job.places.old_homes;
        if !homes[0].contains('$') {
            let schema = homes[0].clone();
            return Ok(Mark::Alter {
                schema,
                statement,
                status,
            });
        }
        let first = homes.iter().find(|it| it.contains("$_"));
        Ok(Mark::AlterShards {
            schema: first.unwrap_or(&homes[0]).clone(),
            statement,
            status,
            keeps_columns: flows.iter().all(|it| it.keeps_columns),
        })
    }
}

/// Sets [`Flow::server_computes_local_times`]. That reads the whole dictionary, so it is done only if it matters.
async fn note_local_times(
    session: &mut Session,
    settings: &AlterSettings,
    plan: &mut Plan,
) -> Result<()> {
    if plan.flows.iter().any(|it| it.kept_timestamp().is_some())
        && session.environment(settings).await?.utc_offset.is_none()
        && session.computes_local_times().await?
    {
        for flow in plan.flows.iter_mut().chain(&mut plan.opposite) {
            flow.server_computes_local_times = true;
        }
    }
    Ok(())
}

fn parse(statement: &str) -> Result<TableChange> {
    TableChange::parse(AlterSettings::detach(statement).1, &LexOptions::default())
        .ok_or_else(|| Error::Stop("the statement alters no table".to_owned()))
}

impl AlterTable {
    /// One change for each table, which is named as the server stores it.
    async fn changes(&self, session: &mut Session) -> Result<Vec<TableChange>> {
        let (case, mut changes) = (session.name_case().await?, Vec::<TableChange>::new());
        for statement in [&self.0.statement]
            .into_iter()
            .chain(&self.0.further_statements)
        {
            let mut change = parse(statement)?;
            change.table = case.key(&change.table);
            match changes.iter_mut().find(|it| it.table == change.table) {
                // A table that refers to itself has a further column to widen.
                Some(first) => *first = parse(&first.statement(&change.clauses))?,
                None => changes.push(change),
            }
        }
        Ok(changes)
    }
}

/// The ALTER TABLE that has the effect of the flow `back`. None: that brings back values which the table in use lacks.
async fn reverse_statement(
    session: &mut Session,
    change: &TableChange,
    back: &Flow,
    ties: &Ties,
) -> Result<Option<String>> {
    let only_in = |side: usize| {
        let is_shared = |name: &String| ties.keys[1 - side].iter().any(|it| it.name == *name);
        let names = ties.keys[side].iter().map(|it| &it.name);
        Vec::from_iter(names.filter(|it| !is_shared(it)))
    };
    if !back.keeps_values() || !only_in(0).is_empty() {
        return Ok(None);
    }
    let used = session.definition(&back.sources[0]).await?;
    let former = session.definition(&back.targets[0]).await?;
    let key_columns = ties.key_columns(&change.table);
    let Some(mut clauses) =
        reverse::clauses([&used, &former], &key_columns, |it| change.new_name(it))
    else {
        return Ok(None);
    };
    let added_keys = only_in(1).into_iter();
    clauses.extend(added_keys.map(|it| format!("DROP FOREIGN KEY {}", quoted(it))));
    if clauses.is_empty() {
        clauses.push("ENGINE=InnoDB".to_owned());
    }
    let (table, clauses) = (quoted(&change.table), clauses.join(", "));
    Ok(Some(format!("ALTER TABLE {table} {clauses}")))
}

/// The flows between the tables in the old schemas and those in the new ones.
async fn plan_copies(
    session: &mut Session,
    changes: &[TableChange],
    [old, new]: [&[String]; 2],
    ties: &Ties,
) -> Result<Plan> {
    let mut plan = Plan::default();
    for (old, new) in old.iter().zip(new) {
        for change in changes {
            let (old, new) = (Name::new(old, &change.table), Name::new(new, &change.table));
            let (before, after) = (session.table(&old).await?, session.table(&new).await?);
            let nulled = ties.nulled(
                &change.table,
                before.columns.iter().map(|it| it.name.clone()),
            );
            let alteration = alter::plan(change, &before, &after, &nulled).map_err(Error::Stop)?;
            let (mut forward, mut back) = (alteration.forward, alteration.back);
            (forward.sources, forward.targets) = (vec![old.clone()], vec![new.clone()]);
            (back.sources, back.targets) = (vec![new], vec![old]);
            plan.flows.push(forward);
            plan.opposite.push(back);
        }
    }
    [plan.old_tables, plan.new_tables] = [0, 1].map(|side| {
        let mut tables = Vec::from_iter(changes.iter().map(|it| it.table.clone()));
        sort_parents_first(&mut tables, |it| it, &ties.keys[side], NameCase::Sensitive);
        vec![tables; old.len()]
    });
    Ok(plan)
}
