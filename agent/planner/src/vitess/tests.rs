//! Tests the parsing and the results of Vitess's statements. A case is lines of SQL, `----`, the expected output and an
//! empty line.

use vt_sql::{LexOptions, splice::Text, syntax::Modes};
use vt_vschema::{Keyspace, vindex::Vindex};

use super::*;
use crate::sharding::{Fetch, Part, Plan, Route};

const VSCHEMA: &str = r#"{
    "sharded": true,
    "vindexes": {
        "hash": {"type": "hash"},
        "name_ids": {"type": "lookup", "params": {"table": "name_ids", "from": "name", "to": "id"}, "owner": "customer"},
        "region": {"type": "region_experimental", "params": {"region_bytes": "1"}}
    },
    "tables": {
        "customer": {"column_vindexes": [
            {"column": "id", "name": "hash"}, {"column": "name", "name": "name_ids"}]},
        "visit": {"column_vindexes": [{"columns": ["region", "id"], "name": "region"}]}
    }
}"#;

const SHARDS: [ShardRange<'_>; 2] = [
    ShardRange {
        start: &[],
        end: &[0x80],
    },
    ShardRange {
        start: &[0x80],
        end: &[],
    },
];

fn show(rows: &Rows) -> String {
    let value = |value: &Option<Vec<u8>>| match value {
        None => "NULL".to_owned(),
        Some(value) if value.is_empty() => "''".to_owned(),
        Some(value) => match std::str::from_utf8(value) {
            Ok(text) if !text.contains(char::is_control) || text.contains('\n') => text.to_owned(),
            _ => format!("{value:02x?}"),
        },
    };
    let rows_of = |row: &Vec<_>| row.iter().map(value).collect::<Vec<_>>().join(" | ");
    let lines: Vec<_> = rows.rows.iter().map(rows_of).collect();
    format!("{}\n{}", rows.columns.join(" | "), lines.join("\n"))
}

fn answer(sql: &str) -> String {
    let (options, modes) = (LexOptions::default(), Modes::default());
    let text = sql.as_bytes();
    let document = Keyspace::parse(VSCHEMA).unwrap().document;
    let all = [("office", &Keyspace::default()), ("shop", &document)];
    let command = match Command::find(text, &options) {
        Ok(command) => command,
        Err(error) => return error.to_string(),
    };
    let rows = match command {
        None if sql.contains("FROM hash") || sql.contains("FROM shop.name_ids") => {
            let name = if sql.contains("FROM hash") {
                "hash"
            } else {
                "name_ids"
            };
            let vindex = &document.vindexes[name];
            let vindex = Vindex::new(&vindex.type_name, &vindex.params).unwrap();
            let query = VindexQuery::read(text, &options, modes);
            query.and_then(|query| query.rows(&vindex, &SHARDS))
        }
        None => return "none of Vitess".to_owned(),
        Some(Command::VschemaTables) => Ok(tables(&document)),
        Some(Command::VschemaKeyspaces) => Ok(keyspaces(all)),
        Some(Command::VschemaVindexes(None)) => Ok(vindexes(all)),
        Some(Command::VschemaVindexes(Some(table))) => {
            match table_vindexes(&document, &table.table) {
                Some(rows) => Ok(rows),
                None => return format!("no table {table}"),
            }
        }
        Some(Command::Vexplain {
            what: Some(Vexplain::Keys),
            from,
        }) => keys(text, from, &options, modes),
        Some(Command::Vexplain { what, from }) => return format!("{what:?}: {}", &sql[from..]),
        Some(other) => return format!("{other:?}"),
    };
    match rows {
        Ok(rows) => show(&rows),
        Err(refusal) => format!("{}: {refusal}", refusal.code()),
    }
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
fn vitess_statements_are_parsed_and_answered() {
    check("vitess.case", answer);
}

#[test]
fn database_names_with_roles_and_shards_are_parsed() {
    check("vitess_target.case", |text| match Target::parse(text) {
        Some(target) => format!("{target:?}"),
        None => "no target".to_owned(),
    });
}

#[test]
fn directives_are_parsed_from_comments_after_the_first_word() {
    check("vitess_directives.case", |sql| {
        let directives = Directives::find(sql.as_bytes(), &LexOptions::default());
        let default = format!("{:#?}", Directives::default());
        let found = format!("{directives:#?}");
        let set = found
            .lines()
            .filter(|line| !default.lines().any(|it| it == *line));
        let set: Vec<_> = set.map(str::trim).collect();
        if set.is_empty() {
            "none".to_owned()
        } else {
            set.join(" ")
        }
    });
}

#[test]
fn vexplain_plan_shows_replica_sets_schemas_and_sql() {
    let part = |set, schema: &str, sql: &str| Part::new(set, schema.to_owned(), sql);
    let mut text = Text::from("SELECT * FROM (SELECT 1");
    text.push_hole(0);
    text.push(b") c");
    let one = Part {
        text,
        ..part(0, "shop$_80", "")
    };
    let explained = |fetches, route| {
        let whole = Plan {
            fetches,
            route,
            passes: vec!["exists", "target"],
            ..Plan::of(Route::Anywhere)
        };
        let rows = plan(b"SELECT 1", &whole, &|set| format!("set{set}"));
        assert_eq!(rows.columns, ["JSON"]);
        let text = rows.rows[0][0].clone().unwrap_or_default();
        serde_json::from_slice::<serde_json::Value>(&text).unwrap()
    };
    let fetch = Fetch::new(b"customer", &[], part(1, "shop$80_", "SELECT 2"));
    let expected = serde_json::json!({
        "OperatorType": "OneServer", "ReplicaSet": "set0", "Schema": "shop$_80",
        "Query": "SELECT * FROM (SELECT 1 /* and rows of customer */) c",
        "Inputs": [{
            "OperatorType": "RowsForOtherServer", "Table": "customer", "ReplicaSet": "set1", "Schema": "shop$80_",
            "Query": "SELECT 2"
        }],
        "Passes": ["exists", "target"]
    });
    assert_eq!(explained(vec![fetch], Route::One(one)), expected);
    let each = Route::Each(vec![part(0, "a", "DELETE 1"), part(1, "b", "DELETE 2")]);
    let found = explained(Vec::new(), each);
    assert_eq!(found["OperatorType"], "OneTransaction");
    assert_eq!(found["Inputs"][1]["ReplicaSet"], "set1");
    let found = explained(Vec::new(), Route::Anywhere);
    assert_eq!(found["Query"], "SELECT 1");
}
