//! Runs passes on a statement and on its rewrites, until one of them has planned it.

use std::borrow::Cow;
use std::ops::ControlFlow;

use crate::sharding::context::{Context, Statement};
use crate::sharding::dml::insert::Insert;
use crate::sharding::dml::insert_rows::InsertRows;
use crate::sharding::limits::REWRITES_MAX;
use crate::sharding::passes::pass::{
    Pass, PassFunction, PassOption, PassOutcome, PassResult, Rewrite,
};
use crate::sharding::plan::Route;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::table::{RoutedTable, stored};

pub fn plan(context: Context<'_>, passes: &[Pass], sql: &[u8]) -> Result<Route, Refusal> {
    PassLoop { context, passes }.plan(sql, History::default())
}

struct PassLoop<'a> {
    context: Context<'a>,
    passes: &'a [Pass],
}

impl PassLoop<'_> {
    fn plan(&self, sql: &[u8], mut history: History) -> Result<Route, Refusal> {
        let mut text = Cow::Borrowed(sql);
        while history.rewrites.len() < REWRITES_MAX {
            match self.context.with(&text, |it| self.run(it, &mut history))? {
                ControlFlow::Continue(next) => text = Cow::Owned(next),
                ControlFlow::Break(route) => return Ok(route),
            }
        }
        Err(self.context.allowance.refuse(Refusal::Construct(format!(
            "a statement that needs more than {REWRITES_MAX} rewrites, as for views on views; simplify it"
        ))))
    }

    /// Returns the statement's route, or the text that replaces it.
    fn run(
        &self,
        statement: &Statement<'_>,
        history: &mut History,
    ) -> Result<ControlFlow<Route, Vec<u8>>, Refusal> {
        let (mut inputs, questions) = (PassInputs::default(), statement.questions);
        let kind = statement.kind();
        for pass in self.passes {
            if !pass.function.applies_to(kind) || history.skips(pass) {
                continue;
            }
            let asked = questions.count();
            let outcome = inputs.call(statement, pass.function);
            if !matches!(outcome, Ok(PassOutcome::Unchanged)) || questions.count() > asked {
                questions.note_pass(pass.name);
            }
            let route = match outcome {
                Ok(PassOutcome::Unchanged) => continue,
                Ok(PassOutcome::Rewritten(Rewrite::Text(text))) => {
                    history.rewrites.push(pass.name);
                    return Ok(ControlFlow::Continue(text));
                }
                Ok(PassOutcome::Rewritten(Rewrite::Nested(texts, combine))) => {
                    let routes = texts
                        .into_iter()
                        .map(|it| self.plan(&it, history.nested_by(pass)));
                    routes.collect::<Result<_, _>>().and_then(combine)
                }
                Ok(PassOutcome::Planned(route)) => Ok(route),
                Err(refusal) => Err(refusal),
            };
            match route {
                Err(refusal @ (Refusal::Unanswered | Refusal::Confused)) => return Err(refusal),
                Err(_) if pass.options.contains(&PassOption::Optional) => {}
                route => return route.map(ControlFlow::Break),
            }
        }
        construct("a statement that no pass plans (an internal error of the planner)")
    }
}

/// The rewrites that led from the client's statement to the current SQL text.
#[derive(Default)]
struct History {
    /// The pass of each rewrite, including those of the statements that it is nested in.
    rewrites: Vec<&'static str>,
    is_nested: bool,
}

impl History {
    fn nested_by(&self, pass: &Pass) -> Self {
        History {
            rewrites: [&self.rewrites[..], &[pass.name]].concat(),
            is_nested: true,
        }
    }

    fn skips(&self, pass: &Pass) -> bool {
        pass.options.iter().any(|option| match option {
            PassOption::Once => self.rewrites.contains(&pass.name),
            PassOption::NotAfter(other) => self.rewrites.contains(other),
            PassOption::Outermost => self.is_nested,
            PassOption::Optional => false,
        })
    }
}

/// Inputs shared by the passes over one SQL text. Each is computed on first use, because computing it may fail.
#[derive(Default)]
struct PassInputs<'a> {
    tables: Option<Vec<RoutedTable<'a>>>,
    rows: Option<InsertRows<'a>>,
}

impl<'a> PassInputs<'a> {
    fn call(&mut self, statement: &Statement<'a>, function: PassFunction) -> PassResult {
        match function {
            PassFunction::Text(run) => run(statement),
            PassFunction::Tables(run) | PassFunction::Query(run) => {
                run(statement, tables(&mut self.tables, statement)?)
            }
            PassFunction::Change(run) => run(statement, tables(&mut self.tables, statement)?),
            PassFunction::Insert(run) => {
                let insert = Insert::of(statement, tables(&mut self.tables, statement)?);
                insert.map_or(Ok(PassOutcome::Unchanged), |it| run(&it))
            }
            PassFunction::Values(run) => {
                let Some(insert) = Insert::of(statement, tables(&mut self.tables, statement)?)
                else {
                    return Ok(PassOutcome::Unchanged);
                };
                if self.rows.is_none() {
                    self.rows = InsertRows::of(statement, insert.table)?;
                }
                let rows = self.rows.as_mut();
                rows.map_or(Ok(PassOutcome::Unchanged), |it| run(&insert, it))
            }
        }
    }
}

fn tables<'t, 'a>(
    known: &'t mut Option<Vec<RoutedTable<'a>>>,
    statement: &Statement<'a>,
) -> Result<&'t mut [RoutedTable<'a>], Refusal> {
    match known {
        Some(all) => Ok(all),
        None => Ok(known.insert(stored(statement)?)),
    }
}
