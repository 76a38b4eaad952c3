//! Compares the parser with a temporary MySQL server, which has no TCP port. `VT_MYSQL_PREFIX`
//! names the folder with `bin/mysqld` and `bin/mysql`.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::{corpus, facts, judge};

/// What every question finds.
const SETUP: &str = "create database if not exists vitrail_syntax; use vitrail_syntax;
    create table if not exists t(a int, b int, c int, d int, e int);
    create table if not exists t1(a int, b int);
    create table if not exists t2(b int, c int);
    create table if not exists t3(c int, d int);";

/// No option files, and no durability: the data is thrown away. Without root, mysqld ignores `--user`.
const OPTIONS: &str = "--no-defaults --user=root --skip-log-bin --performance-schema=OFF \
    --innodb-flush-log-at-trx-commit=2 --innodb-doublewrite=OFF --innodb-flush-method=fsync \
    --secure-file-priv=NULL --auto-generate-certs=OFF --loose-innodb-redo-log-capacity=32M \
    --caching-sha2-password-auto-generate-rsa-keys=OFF \
    --loose-sha256-password-auto-generate-rsa-keys=OFF";

/// A running mysqld. Dropping it kills the process and removes its folder.
pub struct Server {
    folder: PathBuf,
    process: Option<Child>,
}

fn program(name: &str) -> Command {
    let prefix = std::env::var_os("VT_MYSQL_PREFIX")
        .expect("set VT_MYSQL_PREFIX to what tests/scripts/install-mysql prints");
    Command::new(Path::new(&prefix).join("bin").join(name))
}

impl Server {
    /// `name` keeps apart the folders of tests that share a process.
    pub fn start(name: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("vt-{name}-{}", std::process::id()));
        // A test that was killed may have had the same process id.
        let _ = std::fs::remove_dir_all(&folder);
        std::fs::create_dir(&folder).unwrap();
        let mut server = Server {
            folder,
            process: None,
        };
        let status = server.mysqld().arg("--initialize-insecure").status();
        assert!(status.unwrap().success(), "{}", server.log());
        let mut mysqld = server.mysqld();
        mysqld.args(["--skip-networking", "--loose-mysqlx=OFF"]);
        mysqld.arg(server.path_option("socket"));
        server.process = Some(mysqld.spawn().unwrap());
        for _ in 0..1_200 {
            let probe = server.client().arg("--execute=do 1").output();
            if probe.unwrap().status.success() {
                return server;
            }
            let exit = server.process.as_mut().unwrap().try_wait().unwrap();
            assert!(exit.is_none(), "mysqld exited:\n{}", server.log());
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("mysqld accepts no connections:\n{}", server.log());
    }

    /// `--NAME=FOLDER/NAME`
    fn path_option(&self, name: &str) -> String {
        format!("--{name}={}", self.folder.join(name).display())
    }

    fn mysqld(&self) -> Command {
        let mut command = program("mysqld");
        command.args(OPTIONS.split_ascii_whitespace());
        command.arg(self.path_option("datadir"));
        let log = std::fs::File::create(self.folder.join("log")).unwrap();
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        command
    }

    fn client(&self) -> Command {
        let mut command = program("mysql");
        command.args(["--no-defaults", "--user=root", "--protocol=socket"]);
        command.arg("--default-character-set=utf8mb4");
        command.arg(self.path_option("socket"));
        command
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.folder.join("log")).unwrap_or_default()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            let _ = process.kill();
            let _ = process.wait();
        }
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// One test, because each test runs in its own process and starting a server takes seconds.
#[test]
fn the_parser_agrees_with_mysql() {
    let server = Server::start("syntax");
    corpus::check_common_statements(&server);
    corpus::check_damaged_statements(&server);
    judge::check_operator_pairs(&server);
    judge::check_generated_expressions(&server);
    judge::check_joins_and_unions(&server);
    judge::check_tables_of_columns(&server);
    // Last, because it fills the tables, and changing statistics could change EXPLAIN's output.
    facts::check_facts(&server);
}

/// What the server says of each: its own form of the query, or the number of its error.
pub fn ask_for_groups(server: &Server, queries: &[(String, String)]) -> Vec<String> {
    let questions = queries.iter().map(|(sql_mode, text)| {
        format!("set sql_mode = '{sql_mode}';\nexplain format=traditional {text};")
    });
    ask(server, questions)
}

/// Whether the server's parser takes a statement. It does not run it.
pub fn ask_for_syntax<'a>(server: &Server, statements: impl Iterator<Item = &'a str>) -> Vec<bool> {
    let questions = statements.map(|statement| {
        let text = statement.replace('\\', "\\\\").replace('\'', "''");
        format!("prepare it from '{text}';")
    });
    let answers = ask(server, questions);
    answers.iter().map(|answer| answer != "1064").collect()
}

/// The note or the number of the error that each question leaves.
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

/// All that the client prints for each question, warnings and errors at the end.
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
    assert_eq!(answers.len(), questions.len(), "{}", server.log());
    answers
}
