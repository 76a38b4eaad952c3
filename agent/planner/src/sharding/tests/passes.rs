//! Tests of the loop that runs the planner's passes, and of how stored query results are matched to their requests.

use super::*;
use crate::sharding::context::Statement;
use crate::sharding::limits::REWRITES_MAX;
use crate::sharding::passes::PASSES;
use crate::sharding::passes::pass::PassFunction::Text;
use crate::sharding::passes::pass::PassOption::{NotAfter, Once, Optional, Outermost};
use crate::sharding::passes::pass::{Pass, PassResult, nested, pass, planned, rewritten};
use crate::sharding::refusal::construct;

fn in_context(
    answers: &Answers,
    plan: impl FnOnce(context::Context<'_>) -> Result<Route, Refusal>,
) -> Result<Plan, Refusal> {
    with_context(
        &LexOptions::default(),
        Modes::default(),
        &shop(),
        answers,
        plan,
    )
}

/// Plans `sql`, and returns the names of the passes that acted on it, or the error message.
fn run(passes: &[Pass], sql: &str) -> String {
    let plan = in_context(&Answers::default(), |it| {
        pass_loop::plan(it, passes, sql.as_bytes())
    });
    plan.map_or_else(|it| it.to_string(), |it| it.passes.join(" "))
}

fn nest(statement: &Statement<'_>) -> PassResult {
    nested(statement, [statement.sql.to_vec()], |mut it| {
        Ok(it.remove(0))
    })
}

const REPEAT: Pass = pass("repeat", Text(|it| rewritten(it.sql.to_vec())));
const NEST: Pass = pass("nest", Text(nest));
const FINISH: Pass = pass("finish", Text(|_| planned(Route::Anywhere)));

#[test]
fn planner_pass_names_are_unique_and_pass_options_refer_to_existing_passes() {
    let count = |name| PASSES.iter().filter(|it| it.name == name).count();
    for pass in PASSES {
        assert_eq!(count(pass.name), 1, "{}", pass.name);
        for option in pass.options {
            assert!(
                !matches!(option, NotAfter(other) if count(other) == 0),
                "{}",
                pass.name
            );
        }
    }
}

#[test]
fn a_plan_lists_the_planner_passes_that_produced_it() {
    for (sql, passes) in [
        ("SELECT 1", "no_tables"),
        ("SELECT * FROM customer WHERE id = 1", "target"),
        ("TABLE customer", "plain_syntax stream"),
        (
            "INSERT INTO orders () VALUES (1, 2, 3)",
            "column_list insert_keys insert_rows",
        ),
        ("DELETE FROM customer WHERE id = 1", "local_write"),
    ] {
        assert_eq!(run(PASSES, sql), passes, "{sql}");
    }
}

#[test]
fn endless_rewrites_and_endless_nesting_are_refused() {
    for passes in [
        [REPEAT, FINISH],
        [NEST, FINISH],
        [NEST.with(&[Optional]), FINISH],
    ] {
        let refusal = run(&passes, "SELECT 1");
        assert!(refusal.contains("more than 200 rewrites"), "{refusal}");
    }
}

#[test]
fn the_rewrite_limit_counts_depth_and_not_the_number_of_nested_statements() {
    let many = |statement: &Statement<'_>| {
        let texts = vec![statement.sql.to_vec(); 2 * REWRITES_MAX];
        nested(statement, texts, |_| Ok(Route::Anywhere))
    };
    let passes = [pass("many", Text(many)).with(&[Once]), FINISH];
    assert_eq!(run(&passes, "SELECT 1"), "many finish");
    // Each rewrite removes one `+0`.
    let shorten = pass(
        "shorten",
        Text(|it| rewritten(it.sql.strip_suffix(b"+0").map(Vec::from))),
    );
    let passes = [shorten, FINISH];
    let sum = |count| run(&passes, &format!("SELECT 1{}", "+0".repeat(count)));
    assert_eq!(sum(REWRITES_MAX - 1), "shorten finish");
    assert!(sum(REWRITES_MAX).contains("more than 200 rewrites"));
}

#[test]
fn a_planner_pass_runs_only_on_the_statements_that_its_options_allow() {
    const REFUSE: Pass = pass("refuse", Text(|_| construct("this")));
    let run = |passes: &[Pass]| run(passes, "SELECT 1");
    assert_eq!(
        run(&[REPEAT.with(&[Once]), NEST.with(&[Outermost]), FINISH]),
        "repeat nest finish"
    );
    assert_eq!(
        run(&[
            REPEAT.with(&[Once]),
            REFUSE.with(&[NotAfter("repeat")]),
            FINISH
        ]),
        "repeat finish"
    );
    // `finish` takes only the outermost statement, so the nested one reaches the pass `refuse`.
    let passes = |options| [NEST.with(options), FINISH.with(&[Outermost]), REFUSE];
    assert_eq!(run(&passes(&[Once, Optional])), "nest refuse finish");
    assert!(run(&passes(&[Once])).ends_with(": this"));
}

fn query(expression: &str) -> Query {
    Query::of_values(&[expression.as_bytes()])
}

#[test]
fn prefetched_query_results_are_matched_to_the_planners_requests_in_any_order() {
    let row = |value: &str| vec![vec![Vec::from(value)]];
    let mut answers = Answers::default();
    for (expression, value) in [("@b", "2"), ("UUID()", "x"), ("@a", "1"), ("UUID()", "y")] {
        answers.add(Question::Rows(query(expression)), Answer::Rows(row(value)));
    }
    answers.add(Question::Attempt(query("@a")), Answer::TooLarge);
    let plan = in_context(&answers, |context| {
        context.with(b"SELECT 1", |statement| {
            let questions = statement.questions;
            for (expression, value) in [("@a", "1"), ("@b", "2"), ("@a", "1")] {
                assert_eq!(questions.rows(query(expression)), Ok(&row(value)[..]));
            }
            assert_eq!(questions.attempt(query("@a")), Ok(&Answer::TooLarge));
            assert_eq!(questions.new_rows(query("UUID()")), Ok(&row("x")[..]));
            assert_eq!(questions.new_rows(query("UUID()")), Ok(&row("y")[..]));
            questions.new_rows(query("UUID()")).map(|_| Route::Anywhere)
        })
    });
    assert_eq!(
        plan.unwrap().route,
        Route::Ask(Question::Rows(query("UUID()")))
    );
}
