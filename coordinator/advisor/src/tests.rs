//! Suggestions and checks for a small shop.

use vt_planner::sharding::Column;
use vt_vschema::Keyspace;

use super::*;

const CLUSTER: Cluster = Cluster {
    shards: 16,
    sets: 4,
};

/// Builds a table. Each column has the share of its most frequent value. The first key is primary; `!` means unique.
fn table(name: &str, mib: u64, columns: &[(&str, f64)], keys: &[&str]) -> Table {
    let column = |name: &str| Column {
        is_nullable: false,
        ..match name {
            "email" => Column::described(name, "varchar", "varchar(5)", "utf8mb4_0900_ai_ci", ""),
            "id" => Column::described(name, "smallint", "smallint", "", "auto_increment"),
            _ => Column::of_type(name, "smallint", "smallint"),
        }
    };
    let index = |(at, key): (usize, &&str)| Index {
        name: if at == 0 { "PRIMARY" } else { key }.to_owned(),
        is_unique: at == 0 || key.starts_with('!'),
        columns: key
            .trim_start_matches('!')
            .split(' ')
            .map(str::to_owned)
            .collect(),
    };
    let spread = |largest: f64| Spread {
        largest,
        distinct: (0.001 / largest).min(1.0),
        has_null: false,
    };
    Table {
        name: name.to_owned(),
        bytes: mib << 20,
        columns: columns.iter().map(|it| column(it.0)).collect(),
        indexes: keys.iter().enumerate().map(index).collect(),
        spreads: columns
            .iter()
            .map(|it| (it.0.to_owned(), spread(it.1)))
            .collect(),
    }
}

fn shop() -> Schema {
    Schema {
        keyspace: "shop".to_owned(),
        tables: vec![
            table(
                "customer",
                100,
                &[("id", 0.001), ("email", 0.001)],
                &["id", "!email"],
            ),
            table(
                "orders",
                900,
                &[("id", 0.001), ("buyer", 0.002), ("state", 0.9)],
                &["id", "buyer", "state"],
            ),
            table("audit", 500, &[("id", 0.001), ("who", 0.002)], &["id"]),
            table("product", 1, &[("id", 0.001), ("price", 0.01)], &["id"]),
            table("unused", 0, &[("id", 1.0)], &["id"]),
        ],
        ..Schema::default()
    }
}

/// `C` is a customer and `N` any other number. `;` separates the statements of a transaction.
fn recording(more: &[(u64, &str)]) -> Recording {
    let usual = [
        (
            100,
            "SELECT * FROM customer WHERE id = C; SELECT price FROM product WHERE id = N; INSERT INTO orders (buyer, state) VALUES (C, 7); INSERT INTO audit VALUES (NULL, C)",
        ),
        (100, "SELECT * FROM orders WHERE buyer = C AND state = 7"),
        (2, "SELECT COUNT(*) FROM orders WHERE state = 7"),
    ];
    let mut recorder = Recorder::new("shop");
    for (count, text) in usual.iter().chain(more) {
        for number in 0..*count {
            let text = text
                .replace("= C", &format!("= {}", 100_000 + number))
                .replace("= N", &format!("= {}", 900_000 + number));
            let text = text
                .replace("(C", &format!("({}", 100_000 + number))
                .replace("C)", &format!("{})", 100_000 + number));
            recorder.add(text.split("; ").map(str::to_owned).collect());
        }
    }
    recorder.recording
}

fn best(schema: &Schema, more: &[(u64, &str)]) -> Suggestion {
    suggest(schema, &recording(more), CLUSTER, &mut |_, _| {})
        .unwrap()
        .remove(0)
}

#[test]
fn the_customer_id_is_suggested_as_sharding_key_without_foreign_keys_or_joins() {
    let found = best(&shop(), &[]);
    let placed = Vec::from_iter(
        found
            .tables
            .iter()
            .map(|(table, it)| format!("{table} {it}")),
    );
    let wanted = [
        "audit by who",
        "customer by id, lookup for email",
        "orders by buyer",
        "product reference",
        "unused pinned",
    ];
    assert_eq!(placed, wanted);
    let report = found.report;
    assert!(
        report.transactions.one_shard > 0.98 && report.load < 0.3 && report.data < 0.3,
        "{report:?}"
    );
    assert!(
        report.problems.is_empty() && report.refused.is_empty(),
        "{report:?}"
    );
    let scattered = Vec::from_iter(report.scattered.iter().map(|it| (it.count, &it.text[..])));
    assert_eq!(scattered, [(2, "SELECT COUNT(*)FROM orders WHERE state=?")]);
}

#[test]
fn a_lookup_vindex_is_suggested_only_where_it_saves_more_than_it_costs() {
    let search = "SELECT * FROM orders WHERE id = N";
    assert_eq!(best(&shop(), &[(1, search)]).tables["orders"], "by buyer");
    let found = best(
        &shop(),
        &[
            (2_000, search),
            (4_000, "SELECT * FROM orders WHERE buyer = C"),
        ],
    );
    assert_eq!(found.tables["orders"], "by buyer, lookup for id");
}

#[test]
fn a_suggestion_keeps_the_rows_of_a_foreign_key_in_one_shard() {
    let mut schema = shop();
    schema
        .programs
        .foreign_keys
        .push(vt_planner::sharding::ForeignKey {
            child: schema.tables[2].name.clone(),
            columns: vec!["who".to_owned()],
            parent: "orders".to_owned(),
            parent_columns: vec!["id".to_owned()],
            ..Default::default()
        });
    let found = best(&schema, &[]);
    assert_eq!(found.report.problems, [""; 0]);
    assert_ne!(found.tables["orders"], "by buyer");
}

#[test]
fn a_check_reports_refused_statements_and_programs_that_would_miss_rows() {
    let mut schema = shop();
    schema.programs.put(vt_planner::ddl::Program {
        kind: "procedure".to_owned(),
        name: "refund".to_owned(),
        table: None,
        body: b"DELETE FROM orders WHERE buyer = who".to_vec(),
    });
    schema.tables[2].indexes.clear();
    let vschema = r#"{"sharded": true, "vindexes": {"hash": {"type": "hash"}}, "tables": {
        "audit": {"column_vindexes": [{"column": "who", "name": "hash"}]},
        "customer": {"column_vindexes": [{"column": "id", "name": "hash"}]},
        "orders": {"column_vindexes": [{"column": "buyer", "name": "hash"}]}}}"#;
    let more = [
        (3, "CALL refund(C)"),
        (2, "DO (SELECT MAX(id) FROM orders)"),
        (2, "DO (SELECT NOW() FROM DUAL)"),
        (2, "SET @last = (SELECT MAX(id) FROM orders)"),
        (1, "INSERT INTO orders (buyer, state) VALUES (NULL, 7)"),
        (1, "SELECT * FROM blog.posts"),
    ];
    let vschema = Keyspace::parse(vschema).unwrap().document;
    let report = check(&schema, &recording(&more), vschema, CLUSTER).unwrap();
    let texts = |list: &[Statement]| Vec::from_iter(list.iter().map(|it| it.text.clone()));
    assert_eq!(
        texts(&report.refused),
        [
            "CALL refund(?)",
            "DO(SELECT MAX(id)FROM orders)",
            "INSERT INTO orders(buyer,state)VALUES(NULL,?)"
        ]
    );
    assert_eq!(texts(&report.not_planned), ["SELECT*FROM blog.posts"]);
    assert!(report.obstacles[0].contains("audit has no primary key"));
    assert!(
        matches!(&report.problems[..], [only] if only.contains("procedure refund writes to table orders"))
    );
}

#[test]
fn a_check_says_that_joins_on_a_case_insensitive_sharding_column_go_to_all_shards() {
    let vschema = r#"{"sharded": true, "vindexes": {"text": {"type": "xxhash"}}, "tables": {
        "customer": {"column_vindexes": [{"column": "email", "name": "text"}]}}}"#;
    let hints = |schema: &Schema| {
        let vschema = Keyspace::parse(vschema).unwrap().document;
        let report = check(schema, &recording(&[]), vschema, CLUSTER);
        report.unwrap().hints
    };
    let mut schema = shop();
    assert!(matches!(&hints(&schema)[..], [only] if only.contains("customer.email")));
    schema.tables[0].columns[1].collation = "utf8mb4_0900_bin".to_owned();
    assert_eq!(hints(&schema), [""; 0]);
}

#[test]
fn a_routine_keeps_its_table_whole_unless_it_is_unused_and_may_be_disabled() {
    let mut schema = shop();
    schema.programs.put(vt_planner::ddl::Program {
        kind: "procedure".to_owned(),
        name: "total".to_owned(),
        table: None,
        body: b"SELECT COUNT(*) FROM orders".to_vec(),
    });
    assert_eq!(best(&schema, &[]).tables["orders"], "pinned");
    let called = recording(&[(1, "CALL total()")]);
    assert_eq!(unused_routines(&schema, &called), [""; 0]);
    schema.dispensable_routines = unused_routines(&schema, &recording(&[]));
    let found = best(&schema, &[]);
    assert!(found.tables["orders"].starts_with("by buyer") && found.report.problems.is_empty());
    assert!(found.vschema.routines["total"].disabled);
}

#[test]
fn a_write_is_planned_with_the_tables_of_its_foreign_keys() {
    let mut schema = shop();
    schema
        .programs
        .foreign_keys
        .push(vt_planner::sharding::ForeignKey {
            child: "orders".to_owned(),
            parent: "customer".to_owned(),
            ..Default::default()
        });
    let relevant = |sql| Vec::from_iter(workload::Statement::of(sql, &schema).relevant);
    assert_eq!(relevant("INSERT INTO orders (buyer) VALUES (1)"), [0, 1]);
    assert_eq!(relevant("DELETE FROM customer"), [0, 1]);
    assert_eq!(relevant("SELECT 1 FROM orders"), [1]);
}
