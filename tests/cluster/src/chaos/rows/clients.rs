//! Actions of clients and operators on a healthy server: statements, accounts and rows that the next primary must also
//! have.

use nix::sys::signal::Signal::SIGKILL;

use super::replication::ERRANT;
use crate::chaos::{
    host::Program::Mysqld,
    row::{Row, row},
    starve::{DUMP_THREADS, IO_THREAD},
    step::{
        Load::Commits,
        ScenarioStep::{
            Begin, BeginSwitchover, CommitPrepared, CutData, HealNetwork, HoldAsClient, Load,
            Moves, Pause, Prepare, RefuseSchema, Signal, SlowDown, Sql, Starve, Swept, Told,
            Writes,
        },
        Who::{First, Present, Primary, Replicas},
    },
};

/// Statements like those that begin a `mysqldump` file. They bypass the binary log, so would reach no replica.
const DUMP: &str = "SET @@SESSION.SQL_LOG_BIN = 0; DROP TABLE IF EXISTS acknowledged_write; CREATE TABLE acknowledged_write (id INT)";
/// Creates a MyISAM table, whose rows CLONE does not copy.
const UNCOPIED: &[&str] = &[
    "CREATE TABLE IF NOT EXISTS commerce.uncopied (id INT) ENGINE = MyISAM",
    "INSERT INTO commerce.uncopied VALUES (1)",
];
const LARGE: &[&str] = &[
    "CREATE TABLE IF NOT EXISTS commerce.large_row (id INT AUTO_INCREMENT PRIMARY KEY, text LONGTEXT)",
];
const LARGE_ROW: &[&str] =
    &["INSERT INTO commerce.large_row (text) VALUES (REPEAT('x', 60 * 1000 * 1000))"];
const SMALLER_ROW: &[&str] =
    &["INSERT INTO commerce.large_row (text) VALUES (REPEAT('x', 8 * 1000 * 1000))"];

pub const ROWS: &[Row] = &[
    row(
        "74",
        "dump-as-schema-change",
        "refused whole; another serves all that was written",
        &[
            RefuseSchema(DUMP),
            Writes,
            Signal(Primary, &[Mysqld], SIGKILL),
            Moves,
        ],
    )
    .moves(500),
    row(
        "75",
        "table-that-copies-lack",
        "it is told; nobody is copied or promoted without its rows",
        &[
            Sql(Primary, UNCOPIED),
            Pause(15_000),
            Told("tables.not_copied"),
            Sql(First, ERRANT),
            Pause(5_000),
            Signal(Primary, &[Mysqld], SIGKILL),
            Writes,
            Sql(Present, &["DROP TABLE commerce.uncopied"]),
        ],
    )
    .epochs(0, 1)
    .any_gap()
    // Not for soak tests: with other faults, the last step could run on any tablet.
    .weight(0),
    row(
        "76",
        "xa-commit-at-switchover",
        "another serves, with the transaction if its commit was acknowledged",
        &[
            Prepare(Primary),
            BeginSwitchover(First),
            Swept,
            CommitPrepared(Primary),
            Moves,
        ],
    )
    .moves(1_000)
    .swept(&[0, 30, 80, 200, 1_600]),
    row(
        "77",
        "passwords-of-accounts-changed",
        "set right again; another serves",
        &[
            Sql(
                Primary,
                &[
                    "ALTER USER vt_app IDENTIFIED BY 'somebody'",
                    "ALTER USER app IDENTIFIED BY 'somebody'",
                ],
            ),
            Pause(15_000),
            Signal(Primary, &[Mysqld], SIGKILL),
            Moves,
        ],
    )
    .moves(1_000),
    row(
        "78",
        "connections-taken-by-commits-that-wait",
        "replicas find their way in, and writes go on",
        &[
            Sql(
                Primary,
                &["CREATE TABLE IF NOT EXISTS commerce.waiting (id BIGINT AUTO_INCREMENT PRIMARY KEY)"],
            ),
            CutData(Primary, Replicas),
            CutData(Replicas, Primary),
            Load(Primary, Commits(400)),
            Pause(10_000),
            HealNetwork,
            Writes,
        ],
    )
    .any_epochs()
    .any_gap(),
    row(
        "79",
        "four-large-rows-at-once",
        "nothing moves",
        &[
            Sql(Primary, LARGE),
            Begin(Primary, LARGE_ROW),
            Begin(Primary, LARGE_ROW),
            Begin(Primary, LARGE_ROW),
            Begin(Primary, LARGE_ROW),
            Pause(20_000),
            Writes,
            Sql(Primary, &["DROP TABLE commerce.large_row"]),
        ],
    )
    .any_gap(),
    row(
        "79b",
        "large-row-and-dump-threads-without-cpu",
        "nothing moves",
        &[
            Sql(Primary, LARGE),
            Starve(Primary, DUMP_THREADS, 7_000),
            Begin(Primary, SMALLER_ROW),
            Pause(9_000),
            Writes,
            Sql(Primary, &["DROP TABLE commerce.large_row"]),
        ],
    )
    .any_gap()
    .weight(0),
    row(
        "79c",
        "large-row-and-io-threads-without-cpu",
        "nothing moves",
        &[
            Sql(Primary, LARGE),
            Starve(Replicas, IO_THREAD, 7_000),
            Begin(Primary, SMALLER_ROW),
            Pause(9_000),
            Writes,
            Sql(Primary, &["DROP TABLE commerce.large_row"]),
        ],
    )
    .any_gap()
    .weight(0),
    row(
        "80",
        "large-rows-on-slow-links",
        "nothing moves",
        &[
            Sql(Primary, LARGE),
            SlowDown(Replicas, 20_000),
            Begin(Primary, SMALLER_ROW),
            Begin(Primary, SMALLER_ROW),
            Pause(20_000),
            HealNetwork,
            Writes,
            Sql(Primary, &["DROP TABLE commerce.large_row"]),
        ],
    )
    .any_gap(),
    row(
        "82",
        "idle-readers-block-the-appliers",
        "the readers are ended at once; another serves",
        &[
            Sql(Primary, &["CREATE TABLE IF NOT EXISTS commerce.seen (id INT PRIMARY KEY)"]),
            Pause(3_000),
            HoldAsClient(Replicas, &["BEGIN", "SELECT * FROM commerce.seen"]),
            Sql(Primary, &["TRUNCATE TABLE commerce.seen"]),
            Pause(300),
            Signal(Primary, &[Mysqld], SIGKILL),
            Moves,
        ],
    )
    // Keep the outage limit low: even doubled, it is well below an applier's lock wait limit outside a failover.
    .moves(1_500),
];
