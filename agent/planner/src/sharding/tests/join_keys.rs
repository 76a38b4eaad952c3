//! Tests plans that pass join keys. A case has a line `= ` for each answer, with rows separated by `;` and fields by
//! `,`. A probe's row has a shard, a sort key and values; an estimate has the numbers of examined and matching rows.

use super::shop::check_cases;
use super::*;

fn answer(question: &Question, text: &str) -> Answer {
    let rows = text.split(';').filter(|it| !it.trim().is_empty());
    let rows = rows.map(|row| row.split(',').map(str::trim).collect::<Vec<_>>());
    match question {
        Question::Snapshot => Answer::Nothing,
        Question::Estimates(_) => {
            let estimate = |(index, row): (usize, Vec<&str>)| Estimate {
                is_guess: false,
                select: index + 1,
                examined: row[0].parse().unwrap(),
                is_scan: true,
                matching: row[1].parse().unwrap(),
            };
            Answer::Estimates(rows.enumerate().map(estimate).collect())
        }
        _ => Answer::Rows(
            rows.map(|row| row.into_iter().map(Vec::from).collect())
                .collect(),
        ),
    }
}

fn describe(case: &str) -> String {
    let mut pieces = case.split("\n=");
    let sql = pieces.next().unwrap_or_default().as_bytes();
    let (shop, mut answers, mut shown) = (shop(), Answers::default(), String::new());
    loop {
        let plan = route(
            sql,
            &LexOptions::default(),
            Modes::default(),
            &shop,
            &answers,
        )
        .unwrap();
        let question = match &plan.route {
            Route::Ask(question) => Some(question),
            _ => None,
        };
        shown += &match question {
            None => show(&plan),
            Some(Question::Probe(probe)) => probe
                .fetches
                .iter()
                .map(|it| format!("keys from {}", show_part(&it.part)))
                .collect(),
            Some(Question::Estimates(explain)) => show_part(&explain.part),
            Some(Question::Attempt(query)) => {
                format!("? {}\n", String::from_utf8_lossy(&query.sql))
            }
            Some(other) => format!("? {other:?}\n"),
        };
        let Some(text) = pieces.next() else {
            return shown;
        };
        let question = question.unwrap_or_else(|| panic!("no question for the answer {text}"));
        answers.add(question.clone(), answer(question, text));
    }
}

#[test]
fn join_keys_are_passed_from_small_tables_to_large_ones() {
    check_cases("sharding-join-keys.case", describe);
}
