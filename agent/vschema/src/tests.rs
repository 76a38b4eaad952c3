//! Tests the parsing of vschemas, the errors for invalid ones, and `ALTER VSCHEMA`. `VT_REWRITE_CASES=1` regenerates
//! the expected output; review the diff afterwards.
#![expect(
    clippy::disallowed_methods,
    reason = "the test reads its data; the crate itself does not"
)]

use std::path::Path;

use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use vt_sql::LexOptions;

use super::*;

const SEPARATOR: &str = "----";

/// Runs a file's cases, which `====` lines separate. Each has a name line, an input, `----`, and the expected output.
fn check(file: &str, run: impl Fn(&str) -> String) {
    let path = Path::new("testdata/vindex").join(file);
    let text = std::fs::read_to_string(&path).unwrap();
    let mut made = Vec::new();
    for case in text.trim_end().split("\n====\n") {
        let (input, _) = case.split_once("\n----").unwrap_or((case, ""));
        let (name, rest) = input.split_once('\n').unwrap();
        made.push(format!(
            "{name}\n{rest}\n{SEPARATOR}\n{}",
            run(rest).trim_end()
        ));
    }
    let made = made.join("\n====\n") + "\n";
    if std::env::var_os("VT_REWRITE_CASES").is_some() {
        std::fs::write(&path, &made).unwrap();
        return;
    }
    let differs = text
        .lines()
        .zip(made.lines())
        .position(|(before, now)| before != now);
    if let Some(line) = differs {
        let now = made.lines().nth(line).unwrap_or_default();
        panic!(
            "{file}:{}: found {now:?}\nSet VT_REWRITE_CASES=1 to accept it.",
            line + 1
        );
    }
    assert_eq!(text.lines().count(), made.lines().count(), "{file}");
}

fn lines(findings: &[Finding]) -> String {
    let lines = findings
        .iter()
        .map(|found| format!("{:?}: {found}\n", found.severity));
    lines.collect()
}

/// Returns all findings for a document of one keyspace or of all keyspaces.
fn findings(text: &str) -> Vec<Finding> {
    let found = if text.contains("\"keyspaces\"") {
        Vschema::parse(text).map(|parsed| parsed.check())
    } else {
        Keyspace::parse(text).map(|parsed| parsed.check())
    };
    found.unwrap_or_else(|errors| errors)
}

#[test]
fn vschema_errors_are_reported_with_their_line_numbers() {
    check("findings.case", |text| lines(&findings(text)));
}

#[test]
fn alter_vschema_statements_produce_the_expected_documents() {
    check("alter.case", |text| {
        let mut keyspace = Keyspace::default();
        let mut said = String::new();
        for statement in text.lines() {
            let parsed = AlterVschema::parse(statement.as_bytes(), &LexOptions::default());
            let changed = parsed.and_then(|parsed| match parsed {
                Some(statement) => statement.apply("ks", &keyspace).map(Some),
                None => Ok(None),
            });
            match changed {
                Ok(Some(changed)) => keyspace = changed,
                Ok(None) => said += "another statement\n",
                Err(error) => said += &format!("{error}\n"),
            }
        }
        said + &keyspace.to_string()
    });
}

/// The expected errors in Vitess' test vschemas and in real-world ones, by file name.
const KNOWN: [(&str, &str); 5] = [
    ("example-region-sharded.json", "routers do not read files"),
    ("example-region-lookup.json", "cannot be owned"),
    (
        "example-region-countries.json",
        "`a keyspace` must be an object",
    ),
    ("schema.json", "routing rule for bad_table"),
    // The test's `complete` function adds a `from` param with one column, but the table gives this vindex two.
    ("schema.json", "vindex cola_kid_map 2 columns"),
];

/// `VT_VSCHEMAS` names a folder of vschemas, each of one keyspace or of all.
#[test]
#[ignore = "needs VT_VSCHEMAS: a folder of vschemas"]
fn every_vschema_in_an_external_folder_can_be_parsed() {
    let folder = std::env::var_os("VT_VSCHEMAS").expect("set VT_VSCHEMAS to a folder of vschemas");
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        // These two vindex types exist only in Vitess' tests.
        let text = std::fs::read_to_string(&path).unwrap();
        let text = text
            .replace("hash_test", "hash")
            .replace("lookup_cost", "lookup");
        let mut errors = errors_of_document(&text);
        errors.retain(|found| {
            let known = |(file, part): &(&str, &str)| *file == name && found.message.contains(part);
            found.is_error() && !KNOWN.iter().any(known)
        });
        assert!(errors.is_empty(), "{name}: {}", lines(&errors));
    }
}

fn errors_of_document(text: &str) -> Vec<Finding> {
    // A document of all keyspaces has none of a keyspace's fields, so parsing it as one gives warnings.
    if let Ok(mut parsed) = Keyspace::parse(text)
        && parsed.warnings.is_empty()
    {
        let again = Keyspace::parse(&parsed.document.to_string()).unwrap();
        assert_eq!(again.document, parsed.document);
        complete(&mut parsed.document);
        return parsed.document.check();
    }
    match Vschema::parse(text) {
        Ok(mut parsed) => {
            let again = Vschema::parse(&parsed.document.to_string()).unwrap();
            assert_eq!(again.document, parsed.document);
            parsed.document.keyspaces.values_mut().for_each(complete);
            parsed.document.check()
        }
        Err(errors) => errors,
    }
}

/// Adds the params that lookup vindexes require, which the vschemas of planner tests omit.
fn complete(keyspace: &mut Keyspace) {
    let vindexes = keyspace.vindexes.values_mut();
    for vindex in vindexes.filter(|vindex| vindex.type_name.contains("lookup")) {
        for (name, value) in [("table", "t"), ("from", "a"), ("to", "b")] {
            let param = vindex.params.entry(name.to_owned());
            param.or_insert_with(|| value.to_owned());
        }
    }
}

const COMPILED: &str = r#"{
  "sharded": true,
  "vindexes": {
    "hash": {"type": "hash"},
    "region": {"type": "region_experimental", "params": {"region_bytes": "1"}},
    "names": {"type": "lookup", "owner": "customer", "params": {"table": "n", "from": "a, b", "to": "c"}},
    "mails": {"type": "lookup_unique", "params": {"table": "m", "from": "a", "to": "c"}}
  },
  "tables": {
    "customer": {
      "column_vindexes": [
        {"columns": ["Region", "Id"], "name": "region"},
        {"columns": ["name", "id"], "name": "names"},
        {"column": "mail", "name": "mails"}
      ],
      "auto_increment": {"column": "Id", "sequence": "main.numbers"}
    },
    "countries": {"type": "reference", "source": "main.countries"},
    "settings": {"pinned": "80ff"}
  }
}"#;

#[test]
fn a_compiled_table_lists_its_vindexes_with_the_best_for_routing_first() {
    let keyspace = Keyspace::parse(COMPILED)
        .unwrap()
        .document
        .compile()
        .unwrap();
    let customer = keyspace.table(b"customer").unwrap();
    let ways = customer.candidates.iter().map(|way| {
        let vindex = &customer.vindexes[way.vindex];
        let columns = vindex.columns[..way.column_count].join(",");
        (vindex.name.as_str(), columns, way.is_unique, way.cost)
    });
    let expected = [
        ("region", "region,id", true, 1),
        ("mails", "mail", true, 10),
        ("region", "region", false, 2),
        ("names", "name", false, 20),
    ];
    let expected =
        expected.map(|(name, columns, unique, cost)| (name, columns.to_owned(), unique, cost));
    assert_eq!(ways.collect::<Vec<_>>(), expected);
    assert_eq!(customer.primary().unwrap().name, "region");
    let owned = customer.vindexes.iter().map(|vindex| vindex.is_owned);
    assert_eq!(owned.collect::<Vec<_>>(), [false, true, false]);
    let sequence = customer.auto_increment.as_ref().unwrap();
    assert_eq!(
        (
            sequence.column.as_str(),
            sequence.sequence.to_string().as_str()
        ),
        ("id", "main.numbers")
    );

    let settings = keyspace.table(b"settings").unwrap();
    assert_eq!(settings.pinned, Some([0x80, 0xFF].into()));
    let countries = keyspace.table(b"countries").unwrap();
    assert!(matches!(
        &countries.kind,
        TableKind::Reference { source: Some(_) }
    ));
    assert!(
        keyspace.table(b"Customer").is_none(),
        "names of tables have their case"
    );
    assert!(keyspace.vindex(b"hash").is_some() && keyspace.vindex(b"h").is_none());
}

fn text() -> impl Strategy<Value = String> {
    "[a-zA-Z_\"\\\\ é\n]{1,6}"
}

prop_compose! {
    fn column()(name in text(), type_name in text(), default in "[a-z]{0,2}", size in any::<i32>(),
        nullable in any::<bool>(), invisible in any::<bool>(), values in vec(text(), 0..3)) -> Column {
        Column { name, type_name, default, size, nullable, invisible, values, ..Column::default() }
    }
}

prop_compose! {
    fn table()(type_name in "|sequence|other", vindexes in vec((text(), vec(text(), 0..3)), 0..3),
        columns in vec(column(), 0..3), numbers in option::of((text(), text())), source in "|a.b") -> Table {
        let vindexes = vindexes.into_iter().map(|(name, columns)| ColumnVindex { name, columns });
        let numbers = numbers.map(|(column, sequence)| AutoIncrement { column, sequence });
        Table { type_name, column_vindexes: vindexes.collect(), columns, auto_increment: numbers, source, ..Table::default() }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_printed_keyspace_parses_back_to_the_same_document(sharded in any::<bool>(), tables in btree_map(text(), table(), 0..4),
        vindexes in btree_map(text(), (text(), btree_map(text(), text(), 0..3)), 0..4)) {
        let vindexes = vindexes.into_iter().map(|(name, (type_name, params))| {
            (name, VindexDefinition { type_name, params, owner: String::new() })
        });
        let keyspace = Keyspace { sharded, tables, vindexes: vindexes.collect(), ..Keyspace::default() };
        let again = Keyspace::parse(&keyspace.to_string());
        prop_assert_eq!(again.map(|parsed| parsed.document), Ok(keyspace));
    }
}
