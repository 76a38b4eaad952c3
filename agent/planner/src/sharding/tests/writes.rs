//! Plans of writes that ask questions first. A case is a line of SQL, answers after `=`, `----`,
//! the expected questions and steps, and an empty line. In an answer, `|` separates values and `;`
//! rows. A comment in front of the SQL names a setting of the session.

use super::shop::{Shop, check_cases};
use crate::sharding::*;

const VSCHEMA: &str = r#"{
    "sharded": true,
    "vindexes": {
        "hash": {"type": "hash"},
        "xxhash": {"type": "xxhash"},
        "by_email": {"type": "lookup_unique", "owner": "user",
            "params": {"table": "office.by_email", "from": "email", "to": "keyspace_id", "ignore_nulls": "true"}},
        "by_town": {"type": "lookup", "owner": "user",
            "params": {"table": "office.by_town", "from": "town", "to": "keyspace_id"}},
        "by_login": {"type": "consistent_lookup_unique", "owner": "member",
            "params": {"table": "office.by_login", "from": "login", "to": "keyspace_id"}},
        "by_number": {"type": "lookup_hash_unique", "owner": "orders",
            "params": {"table": "by_number", "from": "number", "to": "customer_id"}},
        "by_label": {"type": "lookup_unicodeloosemd5_hash", "owner": "tag",
            "params": {"table": "by_label", "from": "label", "to": "id", "read_lock": "none"}},
        "by_secret": {"type": "lookup_unique", "owner": "tag",
            "params": {"table": "by_secret", "from": "secret", "to": "id", "write_only": "true", "autocommit": "true"}}
    },
    "tables": {
        "customer": {"column_vindexes": [{"column": "id", "name": "hash"}]},
        "invoice": {"column_vindexes": [{"column": "customer_id", "name": "hash"}]},
        "archive": {"column_vindexes": [{"column": "customer_id", "name": "hash"}]},
        "session": {"column_vindexes": [{"column": "token", "name": "xxhash"}]},
        "lamp": {"column_vindexes": [{"column": "id", "name": "hash"}]},
        "log": {"column_vindexes": [{"column": "id", "name": "hash"}]},
        "user": {"column_vindexes": [
            {"column": "id", "name": "hash"},
            {"column": "email", "name": "by_email"},
            {"column": "town", "name": "by_town"}]},
        "member": {"column_vindexes": [
            {"column": "id", "name": "hash"},
            {"column": "login", "name": "by_login"}]},
        "orders": {"column_vindexes": [
            {"column": "customer_id", "name": "hash"},
            {"column": "number", "name": "by_number"}]},
        "parcel": {"column_vindexes": [{"column": "number", "name": "by_number"}]},
        "note": {"column_vindexes": [
            {"column": "customer_id", "name": "hash"},
            {"column": "number", "name": "by_number"}]},
        "tag": {"column_vindexes": [
            {"column": "id", "name": "hash"},
            {"column": "label", "name": "by_label"},
            {"column": "secret", "name": "by_secret"}]},
        "by_number": {"column_vindexes": [{"column": "number", "name": "hash"}]},
        "by_label": {"column_vindexes": [{"column": "label", "name": "hash"}]},
        "by_secret": {"column_vindexes": [{"column": "secret", "name": "xxhash"}]},
        "country": {"type": "reference"},
        "currency": {"type": "reference", "source": "office.money"},
        "setting": {"pinned": "00"},
        "ticket": {"type": "sequence", "pinned": "00"},
        "visit": {
            "column_vindexes": [{"column": "id", "name": "hash"}],
            "auto_increment": {"column": "id", "sequence": "office.visit_ids"}}
    }
}"#;

const TABLES: [&str; 22] = [
    "member id;login:varchar",
    "paper id;customer_id total",
    "desk owner;place:varchar",
    "money code:varchar;name:varchar",
    "customer id;name:varchar",
    "invoice id;customer_id total",
    "archive id customer_id;total",
    "session token:varchar;customer_id seen:timestamp(3)",
    "log ;id line:varchar",
    "user id;email:varchar town:varchar",
    "orders id;customer_id number",
    "parcel id number;weight:float",
    "note id customer_id;number",
    "tag id;label:varchar secret:varchar",
    "by_number number;customer_id",
    "by_label label id;",
    "by_secret secret:varchar;id:varbinary",
    "country code:varchar;name:varchar",
    "currency code:varchar;name:varchar",
    "setting name:varchar;value:varchar",
    "visit id;place",
    "lamp id;state:enum('on','off')",
];

fn answer(question: &Question, text: &str) -> Answer {
    let text = text.trim_start_matches('=').trim();
    if let Question::Numbers { .. } = question {
        return Answer::Numbers(text.parse().unwrap());
    }
    match text {
        "too large" => return Answer::TooLarge,
        "unusable" => return Answer::Unusable,
        _ => {}
    }
    let values = |row: &str| row.split('|').map(|it| it.trim().into()).collect();
    let rows = text.split(';').filter(|it| !it.is_empty());
    Answer::Rows(rows.map(values).collect())
}

fn describe(sql: &str, given: &[&str]) -> String {
    let mut shop = Shop::new(VSCHEMA, ["s0", "s1", "s2", "s3"], &TABLES);
    if sql.starts_with("/* READ COMMITTED */") {
        shop.isolation = Isolation::ReadCommitted;
    }
    shop.has_safe_updates = sql.starts_with("/* sql_safe_updates */");
    let (options, modes) = (LexOptions::default(), Modes::default());
    let mut answers = Answers::default();
    let mut given = given.iter();
    let mut shown = String::new();
    loop {
        let plan = match route(sql.as_bytes(), &options, modes, &shop, &answers) {
            Ok(plan) => plan,
            Err(refusal) => return format!("{shown}{}: {refusal}\n", refusal.code()),
        };
        let Route::Ask(question) = &plan.route else {
            return shown + &show(&plan);
        };
        let line = match question {
            Question::Rows(it) => format!("? {}\n", String::from_utf8_lossy(&it.sql)),
            Question::Attempt(it) => format!("? attempt: {}\n", String::from_utf8_lossy(&it.sql)),
            Question::Uncommitted(it) => {
                format!("? uncommitted: {}\n", String::from_utf8_lossy(&it.sql))
            }
            Question::Lookup(it) => format!("? ahead: {}\n", String::from_utf8_lossy(&it.sql)),
            Question::LockLookup(all) => {
                shown += &format!(
                    "? lock: {}\n",
                    String::from_utf8_lossy(&all.join(&b"; "[..]))
                );
                answers.add(question.clone(), Answer::Nothing);
                continue;
            }
            Question::Trial(part) => {
                shown += &format!("? try: {}\n", String::from_utf8_lossy(&part.text.bytes));
                answers.add(question.clone(), Answer::Nothing);
                continue;
            }
            Question::WatchMoves(rows) => {
                shown += &format!("? watch moves: {}\n", String::from_utf8_lossy(&rows.table));
                answers.add(question.clone(), Answer::Nothing);
                continue;
            }
            Question::Numbers { sequence, count } => {
                let (keyspace, sequence) =
                    (&sequence.keyspace, String::from_utf8_lossy(&sequence.table));
                format!("? {count} of {keyspace}.{sequence}\n")
            }
            other => return format!("{shown}? {other:?}\n"),
        };
        shown += &line;
        match given.next() {
            Some(text) => answers.add(question.clone(), answer(question, text)),
            None => return shown,
        }
    }
}

fn part(part: &Part) -> String {
    let text = String::from_utf8_lossy(&part.text.bytes);
    format!("{}: {text}\n", part.schema)
}

fn show_step(step: &StepKind) -> String {
    let line = |title: &str, sql: &[u8]| format!("{title}{}\n", String::from_utf8_lossy(sql));
    match step {
        StepKind::Part(it) => part(it),
        StepKind::Copies(all) => Vec::from_iter(all.iter().map(part)).join("= "),
        StepKind::Statement(sql) => line("", sql),
        StepKind::Lookup(sql) => line("ahead: ", sql),
        StepKind::Leave(it) => format!("after the commit: {}\n", it.vindex),
        StepKind::TakeOver { old: it, .. } => format!("takes over: {}\n", it.vindex),
        StepKind::Moved(it) => line("moved: ", &it.table),
        StepKind::Unique(it) if it.is_for_late_ids() => {
            line("if late, check ", it.search.key.as_bytes())
        }
        StepKind::Unique(it) => {
            format!(
                "check unique key {}: {} rows\n",
                it.search.key,
                it.rows.len()
            )
        }
        StepKind::Cascade(it) => line("cascade: ", &it.sql),
        StepKind::Skippable(it) => line("or skip: ", &it.strict),
        StepKind::Lock(it) => line("lock: ", &it.sql),
        StepKind::Forbid(it) => line("forbid: ", &it.0.sql),
        StepKind::Fail(error) => format!("fail: {error}\n"),
        StepKind::Warn(error) => format!("warn: {error}\n"),
        StepKind::RaiseSequence { sequence, .. } => line("raises ", &sequence.table),
    }
}

fn show(plan: &Plan) -> String {
    let mut shown: String = plan.fetches.iter().map(|it| part(&it.part)).collect();
    if let Some(id) = plan.new_ids.as_ref().map(|it| it.ids.start()) {
        shown += &format!("insert id {id}\n");
    }
    shown
        + &match &plan.route {
            Route::Anywhere => "anywhere\n".to_owned(),
            Route::One(one) => part(one),
            Route::Each(parts) | Route::Appended(parts) => parts.iter().map(part).collect(),
            Route::Merged(order) => order.parts.iter().map(part).collect(),
            Route::Steps(steps) if steps.is_empty() => "nothing\n".to_owned(),
            Route::Steps(steps) => steps
                .iter()
                .map(|step| {
                    let counts = match (step.counts, step.twice) {
                        (false, _) => "  ",
                        (true, false) => "+ ",
                        (true, true) => "2 ",
                    };
                    format!("{counts}{}", show_step(&step.what))
                })
                .collect(),
            Route::Ask(question) => format!("{question:?}\n"),
        }
}

#[test]
fn sharded_writes_are_planned_into_the_preliminary_reads_and_steps_in_the_case_file() {
    check_cases("sharding-writes.case", |input| {
        let (answers, sql): (Vec<_>, Vec<_>) = input.lines().partition(|it| it.starts_with('='));
        describe(&sql.join("\n"), &answers)
    });
}
