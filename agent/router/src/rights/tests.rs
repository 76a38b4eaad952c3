//! Tests of the rights that statements need, and of which users may run them.

use vt_proto::user::PasswordHashes;
use vt_sql::{LexOptions, classify, statements};

use super::*;
use crate::state::Role;

pub(super) fn user(grants: &[(&str, &str)]) -> User {
    let parsed = |(place, rights): &(&str, &str)| (place.parse().unwrap(), rights.parse().unwrap());
    User {
        name: "app".parse().unwrap(),
        password: PasswordHashes::HIDDEN,
        grants: grants.iter().map(parsed).collect(),
        connections_max: None,
        statements_per_second_max: None,
        certificate: None,
    }
}

#[test]
fn each_kind_of_statement_needs_the_expected_rights() {
    for (sql, needed) in [
        ("SELECT 1", ""),
        ("SELECT @@version, NOW()", ""),
        ("SELECT 1 FROM t", "read"),
        ("SELECT (TABLE t)", "read"),
        ("SET @a = (SELECT b FROM t)", "read"),
        ("SELECT * FROM t FOR UPDATE", "read,write"),
        ("SELECT my_function(1)", "write"),
        ("TABLE t", "read"),
        ("WITH a AS (SELECT 1) SELECT * FROM a", "read"),
        ("WITH a AS (SELECT 1) DELETE FROM t", "write"),
        ("INSERT INTO t VALUES (1)", "write"),
        ("REPLACE INTO t VALUES (1)", "write"),
        ("UPDATE t SET a = 1", "write"),
        ("DELETE FROM t", "write"),
        ("CALL p()", "write"),
        ("TRUNCATE TABLE t", "ddl"),
        ("CREATE PROCEDURE p() SELECT 1", "ddl"),
        ("CREATE PROCEDURE p() PREPARE s FROM @s", "admin"),
        ("CREATE TABLE t (i INT)", "ddl"),
        ("CREATE TEMPORARY TABLE t (i INT)", "write"),
        ("ALTER TABLE t ADD COLUMN j INT", "ddl"),
        ("OPTIMIZE TABLE t", "ddl"),
        ("LOCK TABLES t READ", "read,write"),
        ("EXPLAIN SELECT 1", "read"),
        ("SHOW TABLES", "read"),
        ("SHOW CREATE TABLE t", "read"),
        ("PREPARE s FROM 'SELECT 1'", "read,write,ddl"),
        ("EXECUTE s", "read,write,ddl"),
        ("BEGIN", ""),
        ("COMMIT", ""),
        ("ROLLBACK TO a", ""),
        ("SET @a = 1", ""),
        ("SET NAMES utf8mb4", ""),
        ("SET autocommit = 0", ""),
        ("SHOW VARIABLES LIKE 'a'", ""),
        (
            "SHOW VARIABLES WHERE Variable_name IN ('lower_case_table_names')",
            "",
        ),
        ("SHOW STATUS WHERE Value = (SELECT a FROM t)", "read"),
        ("SHOW STATUS WHERE 1 IN (TABLE t)", "read"),
        ("SHOW STATUS WHERE my_function()", "write"),
        ("SET @a = my_function()", "write"),
        ("SET time_zone = my_function()", "write"),
        ("SHOW WARNINGS", ""),
        ("SHOW GRANTS", ""),
        ("USE shop", ""),
        ("KILL 7", ""),
        ("", ""),
        ("/*!99999 DROP TABLE t */ SELECT 1", "read,write,ddl"),
    ] {
        let needs = needs(
            &classify(sql.as_bytes(), &LexOptions::default()),
            sql.as_bytes(),
        );
        assert_eq!(needs.rights.to_string(), needed, "{sql}");
        assert_eq!(needs.everywhere, sql.contains("p() PREPARE"), "{sql}");
    }
}

#[test]
fn server_wide_statements_need_rights_on_all_keyspaces() {
    for sql in [
        "SET GLOBAL max_connections = 1",
        "SET PERSIST max_connections = 1",
        "FLUSH TABLES",
        "SELECT 1 INTO OUTFILE '/tmp/x'",
        "CREATE USER u",
        "SHUTDOWN",
        "EXPLAIN FOR CONNECTION 7",
        "EXPLAIN FORMAT = JSON FOR CONNECTION 7",
    ] {
        let needs = needs(
            &classify(sql.as_bytes(), &LexOptions::default()),
            sql.as_bytes(),
        );
        assert!(needs.everywhere, "{sql}");
    }
}

/// Checks a statement's rights as a session does.
fn run(user: &User, database: &str, sql: &str) -> Result<(), RouterError> {
    let database = match database {
        "" => None,
        "mysql" | "information_schema" => Some(Database::System(database.to_owned())),
        name => Some(Database::Keyspace {
            name: name.to_owned(),
            role: Role::Replica,
        }),
    };
    let (sql, mut all, mut schemas) = (sql.as_bytes(), Needs::default(), Vec::new());
    for statement in statements(sql, &LexOptions::default()) {
        all = all.with(needs(&statement, sql));
        let names = statement.schemas.iter().map(|span| span.name_of(sql));
        schemas.extend(names.map(|name| String::from_utf8_lossy(&name).into_owned()));
    }
    check(user, all, database.as_ref(), &schemas, sql)
}

/// User, database, SQL, and a part of the expected error (empty if the statement must be allowed).
type Case<'a> = (&'a User, &'static str, &'static str, &'static str);

fn check_all(cases: &[Case<'_>]) {
    for (user, database, sql, refused) in cases {
        match (run(user, database, sql), refused.is_empty()) {
            (Ok(()), true) => {}
            (Ok(()), false) => panic!("allowed: {database}: {sql}"),
            (Err(error), is_allowed) => {
                let error = error.to_string();
                assert!(!is_allowed && error.contains(refused), "{sql}: {error}");
            }
        }
    }
}

#[test]
fn users_may_run_only_the_statements_that_their_rights_allow() {
    let reader = user(&[("shop", "read")]);
    let writer = user(&[("shop", "read,write"), ("stock", "read")]);
    check_all(&[
        (&reader, "shop", "SELECT * FROM t", ""),
        (&reader, "shop", "SELECT * FROM t", ""),
        (
            &reader,
            "shop",
            "SELECT * FROM t FOR SHARE",
            "write in shop",
        ),
        (
            &reader,
            "shop",
            "INSERT INTO t VALUES (1)",
            "grant app write shop",
        ),
        (&reader, "shop", "SELECT 1; DELETE FROM t", "write in shop"),
        (&reader, "", "SELECT * FROM shop.t", ""),
        (&reader, "", "SELECT * FROM stock.t", "to database 'stock'"),
        (
            &reader,
            "shop",
            "SELECT * FROM stock.t",
            "to database 'stock'",
        ),
        (
            &reader,
            "shop",
            "SELECT * FROM information_schema.tables",
            "",
        ),
        (&reader, "shop", "SELECT * FROM mysql.user", "admin in '*'"),
        (
            &reader,
            "shop",
            "SELECT * FROM PERFORMANCE_SCHEMA.threads",
            "admin in '*'",
        ),
        (
            &reader,
            "shop",
            "SELECT info FROM information_schema.`ProcessList`",
            "admin in '*'",
        ),
        (
            &reader,
            "information_schema",
            "SELECT trx_query FROM innodb_trx",
            "admin in '*'",
        ),
        (&reader, "shop", "SELECT processlist FROM t", ""),
        (&reader, "shop", "BEGIN", ""),
        (&reader, "", "SELECT 1", ""),
        (&writer, "shop", "UPDATE t SET a = 1", ""),
        (&writer, "shop", "DROP TABLE t", "ddl in shop"),
        (
            &writer,
            "shop",
            "INSERT INTO t SELECT * FROM stock.t",
            "write in stock",
        ),
        (
            &writer,
            "stock",
            "DELETE t FROM t JOIN shop.u",
            "write in stock",
        ),
        (&writer, "stock", "SELECT * FROM t JOIN shop.u", ""),
    ]);
}

#[test]
fn restricted_information_schema_tables_are_matched_in_identifiers_but_not_in_strings() {
    let reader = user(&[("shop", "read")]);
    let own =
        "SELECT @@innodb_page_size FROM information_schema.tables WHERE table_name = 'processlog'";
    let others = "SELECT * FROM information_schema.tablespaces_extensions";
    check_all(&[
        (&reader, "shop", own, ""),
        (&reader, "shop", others, "admin in '*'"),
    ]);
}

#[test]
fn global_grants_apply_to_every_keyspace_and_a_user_without_grants_has_no_access() {
    let everywhere = user(&[("*", "read"), ("stock", "ddl")]);
    let admin = user(&[("*", "admin")]);
    let nobody = user(&[]);
    check_all(&[
        (&everywhere, "any", "SELECT * FROM t", ""),
        (&everywhere, "any", "CREATE TABLE t (i INT)", "ddl in any"),
        (&everywhere, "stock", "CREATE TABLE t (i INT)", ""),
        (
            &everywhere,
            "any",
            "SELECT * FROM sys.version",
            "admin in '*'",
        ),
        (&admin, "any", "SELECT * FROM sys.version", ""),
        (&admin, "mysql", "SELECT * FROM user", ""),
        (&nobody, "", "SELECT 1", ""),
        (&nobody, "", "SELECT * FROM shop.t", "to database 'shop'"),
    ]);
}

/// If no keyspace is known, anything but a read could affect any keyspace.
#[test]
fn a_write_without_a_known_keyspace_needs_global_rights() {
    let owner = user(&[("shop", "read,write,ddl")]);
    let trusted = user(&[("*", "read,write,ddl")]);
    let runs_text = "PREPARE s FROM 'DROP TABLE stock.t'";
    for database in ["", "information_schema"] {
        check_all(&[
            (&owner, database, runs_text, "read,write,ddl in '*'"),
            (&owner, database, "EXECUTE s", "read,write,ddl in '*'"),
            (&owner, database, "CALL p()", "write in '*'"),
            (&owner, database, "SELECT my_function()", "write in '*'"),
            (&owner, database, "DROP TABLE t", "ddl in '*'"),
            (&owner, database, "DELETE FROM shop.t", ""),
            (&owner, database, "SELECT 1 FROM DUAL", ""),
            (&owner, database, "SELECT 1", ""),
            (&trusted, database, runs_text, ""),
        ]);
    }
    let copies = "INSERT INTO t SELECT * FROM information_schema.tables";
    check_all(&[
        (&owner, "shop", runs_text, ""),
        (&owner, "shop", copies, ""),
    ]);
}

#[test]
fn a_user_may_select_only_databases_with_rights_and_information_schema() {
    let reader = user(&[("shop", "read")]);
    for (database, may) in [
        ("shop", true),
        ("stock", false),
        ("information_schema", true),
        ("mysql", false),
    ] {
        assert_eq!(may_enter(&reader, database), may, "{database}");
    }
    assert!(may_enter(&user(&[("*", "admin")]), "mysql"));
    assert!(!may_enter(&user(&[("*", "read,write,ddl")]), "sys"));
}

#[test]
fn grants_are_shown_as_mysql_shows_them() {
    assert_eq!(grants(&user(&[])), ["GRANT USAGE ON *.* TO `app`@`%`"]);
    assert_eq!(
        grants(&user(&[("shop", "read"), ("stock", "admin")])),
        [
            "GRANT USAGE ON *.* TO `app`@`%`",
            "GRANT SELECT, SHOW VIEW ON `shop`.* TO `app`@`%`",
            "GRANT ALL PRIVILEGES ON `stock`.* TO `app`@`%`",
        ]
    );
}
