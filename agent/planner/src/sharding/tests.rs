//! Plans of statements against a keyspace of four shards. A case is lines of SQL, `----`, the
//! expected plan and an empty line.

mod join_keys;
mod passes;
mod shop;
mod writes;

use vt_vschema::Vschema;

use self::shop::{Shop, check_cases};
use vt_sql::splice::Text;

use super::*;

const VSCHEMA: &str = r#"{
    "sharded": true,
    "vindexes": {"hash": {"type": "hash"}, "xxhash": {"type": "xxhash"}, "binary": {"type": "binary"}},
    "tables": {
        "customer": {"column_vindexes": [{"column": "id", "name": "hash"}]},
        "orders": {"column_vindexes": [{"column": "customer_id", "name": "hash"}]},
        "session": {"column_vindexes": [{"column": "token", "name": "xxhash"}]},
        "file": {"column_vindexes": [{"column": "digest", "name": "binary"}]},
        "counter": {"column_vindexes": [{"column": "id", "name": "hash"}]},
        "tally": {"column_vindexes": [{"column": "id", "name": "hash"}]},
        "device": {"column_vindexes": [{"column": "id", "name": "hash"}]},
        "country": {"type": "reference"},
        "visit": {
            "column_vindexes": [{"column": "id", "name": "hash"}],
            "auto_increment": {"column": "id", "sequence": "office.visit_ids"}}
    }
}"#;

fn shop() -> Shop {
    let tables = [
        "customer id;name:varchar(20) state:enum('new','old')",
        "orders id;customer_id total",
        "session token:varchar(20);customer_id",
        "country code:char(2);",
        "visit id;place",
        "desk owner;place",
        "file digest:binary(2);day:date is_new:tinyint(1) price:decimal(5,2)",
        "counter id;hits:bigint!",
        "tally id:bigint!;",
        "device id;flags:bit(8)",
    ];
    Shop::new(
        VSCHEMA,
        ["shop$_40", "shop$40_80", "shop$80_c0", "shop$c0_"],
        &tables,
    )
}

fn describe(sql: &str) -> String {
    let shop = shop();

    let (options, modes) = (LexOptions::default(), Modes::default());

    let (mut answers, mut asked) = (Answers::default(), String::new());
    loop {
        let plan = match route(sql.as_bytes(), &options, modes, &shop, &answers) {
            Ok(plan) => plan,
            Err(refusal) => return format!("{asked}{}: {refusal}\n", refusal.code()),
        };
        let Route::Ask(question) = &plan.route else {
            return asked + &show(&plan);
        };
        let answer = match question {
            Question::Numbers {
                sequence, count, ..
            } => {
                asked = format!("{count} of {}\n", String::from_utf8_lossy(&sequence.table));
                Answer::Numbers(1001)
            }
            Question::Types(probe) => {
                asked += &format!("types from {}", show_part(&probe.part));
                Answer::Types(vec![
                    Some(Column::of_type("", "bigint", "bigint"));
                    probe.count
                ])
            }
            // These cases are planned without join keys; `join_keys` tests plans with them.
            Question::Estimates(_) => Answer::Estimates(Vec::new()),
            Question::Probe(_)
            | Question::Snapshot
            | Question::LockLookup(_)
            | Question::WatchMoves(_) => Answer::Nothing,
            _ => return asked + &show(&plan),
        };
        answers.add(question.clone(), answer);
    }
}

#[test]
fn statements_that_once_differed_from_unsharded_mysql_keep_their_corrected_plans() {
    check_cases("sharding-differences.case", describe);
}

fn show_part(part: &Part) -> String {
    let text = with_holes(&part.text);
    format!(
        "{} in {}: {}\n",
        part.set,
        part.schema,
        String::from_utf8_lossy(&text)
    )
}

fn show(plan: &Plan) -> String {
    let fetched = plan.fetches.iter().enumerate();
    let fetched =
        fetched.map(|(number, fetch)| format!("rows {number} from {}", show_part(&fetch.part)));
    fetched.collect::<String>()
        + &match &plan.route {
            Route::Anywhere => "anywhere\n".to_owned(),
            Route::One(one) => show_part(one),
            Route::Appended(parts) => format!(
                "appended\n{}",
                parts.iter().map(show_part).collect::<String>()
            ),
            Route::Each(parts) => parts.iter().map(show_part).collect(),
            Route::Merged(merged) => {
                let parts: String = merged.parts.iter().map(show_part).collect();
                format!(
                    "merged by {:?}, {:?}, {:?}\n{parts}",
                    merged.keys, merged.page, merged.found_rows
                )
            }
            Route::Ask(Question::Rows(query) | Question::Attempt(query)) => {
                if query.parts.is_empty() {
                    format!("asks {}\n", String::from_utf8_lossy(&query.sql))
                } else {
                    format!(
                        "asks\n{}",
                        query.parts.iter().map(show_part).collect::<String>()
                    )
                }
            }
            other => format!("{other:?}\n"),
        }
}

#[test]
fn a_cached_plan_is_correct_for_the_same_statement_with_other_literals() {
    let shop = shop();
    let (options, modes) = (LexOptions::default(), Modes::default());
    let plan = |sql: &str| match route(sql.as_bytes(), &options, modes, &shop, &Answers::default())
    {
        Ok(Plan {
            route: Route::One(part),
            ..
        }) => part,
        other => panic!("{sql}: {other:?}"),
    };
    let keyspace = shop.keyspace(None).unwrap();
    let mut skeleton = Skeleton::default();
    for (first, others) in [
        (
            "SELECT name, 'a' FROM customer c WHERE c.id = 1 LIMIT 5",
            &["SELECT name, 'it''s' FROM customer c WHERE c.id = 3 LIMIT 17"][..],
        ),
        (
            "UPDATE customer SET name = 'x' WHERE id = 3",
            &["UPDATE customer SET name = '' WHERE id = 12345678"],
        ),
        (
            "INSERT INTO visit (id, place) VALUES (1, 2)",
            &["INSERT INTO visit (id, place) VALUES (4, 0)"],
        ),
        (
            "DELETE FROM `session` WHERE token = 'abc'",
            &["DELETE FROM `session` WHERE token = 'x\\y'"],
        ),
    ] {
        assert!(skeleton.read(first.as_bytes(), &options));
        let key = skeleton.key.clone();
        let part = plan(first);
        let found = Template::of(first.as_bytes(), &skeleton, (&options, modes), &shop, &part);
        let template = found.unwrap();
        for sql in others {
            assert!(skeleton.read(sql.as_bytes(), &options) && skeleton.key == key);
            let (shard, text) = template
                .fill(sql.as_bytes(), &skeleton, &options, &keyspace)
                .unwrap();
            let part = plan(sql);
            let schema = &keyspace.shards[shard].schema;
            assert_eq!((schema, &text), (&part.schema, &part.text.bytes));
        }
        let numbered = b"INSERT INTO visit (id, place) VALUES (0, 2)";
        if skeleton.read(numbered, &options) && skeleton.key == key {
            assert_eq!(template.id(numbered, &skeleton, &options), None);
        }
    }
    for sql in [
        "SELECT * FROM customer WHERE id = 1 AND id = 3",
        "SELECT * FROM customer WHERE id IN (1)",
        "UPDATE customer SET id = 1 WHERE id = 1",
        "SELECT * FROM customer c JOIN orders o ON o.customer_id = c.id WHERE c.id = 1",
    ] {
        skeleton.read(sql.as_bytes(), &options);
        let part = Part::new(0, String::new(), Vec::new());
        let kept = Template::of(sql.as_bytes(), &skeleton, (&options, modes), &shop, &part);
        assert!(kept.is_none(), "{sql}");
    }
}

/// The SQL with a marker for the rows of each fetch: `{0}` for the first.
fn with_holes(text: &Text) -> Vec<u8> {
    let mut shown = text.bytes.clone();
    for hole in text.holes.iter().rev() {
        let mark = format!("{{{}}}", hole.fetch).into_bytes();
        shown.splice(hole.at..hole.at, mark);
    }
    shown
}

#[test]
fn statements_are_routed_to_the_shards_of_their_rows() {
    check_cases("sharding.case", describe);
}

#[test]
fn statements_that_need_all_shards_are_refused_when_scatter_is_disabled() {
    let mut shop = shop();
    shop.may_scatter = false;
    for (sql, scatters) in [
        ("SELECT * FROM customer", true),
        ("DELETE FROM orders WHERE total = 1", true),
        ("SELECT * FROM country", false),
        ("INSERT INTO orders VALUES (1, 2, 3)", false),
        (
            "SELECT 1 FROM visit v JOIN orders ON customer_id = v.id WHERE v.id IN (1, 3, 4, 11)",
            false,
        ),
    ] {
        let found = route(
            sql.as_bytes(),
            &LexOptions::default(),
            Modes::default(),
            &shop,
            &Answers::default(),
        );
        assert_eq!(matches!(found, Err(Refusal::Scatter(_))), scatters, "{sql}");
    }
}

/// Each test case begins with the session's keyspace (`-` for none) and its tablet role.
#[test]
fn routing_rules_redirect_table_names() {
    let document = r#"{
        "keyspaces": {"old": {"tables": {"twice": {}}}, "new": {"tables": {"twice": {}, "once": {}}}},
        "routing_rules": {"rules": [
            {"from_table": "old.t", "to_tables": ["new.t"]},
            {"from_table": "old.t@replica", "to_tables": ["old.t"]},
            {"from_table": "old.a", "to_tables": ["new.b"]},
            {"from_table": "a", "to_tables": ["new.b"]},
            {"from_table": "old.gone", "to_tables": []}]}
    }"#;
    let rules = Rules::of(Vschema::parse(document).unwrap().document);
    check_cases("sharding-rules.case", |input| {
        let words: Vec<&str> = input.splitn(3, ' ').collect();
        let own = Some(words[0]).filter(|it| *it != "-");
        match rules.apply(
            words[2].as_bytes(),
            &LexOptions::default(),
            Modes::default(),
            own,
            words[1],
        ) {
            Ok(Some(text)) => String::from_utf8(text).unwrap() + "\n",
            Ok(None) => "unchanged\n".to_owned(),
            Err(refusal) => format!("{}: {refusal}\n", refusal.code()),
        }
    });
}
