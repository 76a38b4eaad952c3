//! CALL, and statements that call stored functions, in a sharded keyspace. A function that uses no table runs in any
//! shard. With other routines the whole statement runs in the first shard, if all tables that it reaches are there.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::rc::Rc;

use vt_planner::ddl::{Program, Programs, called_functions, functions_of_session};
use vt_planner::sharding::{Part, Refusal};
use vt_planner::vitess::in_shard;
use vt_sql::{Kind, Traits};

use super::Executor;
use crate::analysis::Analysis;
use crate::backend::Failure;
use crate::catalog::{Routines, StatementCatalog};
use crate::definitions::Inspector;

fn refuse<T>(what: String) -> Result<T, Failure> {
    Err(Refusal::Construct(what).into())
}

impl Executor<'_> {
    /// Whether the statement may run a stored routine. The traits of a write do not tell, so it is searched for the
    /// names of functions that use tables.
    pub(super) async fn calls_routine(
        &self,
        catalog: &StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<bool, Failure> {
        let kind = &analysis.first.kind;
        if !matches!(
            kind,
            Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete | Kind::LoadData { .. }
        ) || catalog.routines().is_none()
        {
            return Ok(*kind == Kind::Call || analysis.traits.contains(Traits::STORED_FUNCTION));
        }
        let functions = &Box::pin(self.routines(catalog)).await?.with_tables;
        let calls = || called_functions(sql, &self.state.common.lex);
        Ok(!functions.is_empty() && calls().iter().any(|it| functions.contains(&it.0)))
    }

    /// Checks the routines that a statement calls. Returns the statement for the first shard if it must run there.
    pub(super) async fn plan_routines(
        &mut self,
        catalog: &StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Option<Part>, Failure> {
        let (own, is_call) = (
            self.state.database_name(),
            analysis.first.kind == Kind::Call,
        );
        let calls = called_functions(sql, &self.state.common.lex);
        // Allow calls only within the session's keyspace: MySQL looks a function up in the connection's default schema.
        let is_at_home = analysis.schemas.iter().all(|it| it == own)
            && (!analysis.traits.contains(Traits::STORED_FUNCTION) || calls.iter().all(|it| !it.1));
        let Some(home) = catalog.home().filter(|it| is_at_home && it.keyspace == own) else {
            return refuse(
                "stored routines outside the session's keyspace, or functions qualified with a keyspace name; USE the routine's \
                 keyspace, call it by its name alone, and read only tables of that keyspace".to_owned(),
            );
        };
        let routines = self.routines(catalog).await?;
        if let Some((name, _)) = calls.iter().find(|it| routines.of_session.contains(&it.0)) {
            return refuse(format!(
                "the stored function {name}, which uses the session's state and may run on another server; put its expression \
                 into the statement"
            ));
        }
        self.context.has_checked_functions = true;
        if !is_call && !calls.iter().any(|it| routines.with_tables.contains(&it.0)) {
            return Ok(None);
        }
        let statement = Program::of_statement(sql);
        let (reach, mut vschema) = (
            routines.programs.reach(&statement),
            Cow::Borrowed(&**home.vschema),
        );
        if reach.uses.tables.iter().any(|it| vschema.is_in_doubt(it)) {
            let inspector = Inspector::new(self.own_account(), home.keyspace)?;
            vschema = Cow::Owned(inspector.with_name_case(&vschema).await?);
        }
        let first = home.shards.first().ok_or(Refusal::Confused)?;
        if let Some(problem) = routines.programs.problem_of(&statement, &reach, &vschema)
            && home.shards.len() > 1
        {
            return Err(Refusal::Definition(problem).into());
        }
        let lease = self.state.lease.as_ref().filter(|_| self.state.is_bound());
        let is_elsewhere =
            lease.is_some_and(|it| self.worker.catalog.number(&it.place.replica_set) != first.set);
        if reach.uses.has_user_variable && is_elsewhere {
            return refuse(
                "a stored routine with user variables, while the session's variables are on another replica set than the first \
                 shard; set a user variable before the transaction begins".to_owned(),
            );
        }
        let sql = in_shard(sql, &analysis.first, home.keyspace, &first.schema);
        Ok(Some(Part::new(first.set, first.schema.clone(), sql)))
    }

    async fn routines(&self, catalog: &StatementCatalog) -> Result<Rc<Routines>, Failure> {
        let (keyspace, known) = catalog.routines().ok_or(Refusal::Confused)?;
        if let Some(known) = known.get() {
            return Ok(Rc::clone(known));
        }
        let inspector = Inspector::new(self.own_account(), keyspace)?;
        let programs = inspector.programs(false).await?;
        Ok(Rc::clone(known.get_or_init(|| Rc::new(sorted(programs)))))
    }
}

fn sorted(programs: Programs) -> Routines {
    let functions = programs.all.iter().filter(|it| it.kind == "function");
    let with_tables = functions.clone().filter(|it| {
        let uses = programs.reach(it).uses;
        !uses.tables.is_empty() || uses.forbidden.is_some() || uses.has_user_variable
    });
    let bodies = functions.map(|it| (it.name.clone(), Some(it.body.clone())));
    Routines {
        with_tables: BTreeSet::from_iter(with_tables.map(|it| it.name.to_lowercase())),
        of_session: functions_of_session(&Vec::from_iter(bodies)),
        programs,
    }
}
