//! The vschema of a keyspace that is restored beside a live one. It must not use the live keyspace's lookup tables and
//! sequences: reads would miss restored rows, and writes would damage live data.

use serde_json::{Map, Value, json};
use vt_coordinator_core::log::vschema::BESIDES;

/// Builds the vschema of `tables` (empty: all) from the live one. Tables keep only what decides the shard of a row.
pub(super) fn of<'a>(
    parts: impl Iterator<Item = (&'a str, &'a str)>,
    tables: &[String],
) -> Vec<(String, String)> {
    let mut live: Map<String, Value> = parts
        .filter_map(|(name, text)| Some((name.to_owned(), text.parse().ok()?)))
        .collect();
    let Some(besides) = live.remove(BESIDES).filter(|it| it["sharded"] == true) else {
        return Vec::new();
    };
    let (mut side, mut vindexes) = (Vec::new(), Map::new());
    for (name, table) in live
        .into_iter()
        .filter(|(name, _)| tables.is_empty() || tables.contains(name))
    {
        let mut kept = table.as_object().cloned().unwrap_or_default();
        kept.retain(|key, _| ["type", "pinned"].contains(&key.as_str()));
        let columns = table.get("column_vindexes").or(table.get("columnVindexes"));
        if let Some(primary) = columns.and_then(|it| it.get(0)) {
            let vindex = primary["name"].as_str().unwrap_or_default();
            let mut definition = besides["vindexes"][vindex]
                .as_object()
                .cloned()
                .unwrap_or_default();
            definition.remove("owner");
            vindexes.insert(vindex.to_owned(), definition.into());
            kept.insert("column_vindexes".to_owned(), json!([primary]));
        }
        side.push((name, Value::from(kept).to_string()));
    }
    // `require_explicit_routing` keeps unqualified table names resolving to the live tables, not the restored ones.
    let besides = json!({"sharded": true, "require_explicit_routing": true, "vindexes": vindexes});
    side.push((BESIDES.to_owned(), besides.to_string()));
    side
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_copy_of_a_keyspace_omits_the_live_lookup_vindexes_and_sequences() {
        let besides = r#"{"sharded":true,"vindexes":{"h":{"type":"hash"},"mail":{"type":"lookup","owner":"a"}}}"#;
        let table = r#"{"column_vindexes":[{"column":"id","name":"h"},{"column":"m","name":"mail"}],"auto_increment":{"column":"id","sequence":"s"}}"#;
        let side = of(
            [("a", table), ("b", table), (BESIDES, besides)].into_iter(),
            &["a".to_owned()],
        );
        assert_eq!(side.len(), 2);
        assert_eq!(
            side[0].1,
            r#"{"column_vindexes":[{"column":"id","name":"h"}]}"#
        );
        assert!(side[1].1.contains(r#""vindexes":{"h":{"type":"hash"}}"#));
        assert_eq!(of([("a", "{}")].into_iter(), &[]), []);
    }
}
