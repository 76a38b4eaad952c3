//! Tests the rewriting of metadata statements for the first shard of a keyspace `shop`. A case is lines of SQL, `----`,
//! the expected output and an empty line.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use std::borrow::Cow;

use vt_sql::{LexOptions, syntax::Modes};

use crate::{
    ddl::Definition,
    metadata::{AnsweringShard, Renames, rewrite},
};

const VSCHEMA: &str = r#"{
    "sharded": true,
    "vindexes": {"hash": {"type": "hash"}, "xxhash": {"type": "xxhash"}},
    "tables": {
        "customer": {"column_vindexes": [{"column": "id", "name": "hash"}]},
        "orders": {"column_vindexes": [{"column": "customer_id", "name": "hash"}]},
        "session": {"column_vindexes": [{"column": "customer_id", "name": "xxhash"}]},
        "country": {"type": "reference"}
    }
}"#;

const SHARDS: [&str; 3] = ["shop$_40", "shop$40_80", "shop$80_"];

const NO_IDS: &crate::metadata::NextIds = &crate::metadata::NextIds::new();
const PLACE: AnsweringShard<'_> = AnsweringShard {
    has_lookups: false,
    next_ids: NO_IDS,
    keyspace: "shop",
    schema: SHARDS[0],
    shards: &SHARDS,
};

fn rewritten(sql: &str) -> String {
    let (options, modes) = (LexOptions::default(), Modes::default());
    match rewrite(sql.as_bytes(), &options, modes, &PLACE) {
        Ok(Cow::Borrowed(_)) => "as it is".to_owned(),
        Ok(text) => String::from_utf8_lossy(&text).into_owned(),
        Err(refusal) => format!("{}: {refusal}", refusal.code()),
    }
}

/// Renders a DDL statement's SQL for the second shard, the tables that it changes, and its "already done" error codes.
fn defined(sql: &str) -> String {
    let vschema = vt_vschema::Keyspace::parse(VSCHEMA).unwrap().document;
    let vschema = vschema.compile().unwrap();
    let definition = Definition::read(sql.as_bytes(), &LexOptions::default(), "shop", &vschema);
    let definition = match definition {
        Ok(definition) => definition,
        Err(refusal) => return format!("{}: {refusal}", refusal.code()),
    };
    let text = String::from_utf8(definition.text(SHARDS[1])).unwrap();
    let names = definition
        .tables
        .iter()
        .map(|it| String::from_utf8_lossy(it));
    let tables = names.collect::<Vec<_>>().join(", ");
    let done: Vec<_> = (0..u16::MAX)
        .filter(|code| definition.is_done(*code))
        .map(|code| code.to_string())
        .collect();
    let rows = if definition.has_rows { " and rows" } else { "" };
    format!("{text}\n[{tables}] [{}]{rows}", done.join(", "))
}

#[expect(clippy::disallowed_methods, reason = "cases lie in a file")]
fn check(name: &str, answer: impl Fn(&str) -> String) {
    let path = format!("testdata/{name}");
    let text = std::fs::read_to_string(&path).unwrap();
    let cases = text.trim_end().split("\n\n").map(|case| {
        let sql = case.split("\n----").next().unwrap_or_default().trim_end();
        format!("{sql}\n----\n{}\n", answer(sql).trim_end())
    });
    let found = cases.collect::<Vec<_>>().join("\n");
    if std::env::var_os("VT_REWRITE_CASES").is_some() {
        std::fs::write(path, found).unwrap();
        return;
    }
    assert_eq!(found, text);
}

#[test]
fn metadata_statements_are_rewritten_so_that_one_shard_answers_for_the_keyspace() {
    check("metadata.case", rewritten);
}

#[test]
fn ddl_is_rewritten_to_run_on_each_shard_separately() {
    check("ddl.case", defined);
}

#[test]
fn shard_schema_names_in_responses_are_replaced_by_the_keyspace_name() {
    let renames = Renames::new("shop", ["shop$_40", "shop$40_80", "shop$80_", "shop$80_c0"]);
    let apply = |text: &str| {
        let renamed = renames.apply(text.as_bytes());
        renamed.map(|it| String::from_utf8(it).unwrap())
    };
    for (text, expected) in [
        ("shop$_40", "shop"),
        (
            "Table 'shop$_40.x' doesn't exist",
            "Table 'shop.x' doesn't exist",
        ),
        (
            "CREATE VIEW `shop$80_c0`.`v` AS SELECT 1 FROM `shop$80_`.`t`",
            "CREATE VIEW `shop`.`v` AS SELECT 1 FROM `shop`.`t`",
        ),
        ("Tables_in_shop$_40 (a%)", "Tables_in_shop (a%)"),
        ("shop@002440_80/customer", "shop/customer"),
    ] {
        assert_eq!(apply(text).as_deref(), Some(expected));
    }
    for text in ["", "shop", "shop$", "shop$80_e0", "a shop of shops"] {
        assert_eq!(apply(text), None, "{text}");
    }
    assert_eq!(Renames::default().apply(b"shop$_40"), None);
    let renamed = Renames::new("Shop", ["Shop$_40"]).apply(b"Shop$_40, shop$_40, s");
    assert_eq!(renamed.unwrap(), b"Shop, shop, s");
}

/// Fragments from which the property test assembles valid and invalid statements.
const PIECES: &str = "SELECT FROM WHERE ( ) , . = IN information_schema tables table_schema 'shop' DATABASE() AS a `shop` * SHOW \
    PROCEDURE STATUS LIKE CREATE TABLE ALTER ADD FOREIGN KEY REFERENCES customer ON TRIGGER RENAME TO UNION WITH EXPLAIN JOIN ' /*";

proptest! {
    #![proptest_config(ProptestConfig { cases: 5_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn rewriting_arbitrary_sql_does_not_panic(pieces in vec(select(PIECES.split(' ').collect::<Vec<_>>()), 1..15)) {
        let sql = pieces.join(" ");
        rewritten(&sql);
        defined(&sql);
    }
}
