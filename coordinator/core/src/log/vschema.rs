//! Assembles a keyspace's VSchema document from its records: one for each table, and one for
//! everything else.

use vt_proto::{ids::KeyspaceName, topology::VschemaTable};
use vt_vschema::{Keyspace, RoutingRule, Vschema};

use crate::log::state::State;

/// The pseudo-table name for a vschema's keyspace-wide settings. The first release stores it like any table.
pub const BESIDES: &str = VschemaTable::BESIDES;

/// The pseudo-table name under which a keyspace's routing rules are stored.
pub const RULES: &str = VschemaTable::RULES;

/// The stored parts of a keyspace's vschema, each as a table name and its JSON.
pub fn parts<'a>(
    state: &'a State,
    keyspace: &'a KeyspaceName,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let from = state
        .vschema_tables
        .range((keyspace.clone(), String::new())..);
    let own = from.take_while(move |((of, _), _)| of == keyspace);
    own.map(|(_, it)| (it.value.table.as_str(), it.value.spec_json.as_str()))
        .filter(|(name, _)| *name != RULES)
}

/// The stored JSON of a keyspace's routing rules.
pub fn rules_of<'a>(state: &'a State, keyspace: &KeyspaceName) -> Option<&'a str> {
    let record = state
        .vschema_tables
        .get(&(keyspace.clone(), RULES.to_owned()))?;
    Some(&record.value.spec_json)
}

pub fn rules(state: &State) -> Vec<RoutingRule> {
    let names = state.keyspaces.keys();
    let kept = names.filter_map(|name| Vschema::parse(rules_of(state, name)?).ok());
    kept.flat_map(|it| it.document.routing_rules.rules)
        .collect()
}

/// All keyspaces' vschemas and routing rules. An unsharded keyspace may store any JSON; an invalid one is empty.
pub fn of_cluster(state: &State) -> Vschema {
    let mut all = Vschema::default();
    for name in state.keyspaces.keys() {
        let parsed = Keyspace::parse(&join(parts(state, name)));
        let document = parsed.map(|it| it.document).unwrap_or_default();
        all.keyspaces.insert(name.to_string(), document);
    }
    all.routing_rules.rules = rules(state);
    all
}

/// A keyspace's whole vschema document. None if it is unsharded, because routers take any document to mean sharded.
pub fn document(state: &State, keyspace: &KeyspaceName) -> Option<String> {
    sharded_document(parts(state, keyspace).collect())
}

/// Joins vschema parts into one JSON document. None if they describe an unsharded keyspace.
pub fn sharded_document(parts: Vec<(&str, &str)>) -> Option<String> {
    let (_, besides) = parts.iter().find(|(name, _)| *name == BESIDES)?;
    let is_unsharded = Keyspace::parse(besides).is_ok_and(|it| !it.document.sharded);
    (!is_unsharded).then(|| join(parts))
}

/// Joins the stored parts of a vschema into one JSON document.
pub fn join<'a>(parts: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut besides = "";
    let mut tables = String::new();
    for (name, spec) in parts {
        if name == BESIDES {
            besides = inner(spec);
            continue;
        }
        if !tables.is_empty() {
            tables.push(',');
        }
        tables.push_str(&format!("{}:{spec}", quoted(name)));
    }
    let comma = if besides.is_empty() { "" } else { "," };
    format!("{{{besides}{comma}\"tables\":{{{tables}}}}}")
}

/// The text of a JSON object without its braces.
fn inner(object: &str) -> &str {
    let object = object.trim();
    let object = object.strip_prefix('{').unwrap_or(object);
    object.strip_suffix('}').unwrap_or(object).trim()
}

fn quoted(name: &str) -> String {
    let mut text = String::from("\"");
    for letter in name.chars() {
        match letter {
            '"' | '\\' => text.extend(['\\', letter]),
            _ if letter.is_control() => text.push_str(&format!("\\u{:04x}", u32::from(letter))),
            _ => text.push(letter),
        }
    }
    text.push('"');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vschema_parts_are_joined_into_one_json_document() {
        let cases: [(&[(&str, &str)], &str); 4] = [
            (&[], r#"{"tables":{}}"#),
            (&[(BESIDES, "{}"), ("a", "{}")], r#"{"tables":{"a":{}}}"#),
            (
                &[
                    (BESIDES, r#"{"sharded":true}"#),
                    ("a", "{}"),
                    ("b", r#"{"c":1}"#),
                ],
                r#"{"sharded":true,"tables":{"a":{},"b":{"c":1}}}"#,
            ),
            (
                &[("a\"\\\n", "{}")],
                "{\"tables\":{\"a\\\"\\\\\\u000a\":{}}}",
            ),
        ];
        for (parts, expected) in cases {
            assert_eq!(join(parts.iter().copied()), expected);
        }
    }
}
