//! Checks small text result sets: they parse back to what was written, and the scanner finds their end and counts their
//! rows.

use vt_wire::packet::put_packet;
use vt_wire::result_set::{Column, TextResult};
use vt_wire::scanner::{Answer, ResponseScanner};
use vt_wire::{Capabilities, ServerStatus};

use crate::choices::Choices;

/// The most columns and rows in a generated result.
const COLUMNS_MAX: u8 = 5;
const ROWS_MAX: usize = 20;

/// Parses arbitrary bytes as a result set, and also generates consecutive result sets from them.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    let capabilities = choices.capabilities();
    let results = 1 + usize::from(choices.byte() % 3);
    let bytes = choices.rest();
    if let Ok(result) = TextResult::parse(bytes, capabilities) {
        assert!(
            result
                .rows
                .iter()
                .all(|row| row.len() == result.columns.len())
        );
        if !result.columns.is_empty() {
            follow(&[result], capabilities);
        }
    }
    let mut choices = Choices::new(bytes);
    let results: Vec<_> = (0..results).map(|_| build(&mut choices)).collect();
    follow(&results, capabilities);
}

fn build(choices: &mut Choices<'_>) -> TextResult {
    let columns = (0..=choices.byte() % COLUMNS_MAX).map(|_| Column {
        kind: choices.byte(),
        is_binary: choices.byte().is_multiple_of(2),
        ..Column::text(choices.text())
    });
    let columns: Vec<_> = columns.collect();
    let mut rows = Vec::new();
    while rows.len() < ROWS_MAX && !choices.byte().is_multiple_of(8) {
        let row = columns.iter().map(|_| match choices.byte() % 4 {
            0 => None,
            _ => Some(choices.text().to_vec()),
        });
        rows.push(row.collect());
    }
    TextResult { columns, rows }
}

/// Writes the result sets as one multi-result response, and parses them back.
fn follow(results: &[TextResult], capabilities: Capabilities) {
    let (mut wire, mut sequence) = (Vec::new(), 1);
    for (index, result) in results.iter().enumerate() {
        let status = if index + 1 < results.len() {
            ServerStatus::MORE_RESULTS
        } else {
            ServerStatus::AUTOCOMMIT
        };
        let start = wire.len();
        sequence = result.put(&mut wire, sequence, status, capabilities);
        let parsed = TextResult::parse(&wire[start..], capabilities);
        assert_eq!(parsed.as_ref(), Ok(result));
        let cut = TextResult::parse(&wire[start..wire.len() - 1], capabilities);
        assert!(cut.is_err(), "a partial result was accepted as complete");
    }
    let length = wire.len();
    put_packet(&mut wire, 0, b"what does not belong to it");

    let mut scanner = ResponseScanner::new(Answer::Results, capabilities);
    let mut at = 0;
    while !scanner.is_done() {
        match scanner.feed(&wire[at..]) {
            Ok(step) if step.consumed > 0 => at += step.consumed,
            other => panic!("the scanner stopped at {at} of {length}: {other:?}"),
        }
    }
    assert_eq!(at, length);
    assert_eq!(scanner.boundary(), Some(sequence));
    let summary = scanner.summary();
    let rows: usize = results.iter().map(|result| result.rows.len()).sum();
    assert_eq!(
        (summary.results as usize, summary.rows as usize),
        (results.len(), rows)
    );
    assert!(summary.has_rows && summary.error.is_none());
    assert_eq!(summary.status, ServerStatus::AUTOCOMMIT);
}
