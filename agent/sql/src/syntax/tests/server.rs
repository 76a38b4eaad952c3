//! Compares the parser with a real MySQL server.

use std::fmt::Write as _;
use std::io::Write as _;
use std::process::{Command, Stdio};

use vt_kit::Mysqld;

use super::{corpus, facts, judge};

/// The schema and tables that are created before each batch of queries.
const SETUP: &str = "create database if not exists vitrail_syntax; use vitrail_syntax;
    create table if not exists t(a int, b int, c int, d int, e int);
    create table if not exists t1(a int, b int);
    create table if not exists t2(b int, c int);
    create table if not exists t3(c int, d int);";

pub struct Server(Mysqld);

impl Server {
    pub fn start() -> Self {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        Self(
            runtime
                .block_on(Mysqld::start(&["--skip-log-bin"]))
                .unwrap(),
        )
    }

    fn client(&self) -> Command {
        let mut command = self.0.client("mysql").unwrap();
        command.arg("--default-character-set=utf8mb4");
        command
    }
}

/// All checks are in one test, because each test runs in its own process and starting a server takes seconds.
#[test]
#[ignore = "make long SUITE=servers"]
fn the_parser_agrees_with_mysql() {
    let server = Server::start();
    corpus::check_common_statements(&server);
    corpus::check_damaged_statements(&server);
    judge::check_operator_pairs(&server);
    judge::check_generated_expressions(&server);
    judge::check_joins_and_unions(&server);
    judge::check_tables_of_columns(&server);
    // Last, because it fills the tables, and changing statistics could change EXPLAIN's output.
    facts::check_facts(&server);
}

/// For each query, the server's rewritten form from EXPLAIN, or its error number.
pub fn ask_for_groups(server: &Server, queries: &[(String, String)]) -> Vec<String> {
    let questions = queries.iter().map(|(sql_mode, text)| {
        format!("set sql_mode = '{sql_mode}';\nexplain format=traditional {text};")
    });
    ask(server, questions)
}

/// Whether the server's parser accepts each statement. The statements are only prepared, not run.
pub fn ask_for_syntax<'a>(server: &Server, statements: impl Iterator<Item = &'a str>) -> Vec<bool> {
    let questions = statements.map(|statement| {
        let text = statement.replace('\\', "\\\\").replace('\'', "''");
        format!("prepare it from '{text}';")
    });
    let answers = ask(server, questions);
    answers.iter().map(|answer| answer != "1064").collect()
}

/// The note or the error number that each query leaves in SHOW WARNINGS.
fn ask(server: &Server, questions: impl Iterator<Item = String>) -> Vec<String> {
    let answers = answers(server, questions);
    let last = |answer: &String| {
        let said = |line: &&str| line.starts_with("Note\t1003") || line.starts_with("Error\t");
        let line = answer.lines().rfind(said).unwrap_or("nothing");
        match line.strip_prefix("Error\t") {
            Some(error) => error[..4].to_owned(),
            None => line.to_owned(),
        }
    };
    answers.iter().map(last).collect()
}

/// The `mysql` client's output for each query, followed by its warnings and errors.
pub fn answers(server: &Server, questions: impl Iterator<Item = String>) -> Vec<String> {
    let mut script = format!("{SETUP}\n");
    let questions: Vec<String> = questions.collect();
    for question in &questions {
        let _ = writeln!(script, "select 'question ';\n{question}\nshow warnings;");
    }
    let mut client = server
        .client()
        .args(["--force", "--batch", "--skip-column-names"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut input = client.stdin.take().unwrap();
    let output = std::thread::scope(|scope| {
        scope.spawn(move || input.write_all(script.as_bytes()).unwrap());
        client.wait_with_output().unwrap()
    });
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    let answers = output.split("question ").skip(1);
    let answers: Vec<String> = answers.map(str::to_owned).collect();
    assert_eq!(answers.len(), questions.len(), "{}", server.0.log());
    answers
}
