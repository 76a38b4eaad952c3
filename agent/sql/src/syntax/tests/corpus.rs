//! Statements that the parser accepts and statements that it refuses, one on each line of the test
//! data. `VT_SYNTAX_CORPUS` names more such files for an ignored test, separated by `:`.
use super::parse_in;
use super::server::{Server, ask_for_syntax};
use crate::syntax::{Problem, SyntaxError};

#[test]
fn common_statements_are_accepted() {
    let text = include_str!("../../../testdata/syntax/accepted.sql");
    let refused = differences(None, text);
    assert!(refused.is_empty(), "{}", refused.join("\n"));
}

pub fn check_common_statements(server: &Server) {
    let text = include_str!("../../../testdata/syntax/accepted.sql");
    let found = differences(Some(server), text);
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Each line of `refused.tsv` has a statement and its expected error.
#[test]
fn a_syntax_error_names_the_offending_token() {
    super::check_lines("refused.tsv", |fields| match parse_in(fields[0], "") {
        Ok(_) => "taken".to_owned(),
        Err(error) => {
            let met = &fields[0][error.span.start..error.span.end];
            format!("{error}: {met}")
        }
    });
}

#[test]
#[ignore = "needs VT_SYNTAX_CORPUS: files of statements"]
fn the_parser_and_mysql_accept_the_same_corpus_statements() {
    let paths = std::env::var("VT_SYNTAX_CORPUS")
        .expect("set VT_SYNTAX_CORPUS to files of statements, separated by `:`");
    let server = Server::start();
    let mut found = Vec::new();
    for path in paths.split(':') {
        let text = std::fs::read_to_string(path).unwrap();
        found.extend(differences(Some(&server), &text));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// The statements on which the server and the parser disagree. Without a server, those that the parser refuses.
fn differences(server: Option<&Server>, text: &str) -> Vec<String> {
    let is_query =
        |error: &Option<SyntaxError>| error.is_none_or(|error| error.problem != Problem::NoQuery);
    let found: Vec<_> = text
        .lines()
        .map(|sql| (sql, parse_in(sql, "").err()))
        .filter(|(_, error)| is_query(error))
        .collect();
    let judged = match server {
        Some(server) => ask_for_syntax(server, found.iter().map(|(sql, _)| *sql)),
        None => vec![true; found.len()],
    };
    let taken = found.iter().filter(|(_, error)| error.is_none()).count();
    println!("{taken} of {} queries", found.len());
    let both = found.iter().zip(judged);
    both.filter_map(|((sql, error), takes)| match error {
        Some(error) if takes => {
            let rest = &sql[error.span.start.min(sql.len())..];
            Some(format!("refused: {error}, at {rest:.60}: {sql:.400}"))
        }
        None if !takes => Some(format!("taken, but not by the server: {sql:.400}")),
        _ => None,
    })
    .collect()
}

/// Checks every statement with one token removed or doubled. Most are then invalid; some are other valid statements.
pub fn check_damaged_statements(server: &Server) {
    let mut texts = Vec::new();
    for sql in include_str!("../../../testdata/syntax/accepted.sql").lines() {
        let tokens = crate::Lexer::new(sql.as_bytes(), &crate::LexOptions::default());
        for token in tokens.filter(|token| !token.kind.is_trivia()) {
            let crate::Span { start, end } = token.span;
            texts.push(format!("{} {}", &sql[..start], &sql[end..]));
            texts.push(format!("{} {}", &sql[..end], &sql[start..]));
        }
    }
    let found = differences(Some(server), &texts.join("\n"));
    println!("{}", found.join("\n"));
    // Allow some disagreements: the parser accepts more types and file formats than MySQL. Never raise this limit.
    assert!(found.len() <= 150, "{} differ", found.len());
}
