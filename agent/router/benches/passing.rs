//! Sends a point select or update with changing keys through the router to a real mysqld; asserts and prints nothing. Run under callgrind
//! by `tests/bench/instructions`: `cargo bench -p vt-router --bench passing -- [sharded-]KIND STATEMENTS`.

#![expect(clippy::unwrap_used, reason = "what cannot go on shall stop")]
#![allow(
    dead_code,
    reason = "the server and the client are those of the router's tests, which use more of them"
)]

#[path = "../tests/mysqld/passed.rs"]
mod passed;
#[path = "../tests/mysqld/raw.rs"]
mod raw;
#[path = "../tests/mysqld/server.rs"]
mod server;

use std::env;

use self::passed::Repeater;
use self::server::{Mysqld, TestRouter};

fn main() {
    let arguments: Vec<String> = env::args().filter(|a| !a.starts_with("--")).collect();
    let [_, kind, statements] = &arguments[..] else {
        panic!("two arguments are needed: the kind of statement, and how many statements");
    };
    let statements: usize = statements.parse().expect("the number of statements");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let server = runtime.block_on(Mysqld::start());
    let router = TestRouter::start(&server, |_| {});
    let (keyspace, kind) = match kind.strip_prefix("sharded-") {
        Some(kind) => {
            runtime.block_on(router.spread(&[&server], 16));
            ("spread", kind)
        }
        None => ("shop", kind.as_str()),
    };
    let mut client = passed::session(&router, keyspace);
    let commands = match kind {
        "text" => passed::text(),
        "prepared" => passed::prepared(&mut client),
        "update" => passed::updates(),
        "committed-update" => {
            let level = "SET transaction_isolation = 'READ-COMMITTED'";
            assert_eq!(client.query(level).0.error, None);
            passed::updates()
        }
        other => panic!("{other}: not text, prepared, update or committed-update"),
    };
    Repeater::new(&mut client, &commands).ask(statements);
}
