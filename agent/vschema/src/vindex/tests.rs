//! Checks that our vindexes give the same keyspace ids as other implementations. A row with a different id could not be
//! found.
#![expect(
    clippy::disallowed_methods,
    reason = "the test reads its data; the crate itself does not"
)]

use super::*;

fn params(pairs: &[(&str, &str)]) -> Params {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    pairs.iter().map(owned).collect()
}

fn bytes(digits: &str) -> Vec<u8> {
    let pairs = (0..digits.len()).step_by(2);
    pairs
        .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap())
        .collect()
}

/// Parses `{"name": "value"}`, optionally followed by ` map {..}` with the contents of the `region_map` file.
fn params_of(text: &str) -> Params {
    if text == "-" {
        return Params::new();
    }
    let (text, map) = text.split_once(" map ").unwrap_or((text, ""));
    let mut params: Params = serde_json::from_str(text).unwrap();
    if !map.is_empty() {
        params.insert("region_map".to_owned(), map.to_owned());
    }
    params
}

fn found(function: &Function, kind: &str, input: &str) -> Destination {
    let typed = |text: &'static str| match text.parse() {
        Ok(number) => Value::Signed(number),
        Err(_) => Value::Bytes(text.as_bytes()),
    };
    match kind {
        "null" => function.map(&[Value::Null]),
        "int" => function.map(&[Value::Signed(input.parse().unwrap())]),
        "uint" => function.map(&[Value::Unsigned(input.parse().unwrap())]),
        "hex" | "utf8" => function.map(&[Value::Bytes(&bytes(input))]),
        "like-prefix-hex" => function.map_beginning(&bytes(input)).unwrap(),
        "row" => {
            let input: &'static str = input.to_owned().leak();
            let row: Vec<_> = input.split(',').map(typed).collect();
            function.map(&row)
        }
        other => panic!("unknown kind of input: {other}"),
    }
}

/// Checks lines of: type, params, kind of input, input, id, note. A `*` after the id means all ids with that prefix.
fn check(vectors: &str) -> usize {
    let lines = vectors.lines().skip(1);
    let mut count = 0;
    for line in lines {
        let columns: Vec<&str> = line.split('\t').collect();
        let [type_name, params, kind, input, expected, ..] = columns[..] else {
            panic!("not enough columns: {line}");
        };
        if (type_name, kind) == ("hash", "null") {
            // Vitess cannot store such a row, so no id has to match.
            continue;
        }
        let vindex = Vindex::new(type_name, &params_of(params)).unwrap();
        assert_eq!(vindex.unknown_params(), [""; 0], "{line}");
        let expected = match (expected, expected.strip_suffix('*')) {
            ("none", _) => Destination::None,
            (_, Some(prefix)) => Destination::of_prefix(&bytes(prefix)),
            (id, None) => Destination::One(bytes(id).as_slice().into()),
        };
        let function = vindex.function().unwrap();
        assert_eq!(found(function, kind, input), expected, "{line}");
        count += 1;
    }
    count
}

#[test]
fn keyspace_ids_match_those_of_vitess() {
    let sample = include_str!("../../testdata/vindex/ids.tsv");
    assert!(check(sample) > 60);
}

/// `VT_VINDEX_VECTORS` names a larger file of the same form.
#[test]
#[ignore = "needs VT_VINDEX_VECTORS: a file of ids"]
fn keyspace_ids_match_an_external_file_of_test_vectors() {
    let path =
        std::env::var_os("VT_VINDEX_VECTORS").expect("set VT_VINDEX_VECTORS to a file of ids");
    assert!(check(&std::fs::read_to_string(path).unwrap()) > 0);
}

#[test]
fn reversible_vindexes_map_ids_back_to_their_values() {
    for (type_name, value) in [
        ("hash", Value::Unsigned(5)),
        ("numeric", Value::Unsigned(u64::MAX)),
        ("reverse_bits", Value::Unsigned(1)),
        (
            "binary",
            Value::Bytes(b"any length, also one that is no number's"),
        ),
    ] {
        let vindex = Vindex::new(type_name, &Params::new()).unwrap();
        let function = vindex.function().unwrap();
        let Destination::One(id) = function.map(&[value]) else {
            panic!("{type_name} gives no id");
        };
        assert_eq!(function.value(&id), Some(value), "{type_name}");
    }
    let xxhash = Vindex::new("xxhash", &Params::new()).unwrap();
    let function = xxhash.function().unwrap();
    assert!(function.value(&[0; 8]).is_none());
}

#[test]
fn a_between_range_includes_its_upper_bound() {
    let range = |from: &[u8], to: &[u8]| {
        let (from, to) = (from.into(), Some(KeyspaceId::from(to).next()));
        Some(Destination::Range { from, to })
    };
    let number = |number: u64| number.to_be_bytes();
    let (signed, text) = (Value::Signed, |text: &'static str| {
        Value::Bytes(text.as_bytes())
    });
    let cases = [
        (
            "numeric",
            signed(1),
            signed(5),
            range(&number(1), &number(5)),
        ),
        (
            "numeric",
            signed(-1),
            signed(5),
            range(&number(0), &number(5)),
        ),
        ("numeric", signed(-5), signed(-1), Some(Destination::None)),
        ("numeric", signed(5), signed(1), Some(Destination::None)),
        ("numeric", signed(5), Value::Null, Some(Destination::None)),
        ("numeric", text("a"), signed(1), None),
        ("binary", text("a"), text("b"), range(b"a", b"b")),
        ("hash", signed(1), signed(5), None),
    ];
    for (type_name, low, high, expected) in cases {
        let vindex = Vindex::new(type_name, &Params::new()).unwrap();
        let found = vindex.function().unwrap().map_between(low, high);
        assert_eq!(found, expected, "{type_name} {low:?} {high:?}");
    }
}

#[test]
fn a_wrong_number_of_values_maps_to_all_keyspace_ids() {
    let two = Vindex::new("multicol", &params(&[("column_count", "2")])).unwrap();
    let one = Vindex::new("hash", &Params::new()).unwrap();
    let values = [Value::Signed(1); 3];
    for (vindex, count) in [(&two, 3), (&two, 0), (&one, 2), (&one, 0)] {
        let found = vindex.function().unwrap().map(&values[..count]);
        assert_eq!(found, Destination::of_prefix(&[]));
    }
    assert!(two.function().unwrap().takes_prefixes());
    assert_eq!((two.column_count(), two.cost(), one.cost()), (2, 2, 1));
}

#[test]
fn lookup_vindexes_convert_values_and_ids_according_to_their_type() {
    let table = [("table", "ks.names"), ("from", "name, id"), ("to", "kid")];
    let plain = Vindex::new("consistent_lookup_unique", &params(&table)).unwrap();
    let lookup = plain.lookup().unwrap();
    assert_eq!((lookup.from.len(), plain.cost()), (2, 10));
    assert!(lookup.is_unique && lookup.is_consistent && !lookup.write_only);
    assert_eq!(lookup.key(Value::Bytes(b"a")), Some(Value::Bytes(b"a")));
    assert_eq!(lookup.id(Value::Bytes(&[1, 2])), Some([1, 2].into()));

    let numbers = Vindex::new("lookup_unicodeloosemd5_hash", &params(&table)).unwrap();
    let lookup = numbers.lookup().unwrap();
    assert_eq!((numbers.is_unique(), numbers.cost()), (false, 20));
    // The first half of the text's `unicode_loose_md5`.
    let key = Some(Value::Unsigned(0x0B5E_DBB4_01FD_7524));
    assert_eq!(lookup.key(Value::Bytes(b"TEST")), key);
    let id = lookup.id(Value::Signed(1)).unwrap();
    assert_eq!(id.to_string(), "166b40b44aba4bd6");
    assert_eq!(lookup.to_value(&id), Some(Value::Unsigned(1)));
    assert_eq!(lookup.to_value(&[1]), None);
}

/// Invalid definitions: the type, the params, and a part of the expected error message.
const WRONG: &str = "
hsah ; ; there is no vindex type `hsah`
multicol ; ; needs the param `column_count`
multicol ; column_count=9 ; from 1 to 8; it is `9`
multicol ; column_count=2 column_bytes=8 ; a sum of at most 8
multicol ; column_count=1 column_bytes=3,5 ; one length for each column
multicol ; column_count=2 column_vindex=cfc ; a single-column vindex type
multicol ; column_count=1 column_vindex=hash,hash ; at most `column_count` entries
region_experimental ; region_bytes=3 ; must be `1` or `2`
region_json ; region_bytes=1 region_map=a.json ; give the file's content
numeric_static_map ; json_path=a.json ; routers do not read files
numeric_static_map ; json=[1] ; a JSON object of numbers
numeric_static_map ; json={} fallback_type=null ; a single-column vindex type
cfc ; hash=md5 ; needs the param `offsets`
cfc ; hash=md5 offsets=[3,3] ; increasing positive numbers
lookup ; from=a to=b ; needs the param `table`
lookup ; table=t from=a,,b to=b ; names of columns
lookup ; table=t from=a to=b write_only=yes ; must be `true` or `false`; it is `yes`
lookup ; table=t from=a to=b read_lock=all ; `exclusive`, `shared` or `none`";

#[test]
fn an_invalid_vindex_definition_gives_a_specific_error() {
    for line in WRONG.trim().lines() {
        let columns: Vec<&str> = line.splitn(3, " ;").map(str::trim).collect();
        let words = columns[1].split_whitespace();
        let pairs: Vec<_> = words.filter_map(|word| word.split_once('=')).collect();
        let error = Vindex::new(columns[0], &params(&pairs)).unwrap_err();
        assert!(error.to_string().contains(columns[2]), "{line}: {error}");
    }
    let misspelt = [
        ("table", "t"),
        ("from", "a"),
        ("to", "b"),
        ("write_olny", ""),
    ];
    let vindex = Vindex::new("lookup", &params(&misspelt)).unwrap();
    assert_eq!(vindex.unknown_params(), ["write_olny"]);
}
