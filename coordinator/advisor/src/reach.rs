//! Plans one statement and records which shards it needs. Nothing runs: the planner's own queries get empty results.

use std::collections::BTreeSet;

use vt_planner::ddl::{Definition, Program, RoutedCall, routed_write_problem};
use vt_planner::sharding::{
    Answer, Answers, Catalog as _, Part, Query, Question, Refusal, Route, StepKind, route,
};
use vt_sql::{Kind, LexOptions, Lexer, TokenKind, classify, syntax::Modes};
use vt_vschema::TableKind;

use crate::catalog::Sharded;
use crate::workload::Statement;

const QUESTIONS_MAX: usize = 64;
const DEPTH_MAX: usize = 8;

#[derive(Debug, Clone, Default)]
pub struct Reach {
    /// The shards that the statement needs. Empty: any shard will do, or it uses no table.
    pub shards: BTreeSet<usize>,
    /// Statements and round trips that the router adds, such as those for a lookup.
    pub extra_steps: usize,
    /// The statement joins tables whose rows must be sent from one replica set to another.
    pub ships_rows: bool,
    pub advice: Option<String>,
    pub refusal: Option<String>,
}

/// For a statement that calls a routine which uses tables: why it cannot run in the first shard, if it cannot.
fn routine_problem(sql: &[u8], kind: &Kind, sharded: &Sharded<'_>) -> Option<Option<String>> {
    let programs = &sharded.tables.schema.programs;
    let statement = Program::of_statement(sql);
    let reach = programs.reach(&statement);
    (*kind == Kind::Call || !reach.of_functions.is_empty())
        .then(|| programs.problem_of(&statement, &reach, &sharded.vschema))
}

/// For a CALL that the vschema routes: a query for the same shard, or why the call would be refused.
fn routed_call(sql: &[u8], sharded: &Sharded<'_>) -> Option<Result<Vec<u8>, Refusal>> {
    let (schema, vschema) = (sharded.tables.schema, &sharded.vschema);
    let call = RoutedCall::of(sql, &LexOptions::default(), vschema)?;
    let (programs, name) = (&schema.programs, &call.procedure);
    let procedure = programs.procedure(name)?;
    let uses = programs.reach(procedure).uses;
    let of_write = |name: &Vec<u8>| {
        let table = &schema.tables[schema.position(name)?];
        let written = (&name[..], &table.columns[..], &schema.keys(table));
        routed_write_problem(programs, &uses, written, vschema)
    };
    let of_writes = || {
        Some(format!(
            "procedure {name} {}",
            uses.written.iter().find_map(of_write)?
        ))
    };
    Some(
        match programs.problem(procedure, vschema).or_else(of_writes) {
            Some(problem) => Err(Refusal::Definition(problem)),
            None => call.probe.map_err(Refusal::Construct),
        },
    )
}

/// The refusal of a DO, or of a SET of a system variable, that has a subquery over a table.
fn subquery_problem(sql: &[u8], kind: &Kind) -> Option<Refusal> {
    let options = LexOptions::default();
    let tokens = Vec::from_iter(Lexer::new(sql, &options).filter(|it| !it.kind.is_trivia()));
    let is = |at: usize, word: &[u8]| tokens[at].span.of(sql).eq_ignore_ascii_case(word);
    let query = (0..tokens.len()).find(|at| is(*at, b"SELECT"))?;
    let reads_table = (query..tokens.len() - 1).any(|at| is(at, b"FROM") && !is(at + 1, b"DUAL"));
    let sets_user_variable = *kind != Kind::Do && tokens.get(1)?.kind == TokenKind::UserVariable;
    Refusal::of_subquery_in(kind).filter(|_| reads_table && !sets_user_variable)
}

impl Reach {
    pub fn of(statement: &Statement, sharded: &Sharded<'_>) -> Self {
        let (sql, options) = (statement.sql.as_bytes(), LexOptions::default());
        let (schema, mut reach) = (sharded.tables.schema, Self::default());
        let kind = classify(sql, &options).kind;
        let in_first_shard = routine_problem(sql, &kind, sharded);
        let outcome = match kind {
            _ if statement.has_unknown_table => Ok(()),
            Kind::Call if let Some(probe) = routed_call(sql, sharded) => {
                probe.and_then(|it| reach.plan(&it, sharded, 0))
            }
            _ if in_first_shard.is_some() => {
                reach.shards.insert(0);
                in_first_shard
                    .flatten()
                    .map_or(Ok(()), |it| Err(Refusal::Definition(it)))
            }
            Kind::Select | Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete => {
                reach.plan(sql, sharded, 0)
            }
            Kind::Ddl | Kind::Maintenance => {
                Definition::read(sql, &options, &schema.keyspace, &sharded.vschema).map(drop)
            }
            Kind::Do | Kind::Set(_) => subquery_problem(sql, &kind).map_or(Ok(()), Err),
            _ => Refusal::of_kind(&kind).map_or(Ok(()), Err),
        };
        reach.refusal = outcome.err().map(|it| it.to_string());
        let mut words = Lexer::new(sql, &options).filter(|it| it.kind == TokenKind::Word);
        if kind == Kind::Select
            && reach.shards.len() > 1
            && words.any(|it| it.span.of(sql).eq_ignore_ascii_case(b"AGAINST"))
        {
            let what = "MATCH ... AGAINST over several shards (error 1214); add a condition on the sharding column, or keep the table in one shard";
            reach
                .refusal
                .get_or_insert(Refusal::Construct(what.to_owned()).to_string());
        }
        let is_reference = |table: &usize| {
            let entry = sharded.vschema.table(schema.tables[*table].name.as_bytes());
            entry.is_some_and(|it| matches!(it.kind, TableKind::Reference { .. }))
        };
        match kind != Kind::Call && statement.tables.iter().all(is_reference) {
            true if statement.is_write => {
                reach.advice = Some("every shard has a copy of a reference table".to_owned())
            }
            true => reach.shards.clear(),
            false => {}
        }
        // Only joins count as shipping rows: with one table, shards send rows already aggregated or sorted.
        reach.ships_rows &= statement.tables.len() > 1;
        reach
    }

    fn plan(&mut self, sql: &[u8], sharded: &Sharded<'_>, depth: usize) -> Result<(), Refusal> {
        if depth >= DEPTH_MAX {
            return Err(Refusal::Unanswered);
        }
        let mut answers = Answers::default();
        for _ in 0..QUESTIONS_MAX {
            let plan = route(
                sql,
                &LexOptions::default(),
                Modes::default(),
                sharded,
                &answers,
            )?;
            self.advice = self.advice.take().or(plan.scatter.advice);
            if let Route::Ask(question) = plan.route {
                let answer = self.answer(question.clone(), sharded, depth)?;
                answers.add(question, answer);
                continue;
            }
            for fetch in &plan.fetches {
                self.ships_rows = true;
                self.extra_steps += 1;
                self.add(&fetch.part, sharded);
            }
            let mut route = plan.route;
            for part in route.parts_mut() {
                self.add(part, sharded);
            }
            let Route::Steps(steps) = route else {
                return Ok(());
            };
            for step in steps {
                match step.what {
                    StepKind::Statement(sql) | StepKind::Lookup(sql) => {
                        self.plan(&sql, sharded, depth + 1)?
                    }
                    StepKind::Unique(check) if check.is_for_late_ids() => continue,
                    StepKind::Unique(_) => self.shards.extend(0..sharded.tables.cluster.shards),
                    _ => continue,
                }
                self.extra_steps += 1;
            }
            return Ok(());
        }
        Err(Refusal::Unanswered)
    }

    fn answer(
        &mut self,
        question: Question,
        sharded: &Sharded<'_>,
        depth: usize,
    ) -> Result<Answer, Refusal> {
        Ok(match question {
            Question::Types(_) => Answer::Types(Vec::new()),
            Question::Estimates(_) => Answer::Estimates(Vec::new()),
            Question::Probe(_)
            | Question::Snapshot
            | Question::LockLookup(_)
            | Question::WatchMoves(_)
            | Question::Trial(_) => Answer::Nothing,
            Question::Numbers { .. } => Answer::Numbers(1),
            Question::Rows(query)
            | Question::Lookup(query)
            | Question::Attempt(query)
            | Question::Uncommitted(query) => {
                let Query { sql, parts, .. } = query;
                self.extra_steps += 1;
                parts.iter().for_each(|it| self.add(it, sharded));
                if parts.is_empty() {
                    self.plan(&sql, sharded, depth + 1)?;
                }
                Answer::Rows(Vec::new())
            }
            Question::Columns { keyspace, table }
            | Question::Keys { keyspace, table }
            | Question::Details { keyspace, table } => {
                let table = String::from_utf8_lossy(&table).into_owned();
                return Err(Refusal::UnknownTable { keyspace, table });
            }
            Question::RaiseSequence { .. } => return Err(Refusal::Unanswered),
        })
    }

    /// Adds the shards whose schemas this part of the plan names in its SQL, or else the shard in which it runs.
    fn add(&mut self, part: &Part, sharded: &Sharded<'_>) {
        let Some(keyspace) = sharded.keyspace(None) else {
            return;
        };
        let (text, prefix) = (
            String::from_utf8_lossy(&part.text.bytes),
            format!("`{}$", keyspace.name),
        );
        let named = text
            .split(&prefix)
            .skip(1)
            .filter_map(|it| it.split('`').next()?.parse().ok());
        let named: Vec<usize> = named.filter(|it| *it < keyspace.shards.len()).collect();
        if named.is_empty() {
            self.shards.extend(
                keyspace
                    .shards
                    .iter()
                    .position(|it| it.schema == part.schema),
            )
        } else {
            self.shards.extend(named)
        }
    }
}
