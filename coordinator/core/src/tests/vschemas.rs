//! Vschemas and routing rules that would hide rows are refused.

use vt_proto::{ids::KeyspaceName, wire};

use super::Stage;
use crate::{
    intent,
    log::{
        refusal::Refusal,
        vschema::{self, BESIDES},
    },
};

const VINDEXES: &str = r#"{"sharded":true,"vindexes":{"a":{"type":"hash"},"b":{"type":"hash"},"x":{"type":"xxhash"}}}"#;

fn name(text: &str) -> KeyspaceName {
    text.parse().unwrap()
}

fn by(column: &str, vindex: &str) -> String {
    format!(r#"{{"column_vindexes":[{{"column":"{column}","name":"{vindex}"}}]}}"#)
}

/// The unsharded keyspace `old`, and `shop` with the sharded table `t`.
fn stage() -> Stage {
    let mut stage = Stage::stable(1);
    let old = intent::create_keyspace(stage.core.state(), &name("old"), None, "old", stage.now);
    stage.submit(old.unwrap()).unwrap();
    let shop = intent::create_sharded_keyspace(
        stage.core.state(),
        &name("shop"),
        4,
        &[],
        "shop",
        stage.now,
    );
    stage.submit(shop.unwrap()).unwrap();
    let tables = vec![
        (BESIDES.to_owned(), VINDEXES.to_owned()),
        ("t".to_owned(), by("id", "a")),
    ];
    let applied = intent::apply_vschema(stage.core.state(), &name("shop"), tables, "t", stage.now);
    stage.submit(applied.unwrap()).unwrap();
    stage
}

fn rules(stage: &mut Stage, rules: &[(&str, &[&str])]) -> Result<(), Refusal> {
    let id = format!("rules-{}", stage.core.state().applied);
    let rule = |(from, to): &(&str, &[&str])| wire::RoutingRule {
        from_table: (*from).to_owned(),
        to_tables: to.iter().map(ToString::to_string).collect(),
    };
    let rules: Vec<_> = rules.iter().map(rule).collect();
    let command = intent::apply_routing_rules(stage.core.state(), &rules, &id, stage.now)?;
    stage.submit(command).map(drop)
}

#[test]
fn a_vschema_change_that_would_misplace_existing_rows_is_refused() {
    let stage = stage();
    let moved = Some("would not be found");
    let numbered = r#"{"pinned":"80","auto_increment":{"column":"id","sequence":"none.ids"}}"#;
    for (table, spec, refusal) in [
        ("t", by("ID", "b"), None),
        ("new", by("id", "x"), None),
        ("t", by("other", "a"), moved),
        ("t", by("id", "x"), moved),
        ("t", r#"{"type":"reference"}"#.to_owned(), moved),
        ("t", r#"{"pinned":"80"}"#.to_owned(), moved),
        (BESIDES, VINDEXES.replacen("hash", "numeric", 1), moved),
        ("new", numbered.to_owned(), Some("cannot resolve sequence")),
    ] {
        let tables = vec![(table.to_owned(), spec.clone())];
        let made = intent::apply_vschema(stage.core.state(), &name("shop"), tables, "x", stage.now);
        match refusal {
            None => assert!(made.is_ok(), "{spec}: {made:?}"),
            Some(words) => assert!(made.unwrap_err().to_string().contains(words), "{spec}"),
        }
    }
}

#[test]
fn routers_are_told_the_keyspace_of_a_sequence() {
    let mut stage = stage();
    let mut apply = |keyspace: &str, table: &str, spec: &str| {
        let (state, id) = (stage.core.state(), format!("apply-{}", stage.index));
        let tables = vec![(table.to_owned(), spec.to_owned())];
        let made = intent::apply_vschema(state, &name(keyspace), tables, &id, stage.now);
        stage.submit(made.unwrap()).unwrap();
        let told = stage.core.publisher.last().unwrap();
        told.keyspace("shop").unwrap().vschema.clone().unwrap()
    };
    apply("old", "ids", r#"{"type":"sequence"}"#);
    let numbered = r#"{"pinned":"80","auto_increment":{"column":"id","sequence":"ids"}}"#;
    let told = apply("shop", "numbered", numbered);
    assert!(told.contains(r#""sequence":"old.ids""#), "{told}");
    assert!(told.contains(r#""sharded":true"#), "{told}");
    let told = apply("old", "ids", "{}");
    assert!(told.contains(r#""sequence":"ids""#), "{told}");
}

#[test]
fn routing_rules_are_stored_with_their_keyspaces_and_replaced_as_a_whole() {
    let mut stage = stage();
    let document = vschema::document(stage.core.state(), &name("shop"));
    rules(
        &mut stage,
        &[
            ("old.t@replica", &["shop.t"]),
            ("t", &["shop.t"]),
            ("old.gone", &[]),
        ],
    )
    .unwrap();
    let state = stage.core.state();
    let names: Vec<_> = vschema::rules(state)
        .into_iter()
        .map(|rule| rule.from_table)
        .collect();
    assert_eq!(names, ["old.t@replica", "old.gone", "t"]);
    assert_eq!(vschema::document(state, &name("shop")), document);
    assert_eq!(vschema::document(state, &name("old")), None);
    let without_target = vec![("u".to_owned(), by("id", "a"))];
    assert!(intent::replace_vschema(state, &name("shop"), without_target, "u", stage.now).is_err());
    rules(&mut stage, &[]).unwrap();
    assert_eq!(vschema::rules_of(stage.core.state(), &name("old")), None);
}

#[test]
fn routing_rules_with_an_invalid_source_or_target_are_refused() {
    let cases: [(&str, &[&str], &str); 5] = [
        ("old.t", &["shop.none"], "not found"),
        ("old.t", &["t"], "must be qualified"),
        ("none.t", &["shop.t"], "none"),
        ("old.t@spare", &["shop.t"], "not a role"),
        ("t", &[], "names no keyspace"),
    ];
    for (from, to, words) in cases {
        let refusal = rules(&mut stage(), &[(from, to)]).unwrap_err().to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn routers_get_no_vschema_of_an_unsharded_keyspace() {
    for besides in [
        r#"{"sharded":false}"#,
        r#"{"vindexes":{}}"#,
        r#"{"require_explicit_routing":true}"#,
    ] {
        let mut stage = stage();
        let tables = vec![
            (BESIDES.to_owned(), besides.to_owned()),
            ("ids".to_owned(), r#"{"type":"sequence"}"#.to_owned()),
        ];
        let applied =
            intent::apply_vschema(stage.core.state(), &name("old"), tables, "ids", stage.now);
        stage.submit(applied.unwrap()).unwrap();
        assert_eq!(
            vschema::document(stage.core.state(), &name("old")),
            None,
            "{besides}"
        );
        assert!(vschema::document(stage.core.state(), &name("shop")).is_some());
    }
}
