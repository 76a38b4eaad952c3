//! CALL, and statements that call stored functions, in a sharded keyspace. A function that uses no table runs in any
//! shard. With other routines the whole statement runs in the first shard, if all tables that it reaches are there.
//! The vschema may instead route a procedure by an argument.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::rc::Rc;

use vt_planner::ddl::{
    Program, Programs, RoutedCall, Uses, called_functions, functions_of_session,
    routed_write_problem,
};
use vt_planner::sharding::{Part, Refusal, Shard};
use vt_planner::vitess::in_shard;
use vt_sql::{
    Kind, Traits,
    splice::{qualified, quoted},
};
use vt_vschema::CompiledKeyspace;

use super::Executor;
use crate::analysis::Analysis;
use crate::backend::Failure;
use crate::catalog::{Home, Routines, StatementCatalog};
use crate::definitions::Inspector;

fn refuse<T>(what: String) -> Result<T, Failure> {
    Err(Refusal::Construct(what).into())
}

/// Decides where a statement with stored routines runs.
pub(super) struct RoutinePlanner<'e, 'a> {
    pub executor: &'e mut Executor<'a>,
}

impl RoutinePlanner<'_, '_> {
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
        let calls = || called_functions(sql, &self.executor.state.common.lex);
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
            self.executor.state.database_name(),
            analysis.first.kind == Kind::Call,
        );
        let calls = called_functions(sql, &self.executor.state.common.lex);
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
        self.executor.context.has_checked_functions = true;
        if !is_call && !calls.iter().any(|it| routines.with_tables.contains(&it.0)) {
            return Ok(None);
        }
        let routed = RoutedCall::of(sql, &self.executor.state.common.lex, home.vschema);
        let statement = Program::of_statement(sql);
        let procedure = routed
            .as_ref()
            .and_then(|it| routines.programs.procedure(&it.procedure));
        let (routed, statement) = (
            routed.filter(|_| procedure.is_some()),
            procedure.unwrap_or(&statement),
        );
        let (reach, mut vschema) = (
            routines.programs.reach(statement),
            Cow::Borrowed(&**home.vschema),
        );
        if reach.uses.tables.iter().any(|it| vschema.is_in_doubt(it)) {
            let inspector = Inspector::new(self.executor.own_account(), home.keyspace)?;
            vschema = Cow::Owned(inspector.with_name_case(&vschema).await?);
        }
        if let Some(problem) = routines.programs.problem_of(statement, &reach, &vschema)
            && home.shards.len() > 1
        {
            return Err(Refusal::Definition(problem).into());
        }
        let (shard, text) = if let Some(call) = routed {
            let shard = Box::pin(self.shard_of_call(&call, &home, &routines, &vschema)).await?;
            let name = qualified(&shard.schema, call.procedure.as_bytes());
            (
                shard,
                [&sql[..call.name.start], &name, &sql[call.name.end..]].concat(),
            )
        } else {
            let first = home.shards.first().ok_or(Refusal::Confused)?;
            (
                first,
                in_shard(sql, &analysis.first, home.keyspace, &first.schema),
            )
        };
        let has_variable = reach.uses.has_user_variable || Uses::of(sql).has_user_variable;
        self.check_replica_set(shard, has_variable, reach.uses.may_end_transaction)?;
        self.note_effects(analysis, &reach.uses);
        Ok(Some(Part::new(shard.set, shard.schema.clone(), text)))
    }

    /// Tells the statement's requests what its routines may do.
    fn note_effects(&mut self, analysis: &Analysis, uses: &Uses) {
        let context = &mut *self.executor.context;
        if analysis.traits.contains(Traits::STORED_FUNCTION) {
            context.program_writes = Some(uses.writes_rows());
        }
        context.may_set_insert_id =
            analysis.first.kind == Kind::Call && (!uses.inserted.is_empty() || uses.has_insert_id);
    }

    /// Asks the session's connection for LAST_INSERT_ID(), so that other replica sets can be given the value.
    pub(super) async fn read_insert_id(&mut self) -> Result<(), Failure> {
        let question = self
            .executor
            .here("SELECT CAST(LAST_INSERT_ID() AS BINARY) LIMIT 1");
        // The session may give the connection back with the answer.
        let lease = self.executor.state.lease.as_ref();
        let unread = lease.map(|it| it.connection.insert_id.clone());
        let row = self.executor.result_of(&question).await?.rows.pop();
        let value = row.and_then(|mut it| String::from_utf8(it.pop()??).ok()?.parse().ok());
        if let Some((unread, value)) = unread.zip(value) {
            unread.tell(value);
        }
        Ok(())
    }

    /// Refuses a routine that would miss the session's variables, or end only a part of its transaction.
    fn check_replica_set(
        &self,
        shard: &Shard,
        has_variable: bool,
        may_end_transaction: bool,
    ) -> Result<(), Failure> {
        let lease = self
            .executor
            .state
            .lease
            .as_ref()
            .filter(|_| self.executor.state.is_bound());
        let is_elsewhere = lease.is_some_and(|it| {
            self.executor.worker.catalog.number(&it.place.replica_set) != shard.set
        });
        if has_variable && is_elsewhere {
            return refuse(
                "a stored routine with user variables, while the session's variables are on another replica set than the \
                 routine's shard; set a user variable before the transaction begins, or use another connection".to_owned(),
            );
        }
        let is_distributed = is_elsewhere || self.executor.transaction.is_distributed();
        if may_end_transaction
            && is_distributed
            && self.executor.transaction.has_open_part(self.executor.state)
        {
            return refuse(
                "a procedure that may commit or roll back, in a transaction on other replica sets than that of its shard; \
                 end the transaction before the CALL".to_owned(),
            );
        }
        Ok(())
    }

    /// Checks the writes of a routed procedure, and finds the shard that its argument names.
    async fn shard_of_call<'h>(
        &mut self,
        call: &RoutedCall,
        home: &Home<'h>,
        routines: &Routines,
        vschema: &CompiledKeyspace,
    ) -> Result<&'h Shard, Failure> {
        let (programs, name) = (&routines.programs, &call.procedure);
        if !routines.checked.borrow().contains(name) {
            let uses = programs
                .reach(programs.procedure(name).ok_or(Refusal::Confused)?)
                .uses;
            let inspector = Inspector::new(self.executor.own_account(), home.keyspace)?;
            for table in &uses.written {
                let (facts, keys) = (
                    inspector.columns(table).await?,
                    inspector.keys(table).await?,
                );
                let written = (&table[..], &facts.columns[..], &keys);
                if let Some(problem) = routed_write_problem(programs, &uses, written, vschema) {
                    return Err(Refusal::Definition(format!("procedure {name} {problem}")).into());
                }
            }
            routines.checked.borrow_mut().insert(name.clone());
        }
        let probe = call.probe.clone().map_err(Refusal::Construct)?;
        let route = Box::pin(self.executor.plan_inner(&probe)).await?.route;
        let is_named = |shard: &&Shard| {
            let schema = quoted(shard.schema.as_bytes());
            let mut texts = route.parts().iter().map(|it| &it.text.bytes);
            texts.any(|text| text.windows(schema.len()).any(|it| it == schema))
        };
        match Vec::from_iter(home.shards.iter().filter(is_named))[..] {
            [shard] => Ok(shard),
            _ => refuse(format!(
                "a CALL of {name} whose argument names no single shard; pass a value of the sharding column's type"
            )),
        }
    }

    async fn routines(&self, catalog: &StatementCatalog) -> Result<Rc<Routines>, Failure> {
        let (keyspace, known) = catalog.routines().ok_or(Refusal::Confused)?;
        if let Some(known) = known.get() {
            return Ok(Rc::clone(known));
        }
        let inspector = Inspector::new(self.executor.own_account(), keyspace)?;
        let programs = inspector.programs().await?;
        if programs
            .all
            .iter()
            .any(|it| Uses::of(&it.body).has_insert_id)
        {
            self.executor
                .worker
                .catalog
                .programs_read_insert_id
                .set(true);
        }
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
        checked: Default::default(),
        programs,
    }
}
