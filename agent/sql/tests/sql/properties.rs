//! Properties that must hold for any constants in a statement. `agent/fuzz` checks those that must hold for arbitrary
//! bytes.

use proptest::collection::vec;
use proptest::prelude::*;
use vt_sql::{LexOptions, append_key};

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn literal_values_do_not_change_a_statements_fingerprint(number in any::<u64>(), text in "[a-z]{0,12}", ids in vec(any::<u32>(), 2..9)) {
        let list = ids.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
        let sql = format!("SELECT a FROM t WHERE b = {number}  AND c='{text}' AND d IN ({list})");
        let mut key = Vec::new();
        append_key(sql.as_bytes(), &LexOptions::default(), &mut key);
        prop_assert_eq!(key, b"SELECT a FROM t WHERE b=? AND c=? AND d IN(?+)".to_vec());
    }
}
